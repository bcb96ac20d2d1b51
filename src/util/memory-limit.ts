// Sizes buffers by the memory that the process may use: the limit of its container, or else the memory of the machine.

import { totalmem } from "node:os";

/** Returns a fraction of that memory in bytes, and at most `maxBytes`. */
export function memoryShare(fraction: number, maxBytes: number): number {
  // Without a limit, Node.js reports 0, undefined or a huge number, depending on its version.
  const limitBytes = Math.min(process.constrainedMemory() || Number.POSITIVE_INFINITY, totalmem());
  return Math.min(Math.floor(limitBytes * fraction), maxBytes);
}
