// `npm run test:go` runs etcd's Go client against raft-node. See test/go-client.

import { runTestProgram } from "./test-program.mjs";

await runTestProgram("go-client");
