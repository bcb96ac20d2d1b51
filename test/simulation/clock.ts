export * from "../../src/testing/time/process-clock.js";
