// Lets the processes of a run share V8's compiled code, as the images do. Most of them spend more time on their start than on their work.

import { mkdtempDisposableSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

export default function setup(): () => void {
  const folder = mkdtempDisposableSync(join(tmpdir(), "raft-node-compiled-"));
  process.env["NODE_COMPILE_CACHE"] = folder.path;
  return () => folder.remove();
}
