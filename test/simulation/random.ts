export * from "../../src/testing/time/random.js";
