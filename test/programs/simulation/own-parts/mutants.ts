// Each of these bugs breaks a promise to a user's parts, or that of idempotency keys. See ../mutants.ts for how they are applied.

import type { Mutant } from "../mutants.js";
import { AT_MOST_ONCE } from "./keyed-callers.js";
import { KEYED_WRITES_THEME, OWN_PARTS_THEME } from "./simulation.js";

interface Bug extends Omit<Mutant, "theme"> {
  /** The promise whose monitor finds it. */
  readonly breaks: string;
}

const BUGS: readonly Bug[] = [
  {
    name: "refused chunk not noticed",
    why: "a stop stores a cut snapshot as complete, if the machine does not await the sink",
    breaks: "a stored body is the whole state at its index",
    find: "if (refusal !== undefined) throw refusal.error;",
    replace: "",
  },
  {
    name: "state saved after a failure during the stop",
    why: "the final snapshot holds half of a batch",
    breaks: "a state that has failed is not used again",
    find: "if (context.stateFailure !== undefined) throw context.stateFailure;",
    replace: "",
  },
  {
    name: "snapshot written after the machine has closed",
    why: "an empty body is stored as the state once `closeMs` has run out",
    breaks: "the machine is not called after close",
    find: "requireWanted(); const writeChunk = (chunk: Uint8Array)",
    replace: "const writeChunk = (chunk: Uint8Array)",
  },
  {
    name: "log compacted without a durableIndex",
    why: "a crash loses the commands that the machine has not stored yet",
    breaks: "the state or a snapshot holds the compacted entries durably",
    find: "if (!this.#compactsBehindSnapshots) return durableIndexOf(this.parts.stateMachine) ?? 0n;",
    replace:
      "if (!this.#compactsBehindSnapshots || this.parts.stateMachine.durableIndex === undefined) return this.parts.stateMachine.durableIndex;",
  },
  {
    name: "early return at the last command refused",
    why: "the node fails at every start if an empty entry ends the batch",
    breaks: "a node fails only if a part does",
    find: "if (results.length > 0 && appliedIndex === commands[results.length - 1]?.index) return;",
    replace:
      "if (results.length < commands.length && appliedIndex === commands[results.length - 1]?.index) return;",
  },
  {
    name: "empty entry skipped after an early return",
    why: "the node takes the state for further than it is",
    breaks: "evaluate follows all entries of earlier terms",
    find: "reached >= lastOf(batch).index ? batch : batch.filter(",
    replace: "reached + 1n >= lastOf(batch).index && lastOf(batch).data.length === 0 ? batch : batch.filter(",
  },
  {
    name: "older snapshot becomes the latest",
    why: "MemorySnapshots removes the only snapshot that reaches the log",
    breaks: "an older snapshot does not become the latest",
    find: "if (snapshotPosition(snapshot).index < (this.#latest?.metadata?.index ?? 0n)) return;",
    replace: "",
  },
  {
    name: "latest snapshot released",
    why: "a store removes its only snapshot when the leader sends it twice",
    breaks: "release does not name the latest snapshot",
    find: "const needed = [accepted, snapshots.latest()];",
    replace: "const needed = [accepted];",
  },
];

export const OWN_PARTS_MUTANTS = BUGS.map((bug) => ({
  ...bug,
  name: `own parts: ${bug.name}`,
  theme: OWN_PARTS_THEME,
}));

const KEY_BUGS: readonly Omit<Bug, "breaks">[] = [
  {
    name: "pending key not noticed",
    why: "a retry is appended while the first entry waits to be applied",
    find: "&& !this.#pending.has(key)",
    replace: "",
  },
  {
    name: "new leader decides before it has applied its log",
    why: "a retry is appended behind the former leader's entry",
    find: "= raft.log.maybeTerm(raft.log.applied) === raft.term && !this.#pending",
    replace: "= !this.#pending",
  },
  {
    name: "receipts of a snapshot ignored",
    why: "a node that has caught up by snapshot takes old keys for new ones when it leads",
    find: "await receipts?.import(index, chunksOf(body, true));",
    replace: "",
  },
  {
    name: "log not searched for keys at a start",
    why: "a state on disk has commands whose receipts a crash has taken",
    find: "if (receipts.hasKeys || keys.mayHaveMissedKeys === true)",
    replace: "if (false)",
  },
];

export const KEYED_WRITES_MUTANTS = KEY_BUGS.map((bug) => ({
  ...bug,
  name: `keyed writes: ${bug.name}`,
  breaks: AT_MOST_ONCE,
  theme: KEYED_WRITES_THEME,
}));
