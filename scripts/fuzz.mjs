// `npm run fuzz` sends malformed input to every port and protocol of real nodes. See test/fuzz.

import { runTestProgram } from "./test-program.mjs";

await runTestProgram("fuzz");
