// Applies commands, or restores snapshots in a loop, until the crash test kills it. Arguments: the store's folder, then `apply`,
// or `restore` and the files of two snapshot bodies.

import { createReadStream } from "node:fs";
import {
  encodeAllowFormat,
  encodeCompact,
  encodeDelete,
  encodeDeleteRange,
  encodeSet,
} from "../../../../dist/store/kv/commands/kv-command.js";
import { formatWith } from "../../../../dist/store/kv/kv-formats.js";
import { KvStateMachine } from "../../../../dist/store/kv/kv-state-machine.js";

const [dir = "", mode, ...bodies] = process.argv.slice(2);
const machine = await KvStateMachine.open({ dir, flushDelayMs: 0, flushBytes: 20_000 });

if (mode === "apply") {
  for (let index = machine.appliedIndex + 1n; ; index += 1n) {
    await machine.apply([{ index, term: 1n, data: commandAt(index) }], index);
    // Yielding also lets the write in flight complete.
    await new Promise((resolve) => setImmediate(resolve));
    process.stdout.write(`${machine.durableIndex}\n`);
  }
} else {
  for (let round = 1; ; round += 1) {
    const which = round % 2;
    await machine.restore(BigInt(which + 1), createReadStream(bodies[which] ?? ""));
    process.stdout.write(`${round}\n`);
  }
}

/** Returns the command for an index. The test models the same sequence. */
function commandAt(index) {
  if (index === 1n) return encodeAllowFormat(formatWith("multiVersion"));
  // This deletion takes several transactions.
  if (index % 150n === 0n) return encodeDeleteRange({ range: { range: { case: "prefix", value: "key-" } } });
  if (index % 101n === 0n) return encodeCompact(index / 2n);
  const key = `key-${index % 97n}`;
  if (index % 7n === 0n) return encodeDelete(key);
  return encodeSet(key, Buffer.alloc(Number((index * 131n) % 5_000n), `${index}`));
}
