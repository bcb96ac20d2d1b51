// Applies commands to a store as a node does, and prints what that cost. Arguments: the store's folder, a file with the
// serialized commands, and the store's `flushBytes`.

import { createHash } from "node:crypto";
import { readFileSync } from "node:fs";
import { deserialize } from "node:v8";
import { KvStateMachine } from "../../../../dist/store/kv/kv-state-machine.js";

const [dir = "", file = "", flushBytes] = process.argv.slice(2);
const machine = await KvStateMachine.open({ dir, flushBytes: Number(flushBytes) });
const commands = deserialize(readFileSync(file)).map((data, at) => ({
  index: BigInt(at + 1),
  term: 1n,
  data,
}));

let peakBytes = 0;
const sample = () => {
  const { heapUsed, arrayBuffers } = process.memoryUsage();
  peakBytes = Math.max(peakBytes, heapUsed + arrayBuffers);
};
setInterval(sample, 10).unref();

const digest = createHash("sha256");
let largestResult = 0;
while (machine.appliedIndex < commands.length) {
  const rest = commands.slice(Number(machine.appliedIndex));
  for (const result of await machine.apply(rest, BigInt(commands.length), 8 * 1024 * 1024)) {
    digest.update(result);
    largestResult = Math.max(largestResult, result.length);
  }
  sample();
}
await machine.close();
process.stdout.write(JSON.stringify({ peakBytes, largestResult, results: digest.digest("hex") }));
