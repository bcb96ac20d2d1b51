// Makes random calls on the groups of an open log, and tracks the states through which they must lead it.

import assert from "node:assert/strict";
import { crc32 } from "node:zlib";
import { type ConfState, type Entry, EntryType, type HardState } from "../../../../src/gen/eraftpb_pb.js";
import {
  newConfState,
  newHardState,
  newNormalEntry,
  newSnapshot,
} from "../../../../src/raft/core/messages.js";
import type { GroupLog } from "../../../../src/raft/storage/group-log.js";
import type { Random } from "../../../../src/testing/time/random.js";
import {
  BLANK_GROUP,
  describeEntry,
  GROUP_IDS,
  type GroupState,
  groupIn,
  INLINE,
  type LogState,
  lastIndexOf,
  type OpenLog,
  stateOf,
} from "./log-state.js";

/** The habits of one seed. A mixture of everything would rarely repeat one kind of batch. */
export interface Style {
  /** The chance that a step creates, removes or readmits a group. */
  readonly groups: number;
  /** The chance that an append is one of `LARGE_APPENDS`. */
  readonly large: number;
  readonly counts: readonly number[];
  readonly sizes: readonly number[];
}

/** The number of entries, and the bytes of each. They exceed a page, a run or a batch. */
const LARGE_APPENDS = [
  [1, 1_100_000],
  [1, 70_000],
  [20, 4_096],
  [120, 2_100],
  [500, 256],
  [1_500, 8],
] as const;
/** Large records make the main tree split, or go to overflow pages. */
const VOTER_COUNTS = [1, 3, 900, 900, 970];
const SNAPSHOT_SIZES = [10, 300, 1_850, 1_850, 9_000];
/** A log that takes more is compacted, because every check reads all of it. */
const MAX_USED_BYTES = 600_000;
const NOISE = new Uint8Array(
  Uint32Array.from({ length: 2 ** 19 }, (_, at) => Math.imul(at ^ (at >> 7), 0x9e3779b1)).buffer,
);

export function randomStyle(random: Random, hasGroups: boolean): Style {
  const anySizes = Array.from({ length: 30 }, () => random.int(0, 600));
  return {
    groups: hasGroups ? 0.16 : 0,
    large: random.pick([0, 0.03, 0.1]),
    counts: random.pick([[1], [1, 2, 16], [16, 60]]),
    sizes: random.pick([[256], [0, 20, 256, 1_900], [256, 2_100, 9_000], anySizes]),
  };
}

export class Workload {
  /** The states after each call of the last step, in the order in which they may become durable. */
  passed: LogState[] = [];
  #state: LogState;

  constructor(
    readonly open: OpenLog,
    private readonly random: Random,
    private readonly style: Style,
  ) {
    this.#state = stateOf(open);
  }

  get state(): LogState {
    return this.#state;
  }

  /** Makes one or several calls, which may share a batch, and resolves when all are acknowledged. */
  async step(): Promise<void> {
    const { random } = this;
    this.passed = [];
    if (random.chance(this.style.groups)) return this.#changeGroups(this.#groupToChange());
    const ids = [...this.open.groups.keys()];
    await Promise.all(
      Array.from({ length: random.pick([1, 1, 1, 2, 4]) }, () => this.#change(random.pick(ids))),
    );
  }

  /** Commits and compacts all entries. */
  async empty(): Promise<void> {
    for (const id of this.open.groups.keys()) {
      const group = groupIn(this.#state, id);
      if (group.entries.length === 0) continue;
      await this.#write(id, { ...group, commit: lastIndexOf(group) });
      await this.#compact(id, lastIndexOf(group));
    }
  }

  /** Prefers a removed group, which few workloads would otherwise readmit. */
  #groupToChange(): bigint {
    const ids = GROUP_IDS.slice(1);
    const removed = ids.filter((id) => this.#state.get(id) === "removed");
    return this.random.pick(removed.length > 0 && this.random.chance(0.6) ? removed : ids);
  }

  async #changeGroups(id: bigint): Promise<void> {
    const { logs, groups } = this.open;
    if (groups.delete(id)) {
      this.#expect(id, "removed");
      return logs.removeGroup(id);
    }
    this.#expect(id, BLANK_GROUP);
    if (logs.isRemoved(id)) {
      const membership = { ...this.#log(0n).membership, index: 0n, confState: newConfState() };
      await logs.readmitGroup(id, { hardState: hardStateOf(BLANK_GROUP), membership });
    }
    groups.set(id, await logs.openGroup(id, INLINE));
  }

  #change(id: bigint): Promise<unknown> {
    const { random } = this;
    const group = groupIn(this.#state, id);
    const kind = random.int(0, 100);
    if (kind < 3) return this.#install(id);
    if (kind < 9) return this.#saveVoters(id);
    if (kind < 15) return this.#write(id, { ...group, term: group.term + 1, vote: random.int(1, 4) });
    const isCompacting = kind < 27 || this.open.logs.stats().usedBytes > MAX_USED_BYTES;
    if (isCompacting && group.commit >= group.first)
      return this.#compact(id, random.pick([group.commit, random.int(group.first, group.commit + 1)]));
    const mayReplace = kind >= 80 && group.commit < lastIndexOf(group);
    return this.#append(id, mayReplace ? this.#truncated(group) : group);
  }

  #truncated(group: GroupState): GroupState {
    const last = this.random.int(group.commit, lastIndexOf(group));
    return {
      ...group,
      term: group.term + 1,
      vote: 0,
      entries: group.entries.slice(0, last + 1 - group.first),
    };
  }

  #append(id: bigint, before: GroupState): Promise<void> {
    const { random, style } = this;
    const [count, bytes] = random.chance(style.large)
      ? random.pick(LARGE_APPENDS)
      : [random.pick(style.counts), random.pick(style.sizes)];
    const from = lastIndexOf(before) + 1;
    let term = Math.max(before.term, 1);
    const entries = Array.from({ length: count }, (_, at) => {
      if (random.chance(0.005)) term += 1;
      return this.#entry(term, from + at, bytes);
    });
    const after: GroupState = {
      ...before,
      term,
      vote: term === before.term ? before.vote : 0,
      commit: random.pick([before.commit, random.int(before.commit, from + count)]),
      entries: [...before.entries, ...entries.map(describeEntry)],
    };
    return this.#write(id, after, entries);
  }

  #entry(term: number, index: number, bytes: number): Entry {
    const { random } = this;
    return {
      ...newNormalEntry(BigInt(term), BigInt(index), this.#noise(bytes)),
      entryType: random.chance(0.01) ? EntryType.EntryConfChangeV2 : EntryType.EntryNormal,
      context: this.#noise(random.chance(0.1) ? 5 : 0),
      syncLog: random.chance(0.01),
    };
  }

  #write(id: bigint, after: GroupState, entries: readonly Entry[] = []): Promise<void> {
    this.#expect(id, after);
    return this.#log(id).append({
      snapshot: undefined,
      entries,
      hardState: hardStateOf(after),
      mustSync: true,
    });
  }

  /** Replaces the log with a leader's snapshot, from before or beyond its end. */
  #install(id: bigint): Promise<void> {
    const before = groupIn(this.#state, id);
    const index = this.random.int(before.commit, lastIndexOf(before) + 20) + 1;
    const data = this.#noise(this.random.pick(SNAPSHOT_SIZES));
    const after: GroupState = {
      term: before.term + 1,
      vote: 0,
      commit: index,
      first: index + 1,
      voters: Math.max(before.voters, 1),
      snapshot: crc32(data),
      entries: [],
    };
    this.#expect(id, after);
    const snapshot = newSnapshot(BigInt(index), BigInt(after.term), confStateOf(after), data);
    return this.#log(id).append({ snapshot, entries: [], hardState: hardStateOf(after), mustSync: true });
  }

  #saveVoters(id: bigint): Promise<void> {
    const log = this.#log(id);
    const after = { ...groupIn(this.#state, id), voters: this.random.pick(VOTER_COUNTS) };
    this.#expect(id, after);
    return log.saveMembership({ ...log.membership, confState: confStateOf(after) });
  }

  #compact(id: bigint, upTo: number): Promise<unknown> {
    const log = this.#log(id);
    const data = this.#noise(this.random.pick(SNAPSHOT_SIZES));
    const saved = { ...groupIn(this.#state, id), snapshot: crc32(data) };
    this.#expect(id, saved);
    this.#expect(id, { ...saved, first: upTo + 1, entries: saved.entries.slice(upTo + 1 - saved.first) });
    return Promise.all([
      log.saveSnapshot(BigInt(saved.commit), data, confStateOf(saved)),
      log.compact(BigInt(upTo)),
    ]);
  }

  #expect(id: bigint, group: GroupState | "removed"): void {
    this.#state = new Map(this.#state).set(id, group);
    this.passed.push(this.#state);
  }

  #log(id: bigint): GroupLog {
    return this.open.groups.get(id) ?? assert.fail(`group ${id} is not open`);
  }

  #noise(bytes: number): Uint8Array {
    const start = this.random.int(0, NOISE.length - bytes);
    return NOISE.subarray(start, start + bytes);
  }
}

function hardStateOf({ term, vote, commit }: GroupState): HardState {
  return newHardState(BigInt(term), BigInt(vote), BigInt(commit));
}

function confStateOf({ voters }: GroupState): ConfState {
  return newConfState({ voters: Array.from({ length: voters }, (_, at) => BigInt(at + 1)) });
}
