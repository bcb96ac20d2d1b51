// `npm run compare:etcd` sends the same requests to a real etcd and to raft-node. See test/etcd-compare.

import { runTestProgram } from "./test-program.mjs";

await runTestProgram("etcd-compare");
