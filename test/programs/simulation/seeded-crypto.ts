// Replaces node:crypto for the store. Its random numbers are stored as varints, so they affect the size and timing of snapshots.

import { Random } from "../../../src/testing/time/random.js";

export { createHash } from "node:crypto";

let random = new Random(0);

export function seedCrypto(seed: number): void {
  random = new Random(seed).fork("crypto");
}

export function randomBytes(size: number): Buffer {
  return Buffer.from(Array.from({ length: size }, () => random.int(0, 256)));
}
