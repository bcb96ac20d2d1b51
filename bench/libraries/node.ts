// One node of raft-node for the benchmark `libraries`. Like a user's program, it loads the built package, and no other benchmark.

import { serveBenchNode } from "../node/child.js";
import { startMap } from "../node/map-workload.js";

await serveBenchNode(startMap);
