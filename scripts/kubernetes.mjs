// `npm run test:kubernetes` runs a real kube-apiserver against three nodes. See test/kubernetes.

import { runTestProgram } from "./test-program.mjs";

await runTestProgram("kubernetes");
