// `npm run test:kubernetes`: a real kube-apiserver on three nodes; see test/kubernetes.

import { runTestProgram } from "./test-program.mjs";

await runTestProgram("kubernetes");
