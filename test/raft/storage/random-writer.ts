import type { HardState, Snapshot } from "../../../src/gen/eraftpb_pb.js";
import type { MembershipRecord } from "../../../src/gen/records/raft_pb.js";
import { newConfState, newHardState, newSnapshot } from "../../../src/raft/core/messages.js";
import type { DurableLog } from "../../../src/raft/runtime/ports/log.js";
import { entriesOf, MEMBERS, numbered, writeOf } from "./support.js";

/** Appends, replaces, votes, compacts and installs snapshots at random, and tracks the log's expected contents. */
export class RandomWriter {
  #entries: string[] = [];
  #firstIndex = 2;
  #commit = 1;
  #term = 1;
  #vote = 0;
  #membership = MEMBERS;
  #snapshot: Snapshot | undefined;

  /** @param log A log bootstrapped with MEMBERS. */
  constructor(
    private readonly log: DurableLog,
    private readonly random: (bound: number) => number,
    /** The previous writer of the same log. */
    before?: RandomWriter,
  ) {
    if (before === undefined) return;
    this.#entries = before.#entries;
    this.#firstIndex = before.#firstIndex;
    this.#commit = before.#commit;
    this.#term = before.#term;
    this.#vote = before.#vote;
    this.#membership = before.#membership;
    this.#snapshot = before.#snapshot;
  }

  get expected(): readonly string[] {
    return this.#entries;
  }

  get commit(): bigint {
    return BigInt(this.#commit);
  }

  get hardState(): HardState {
    return newHardState(BigInt(this.#term), BigInt(this.#vote), this.commit);
  }

  get membership(): MembershipRecord {
    return this.#membership;
  }

  /** The last installed snapshot. */
  get snapshot(): Snapshot | undefined {
    return this.#snapshot;
  }

  get #last(): number {
    return this.#firstIndex + this.#entries.length - 1;
  }

  get first(): bigint {
    return BigInt(this.#firstIndex);
  }

  async write(most: number): Promise<void> {
    const last = this.#last;
    const kind = this.random(100);
    if (kind < 2) return this.install();
    if (kind < 10 && this.#commit >= this.#firstIndex) return this.compact();
    if (kind < 15) return this.vote();
    const replaces = kind < 30 && last > this.#commit;
    const from = replaces ? this.#commit + 1 + this.random(last - this.#commit) : last + 1;
    if (replaces) this.#beginTerm();
    const to = from + this.random(most);
    this.#entries.length = from - this.#firstIndex;
    this.#entries.push(...numbered(from, to, this.#term));
    if (this.random(3) === 0) this.#commit += this.random(to - this.#commit + 1);
    const write = writeOf(entriesOf(from, to, this.#term, this.random(600)));
    const written = this.log.append({ ...write, hardState: this.hardState });
    // Half of the writes are not awaited, so that changes share batches.
    if (this.random(2) === 0) await written;
  }

  async vote(): Promise<void> {
    this.#beginTerm();
    await this.log.append({ ...writeOf([]), hardState: this.hardState });
  }

  /** Changes every member's address. */
  async saveMembership(): Promise<void> {
    const port = this.random(10_000);
    const addresses = MEMBERS.addresses.map((each) => ({ ...each, address: `node-${each.id}:${port}` }));
    this.#membership = { ...this.#membership, addresses };
    await this.log.saveMembership(this.#membership);
  }

  /** Compacts a random part of the committed entries. */
  async compact(): Promise<void> {
    if (this.#commit < this.#firstIndex) return;
    return this.#compact(this.#firstIndex + this.random(this.#commit - this.#firstIndex + 1));
  }

  /** Installs a snapshot before or beyond the end of the log, sometimes together with the next entries. */
  async install(): Promise<void> {
    const index = this.#commit + 1 + this.random(this.#last - this.#commit + 10);
    const next = this.random(3);
    this.#entries = numbered(index + 1, index + next, this.#term);
    this.#firstIndex = index + 1;
    this.#commit = index;
    const confState = newConfState({ voters: [BigInt(index)] });
    this.#snapshot = newSnapshot(BigInt(index), BigInt(this.#term), confState);
    this.#membership = { ...this.#membership, confState, index: BigInt(index) };
    await this.log.append({
      snapshot: this.#snapshot,
      entries: entriesOf(index + 1, index + next, this.#term),
      hardState: this.hardState,
      mustSync: true,
    });
  }

  /** Commits and compacts everything, leaving an empty log. */
  async cutAll(): Promise<void> {
    const last = this.#last;
    if (last < this.#firstIndex) return;
    this.#commit = last;
    await this.log.append({ ...writeOf([]), hardState: this.hardState });
    await this.#compact(last);
  }

  #beginTerm(): void {
    this.#term += 1;
    this.#vote = this.random(4);
  }

  async #compact(to: number): Promise<void> {
    this.#entries = this.#entries.slice(to - this.#firstIndex + 1);
    this.#firstIndex = to + 1;
    await this.log.compact(BigInt(to));
  }
}

/** Returns a seeded random number generator. */
export function generator(seed: number): (bound: number) => number {
  let state = seed >>> 0;
  return (bound) => {
    state = (state + 0x6d2b79f5) >>> 0;
    let mixed = Math.imul(state ^ (state >>> 15), state | 1);
    mixed ^= mixed + Math.imul(mixed ^ (mixed >>> 7), mixed | 61);
    return ((mixed ^ (mixed >>> 14)) >>> 0) % bound;
  };
}
