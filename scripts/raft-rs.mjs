// `npm run compare:raft-rs` runs groups of raft-node and raft-rs nodes. See test/raft-rs.

import { runTestProgram } from "./test-program.mjs";

await runTestProgram("raft-rs");
