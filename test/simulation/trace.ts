export * from "../../src/testing/time/trace.js";
