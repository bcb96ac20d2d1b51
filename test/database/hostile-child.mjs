// Applies hostile commands to every kind of typed machine, and prints how each one ended. It runs with a small heap.
// Argument: a JSON list of [attack, size, shape].

import { formatWith } from "../../dist/database/formats.js";
import {
  defineDatabase,
  defineDurableMachine,
  defineMachine,
  openMachine,
  table,
} from "../../dist/database/index.js";
import { encodeCommand } from "../../dist/database/ledger/entry-format.js";
import { DATABASE_VERSION } from "../../dist/protocol/machine-version.js";

const input = { "~standard": { version: 1, validate: (value) => ({ value }) } };
const times = (count, run) => {
  for (let at = 0; at < count; at += 1) run(at);
};
const SHAPES = [
  () => "x".repeat(500_000),
  () => Array.from({ length: 20_000 }, () => ({})),
  () => new Uint8Array(500_000),
  () => ({ toString: 1, message: "Maximum call stack size exceeded; allocation failed" }),
];

/** Each attack is a plausible handler, written against `get` and `put`, that trusts a size in its input. */
const ATTACKS = {
  write: (data, size, value) => times(size, (at) => data.put(`copy ${at}`, value)),
  rewrite: (data, size) => times(size, (at) => data.put("same", at)),
  read: (data, size, value) => {
    const kept = [];
    data.put("read", value);
    times(Math.min(size, 5_000), () => kept.push(data.get("read")));
    return kept;
  },
  spin: (data, size) => times(size, () => data.get("missing")),
  swallow: (data, size, value) => {
    try {
      times(size, (at) => data.put(`copy ${at}`, value));
    } catch {}
  },
  gaps: (data, size) => data.put("gaps", new Array(size)),
  result: (_, size) => new Array(size),
  recurse: (data, size) => {
    const descend = (depth) =>
      depth === size ? 0 : descend(depth + 1) + Number(data.put(`level ${depth}`, depth) ?? 0) + 1;
    const climb = (depth) => (depth === size ? 0 : Number(data.get("missing") ?? 1) + climb(depth + 1));
    return climb(0) + descend(0);
  },
  raise: (_, __, value) => {
    throw value;
  },
};

/** Every command is rolled back, so only the cost of one command counts. */
const commandsOver = (dataOf) => ({
  attack: {
    input,
    apply: (state, [attack, size, shape], { reject }) => {
      const result = ATTACKS[attack](dataOf(state), size, SHAPES[shape]());
      return attack === "gaps" || attack === "result" ? result : reject("done", "", result);
    },
  },
  probe: { apply: (state) => [dataOf(state).get("copy 0"), dataOf(state).get("level 0"), "alive"] },
});
const machines = [
  defineMachine({
    initial: { map: new Map() },
    commands: commandsOver(({ map }) => ({
      get: (key) => map.get(key),
      put: (key, value) => void map.set(key, value),
    })),
  }),
  defineDurableMachine({ tables: { rows: table() }, commands: commandsOver(({ rows }) => rows) }),
  defineDatabase({ tables: { rows: table() }, commands: commandsOver(({ rows }) => rows) }),
];

const outcomes = [];
for (const machine of machines) {
  const stateMachine = await openMachine(machine);
  const apply = async (proposal) => {
    const index = stateMachine.appliedIndex + 1n;
    const data = stateMachine.evaluate?.(proposal, { index, term: 1n, maxBytes: 1024 ** 2 }) ?? proposal;
    return String((await stateMachine.apply([{ index, term: 1n, data }], index, 1_000))[0].subarray(0, 100));
  };
  const send = (name, payload) => {
    const sequence = stateMachine.appliedIndex;
    const parsedBy = machine.isDatabase ? DATABASE_VERSION : undefined;
    const id = { session: "s".repeat(16), sequence, finishedBelow: sequence, knownRevision: 0n, parsedBy };
    return apply(encodeCommand(id, 0, "", name, payload));
  };
  const skip = async (error) => {
    if (!(error.cause instanceof RangeError)) throw error;
    await stateMachine.apply([], stateMachine.appliedIndex + 1n);
    return error.message;
  };
  await apply(stateMachine.setupEntry(machine.isDatabase ? formatWith("database") : 2, true));
  const attacks = [];
  for (const attack of JSON.parse(process.argv[2]))
    attacks.push(await send("attack", JSON.stringify(attack)).catch(skip));
  outcomes.push({ isDatabase: machine.isDatabase, attacks, probe: await send("probe", "") });
  await stateMachine.close();
}
process.stdout.write(JSON.stringify(outcomes));
