// `npm run test:migration`: moves a real etcd to nodes of ours; see test/etcd-migration.

import { runTestProgram } from "./test-program.mjs";

await runTestProgram("etcd-migration");
