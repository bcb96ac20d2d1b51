// Records the first broken promise of a run, and the one history of commands to which every state must belong.

import type { LogIndex } from "../../../../src/raft/core/types.js";
import type { Membership } from "../../../../src/raft/runtime/membership/membership.js";
import { machineChunks } from "../../../../src/raft/runtime/receipts/receipt-section.js";
import type { Trace } from "../../../../src/testing/time/trace.js";
import { Violated } from "../database/history.js";

/** The state of a replica. Each command adds the row `INDEX:NAME`, so a state shows everything that was applied to it. */
export interface State {
  readonly index: LogIndex;
  readonly rows: readonly string[];
}

export const BLANK: State = { index: 0n, rows: [] };

export function encodeRows(rows: readonly string[]): Buffer {
  return Buffer.from(rows.map((row) => `${row}\n`).join(""));
}

export function decodeRows(chunks: readonly Uint8Array[]): string[] {
  return Buffer.concat(chunks).toString().split("\n").slice(0, -1);
}

/** Decodes a stored body, which may begin with receipts. */
export async function rowsOfBody(chunks: readonly Uint8Array[]): Promise<string[]> {
  const body = async function* (): AsyncGenerator<Uint8Array> {
    yield* chunks;
  };
  const own: Uint8Array[] = [];
  for await (const chunk of machineChunks(body())) own.push(chunk);
  return decodeRows(own);
}

export class Judge {
  violation: Violated | undefined;
  /** How often each fault and operation has taken effect. */
  readonly counts = new Map<string, number>();
  readonly #members = new Map<LogIndex, string>();
  #newest: State = BLANK;

  constructor(private readonly trace: Trace) {}

  /** The rows of all commands that any node has applied. */
  get rows(): readonly string[] {
    return this.#newest.rows;
  }

  /** It does not throw, because the node would take that for a failure of its part. */
  require(holds: boolean, promise: string, detail = ""): void {
    if (holds || this.violation !== undefined) return;
    this.violation = new Violated(promise, detail);
    this.trace.add("judge", `VIOLATED ${promise}: ${detail}`);
  }

  count(effect: string): void {
    this.counts.set(effect, (this.counts.get(effect) ?? 0) + 1);
  }

  requireSameMembers({ index, voters, votersOutgoing, learners }: Membership): void {
    const members = [voters, votersOutgoing, learners].map((ids) => ids.toSorted()).join(" / ");
    const known = this.#members.get(index) ?? members;
    this.require(members === known, "nodes have equal members at an equal index", `${members}, not ${known}`);
    this.#members.set(index, members);
  }

  /** A state beyond all earlier ones extends the history. */
  requireInHistory(state: State, promise: string, source: string): void {
    const [older, newer] = state.index <= this.#newest.index ? [state, this.#newest] : [this.#newest, state];
    const next = newer.rows[older.rows.length];
    const isComplete = next === undefined || Number.parseInt(next, 10) > older.index;
    const isPrefix = older.rows.every((row, at) => row === newer.rows[at]);
    const detail = `${source} has ${state.rows.length} rows at index ${state.index}`;
    this.require(isComplete && isPrefix, promise, detail);
    this.#newest = newer;
  }
}
