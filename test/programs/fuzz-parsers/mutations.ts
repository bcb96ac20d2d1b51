// Derives a new input from those that the search has kept.

import type { Random } from "../../../src/testing/time/random.js";
import type { Input } from "./target.js";

const MAX_CHUNKS = 24;
const MAX_CHUNK_BYTES = 200;
/** The values at which a length, a prefix or a sign changes. */
const BOUNDARIES = [0, 1, 2, 3, 4, 0x0f, 0x1f, 0x20, 0x3f, 0x40, 0x7e, 0x7f, 0x80, 0x81, 0xfe, 0xff];

export function mutated(random: Random, corpus: readonly Input[]): Input {
  const chunks = [...random.pick(corpus)];
  for (let left = 1 + Math.floor(random.skewed(0, 8)); left > 0; left -= 1) {
    const at = random.int(0, chunks.length);
    const other = random.pick(random.pick(corpus));
    const choice = random.int(0, 8);
    if (choice === 0 && chunks.length > 1) chunks.splice(at, 1);
    else if (choice === 1) chunks.splice(at, 0, random.pick(chunks));
    else if (choice === 2) chunks.splice(at + random.int(0, 2), 0, other);
    else chunks[at] = mutatedChunk(random, chunks[at] ?? other, other).subarray(0, MAX_CHUNK_BYTES);
  }
  return chunks.slice(0, MAX_CHUNKS);
}

function mutatedChunk(random: Random, chunk: Buffer, other: Buffer): Buffer {
  const at = random.int(0, chunk.length + 1);
  const old = chunk[at] ?? 0;
  const replaced = (count: number, bytes: Iterable<number>): Buffer =>
    Buffer.from([...chunk.subarray(0, at), ...bytes, ...chunk.subarray(at + count)]);
  switch (random.int(0, 8)) {
    case 0:
      return replaced(1, [old ^ (1 << random.int(0, 8))]);
    case 1:
      return replaced(1, [old + random.int(-4, 5)]);
    case 2:
      return replaced(random.int(0, 2), [random.pick(BOUNDARIES)]);
    case 3:
      return replaced(random.int(0, 2), [random.int(0, 256)]);
    case 4:
      return replaced(random.int(1, 5), []);
    case 5:
      return replaced(random.int(0, 5), Buffer.alloc(random.int(1, 12), random.pick(BOUNDARIES)));
    case 6:
      return replaced(0, chunk.subarray(at, at + random.int(1, 9)));
    default:
      return replaced(0, other.subarray(random.int(0, other.length + 1)));
  }
}
