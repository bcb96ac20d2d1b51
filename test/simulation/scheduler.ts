export * from "../../src/testing/time/scheduler.js";
