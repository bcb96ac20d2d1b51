// Copies commands for a state to keep. An entry shares its buffer with the message that carried it, and so would a copy in Node's
// pool. A state that keeps the command would retain all of that. Here its neighbours are other commands, which tend to live as long.

import { markAsUntransferable } from "node:worker_threads";

/** Up to this size, copies share a slab, because an allocation of its own would cost more than applying the command. */
const MAX_SHARING_BYTES = 2 * 1024;
const SLAB_BYTES = 32 * 1024;
/** Each copy starts at a multiple of this, so that a state can view it as any typed array. */
const ALIGNMENT = 8;

/** All machines share one slab, because a process may have thousands. */
let slab = new ArrayBuffer(0);
let usedBytes = 0;

export function copyToKeep(command: Uint8Array): Buffer {
  const { length } = command;
  const copy = length > MAX_SHARING_BYTES ? Buffer.allocUnsafeSlow(length) : takeFromSlab(length);
  copy.set(command);
  return copy;
}

function takeFromSlab(length: number): Buffer {
  if (usedBytes + length > slab.byteLength) {
    slab = sharedBuffer(SLAB_BYTES);
    usedBytes = 0;
  }
  const taken = Buffer.from(slab, usedBytes, length);
  usedBytes += Math.ceil(length / ALIGNMENT) * ALIGNMENT;
  return taken;
}

/** Returns memory for several owners. None may transfer it to another thread, which would empty the views of the others. */
export function sharedBuffer(bytes: number): ArrayBuffer {
  const buffer = new ArrayBuffer(bytes);
  try {
    markAsUntransferable(buffer);
  } catch {
    // Some versions of Bun and Deno do not implement it.
  }
  return buffer;
}
