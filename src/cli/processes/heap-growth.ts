// V8 counts buffers towards the size at which it collects the whole heap, and may set that size only a few MiB above the live heap
// of a node. With large values, a node then collects after every few dozen writes, which takes up to half of its CPU.

import { setFlagsFromString } from "node:v8";

/** More would save little CPU and cost memory. NODE_OPTIONS does not accept this flag. */
const HEAP_GROWTH = "--heap-growing-percent=120";

/** Call it only in a process that belongs to the node. A flag on the command line of Node.js takes precedence. */
export function allowHeapGrowth(): void {
  const isGiven = process.execArgv.some((flag) => /^--heap[-_]growing[-_]percent/.test(flag));
  if (!isGiven) setFlagsFromString(HEAP_GROWTH);
}
