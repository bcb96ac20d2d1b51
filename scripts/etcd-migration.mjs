// `npm run test:migration` migrates a real etcd to raft-node. See test/etcd-migration.

import { runTestProgram } from "./test-program.mjs";

await runTestProgram("etcd-migration");
