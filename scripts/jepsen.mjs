// `npm run test:jepsen` injects faults into a real cluster while it records the clients' history. See test/jepsen.

import { runTestProgram } from "./test-program.mjs";

await runTestProgram("jepsen");
