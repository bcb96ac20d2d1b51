import { describe, expect, test } from "vitest";
import {
  type Config,
  type ConfigInput,
  ConfigInvalid,
  DEFAULT_CONFIG,
  MemoryStorage,
  MessageType,
  NO_LIMIT,
  RawNode,
  validateConfig,
} from "../../../src/raft/core/index.js";
import { entriesSize } from "../../../src/raft/core/messages.js";
import { CheckedNode } from "../../support/checked-node.js";
import { ack, ofType } from "../../support/peer-messages.js";
import { bytes, TestNode } from "../../support/test-node.js";

const MINIMAL: ConfigInput = { id: 1n, randomInt: (min) => min };

describe("validateConfig", () => {
  test("needs only id and randomInt, and has safe defaults", () => {
    const config = validateConfig(MINIMAL);
    expect(config).toMatchObject({ ...DEFAULT_CONFIG, id: 1n, electionTick: 10, heartbeatTick: 1 });
    expect(config).toMatchObject({ preVote: true, checkQuorum: true, stepDownOnRemoval: true });
    expect(config.readOnlyOption).toBe("safe");
    for (const limit of ["maxSizePerMsg", "maxInflightBytes", "maxUncommittedSize"] as const) {
      expect(config[limit]).toBeLessThan(NO_LIMIT);
    }
  });

  test("treats undefined as the default", () => {
    const fields: object = { preVote: undefined, checkQuorum: undefined, electionTick: undefined };
    expect(validateConfig({ ...fields, ...MINIMAL })).toEqual(validateConfig(MINIMAL));
  });

  test.each<{ readonly fields: Partial<ConfigInput>; readonly because: RegExp }>([
    { fields: { id: 0n }, because: /^id must be greater than 0/ },
    { fields: { id: -1n }, because: /^id must be greater than 0/ },
    { fields: { heartbeatTick: 0 }, because: /^heartbeatTick/ },
    { fields: { heartbeatTick: 1.5 }, because: /^heartbeatTick/ },
    { fields: { electionTick: 5, heartbeatTick: 5 }, because: /^electionTick .* at least 6/ },
    { fields: { electionTick: Number.NaN }, because: /^electionTick/ },
    { fields: { minElectionTick: 9 }, because: /^minElectionTick .* at least 10/ },
    { fields: { minElectionTick: 10, maxElectionTick: 10 }, because: /^maxElectionTick .* at least 11/ },
    { fields: { minElectionTick: 20 }, because: /^maxElectionTick .* at least 21/ },
    { fields: { maxInflightMsgs: 0 }, because: /^maxInflightMsgs/ },
    { fields: { maxInflightMsgs: NO_LIMIT }, because: /^maxInflightMsgs/ },
    { fields: { maxPendingReads: 0 }, because: /^maxPendingReads/ },
    { fields: { maxSizePerMsg: -1 }, because: /^maxSizePerMsg/ },
    { fields: { maxSizePerMsg: 100, maxInflightBytes: 99 }, because: /^maxInflightBytes .* at least 100/ },
    {
      fields: { maxSizePerMsg: 100, maxUncommittedSize: 99 },
      because: /^maxUncommittedSize .* at least 100/,
    },
    { fields: { maxCommittedSizePerReady: -1 }, because: /^maxCommittedSizePerReady/ },
    { fields: { maxApplyUnpersistedLogLimit: 0.5 }, because: /^maxApplyUnpersistedLogLimit/ },
    {
      fields: { readOnlyOption: "leaseBased", checkQuorum: false },
      because: /leaseBased requires checkQuorum/,
    },
  ])("rejects $fields", ({ fields, because }) => {
    expect(() => validateConfig({ ...MINIMAL, ...fields })).toThrow(because);
    expect(() => new RawNode({ ...MINIMAL, ...fields }, new MemoryStorage())).toThrow(ConfigInvalid);
  });

  test("accepts NO_LIMIT for every limit that is not a slot count", () => {
    const limits = {
      maxSizePerMsg: NO_LIMIT,
      maxInflightBytes: NO_LIMIT,
      maxUncommittedSize: NO_LIMIT,
      maxCommittedSizePerReady: NO_LIMIT,
      maxApplyUnpersistedLogLimit: NO_LIMIT,
    };
    expect(validateConfig({ ...MINIMAL, ...limits })).toMatchObject(limits);
  });
});

describe("the random election timeout", () => {
  function drawnWith(fields: Partial<ConfigInput>): { ranges: Set<string>; timeout: number } {
    const ranges = new Set<string>();
    const randomInt = (min: number, max: number): number => {
      ranges.add(`[${min}, ${max})`);
      return max - 1;
    };
    const node = new CheckedNode(
      { ...MINIMAL, randomInt, ...fields },
      MemoryStorage.withConfState({ voters: [1n, 2n] }),
    );
    return { ranges, timeout: node.raft.randomizedElectionTimeout };
  }

  test.each([
    { fields: {}, range: "[10, 20)", timeout: 19 },
    { fields: { electionTick: 30 }, range: "[30, 60)", timeout: 59 },
    { fields: { minElectionTick: 12 }, range: "[12, 20)", timeout: 19 },
    { fields: { minElectionTick: 12, maxElectionTick: 40 }, range: "[12, 40)", timeout: 39 },
    { fields: { minElectionTick: 10, maxElectionTick: 11 }, range: "[10, 11)", timeout: 10 },
  ])("$fields draws from $range", ({ fields, range, timeout }) => {
    const drawn = drawnWith(fields);
    expect([...drawn.ranges]).toEqual([range]);
    expect(drawn.timeout).toBe(timeout);
  });
});

type NumberIn<T> = { [Field in keyof T]-?: T[Field] extends number ? Field : never }[keyof T];
type Limits = Partial<ConfigInput>;

/** An entry with this data takes ten bytes in the log. */
const DATA = "data";
const ENTRY_BYTES = 10;
const VOTERS = [1n, 2n, 3n];

/** Returns a leader whose peers have acknowledged its first entry and are replicating. */
function leaderWith(config: Limits, voters = VOTERS): TestNode {
  const leader = new TestNode(1n, { voters, config, autoApply: false }).forceLeader();
  leader.takeMessages();
  for (const id of voters.slice(1)) leader.step(ack(leader, id, 1n));
  leader.takeMessages();
  leader.applyCommitted();
  return leader;
}

function ticksUntil(node: TestNode, isOver: () => boolean): number {
  for (let ticks = 1; ticks < 100; ticks += 1) {
    node.tick();
    if (isOver()) return ticks;
  }
  return Number.POSITIVE_INFINITY;
}

function ticksToElection(config: Limits): number {
  const node = new TestNode(1n, { voters: VOTERS, config });
  return ticksUntil(node, () => node.role !== "follower");
}

/** Counts the appends that are sent to a peer that never responds. */
function unacknowledged(config: Limits): number {
  const leader = leaderWith(config);
  let appends = 0;
  for (let times = 0; times < 20; times += 1) {
    leader.propose(DATA);
    appends += ofType(leader.takeMessages(), MessageType.MsgAppend).filter(({ to }) => to === 2n).length;
  }
  return appends;
}

function timesAccepted(ask: () => { readonly accepted: boolean }): number {
  for (let times = 0; times < 100; times += 1) if (!ask().accepted) return times;
  return Number.POSITIVE_INFINITY;
}

/** Each numeric option with a test value and a function that measures the value in effect. */
const KEPT: Readonly<Record<NumberIn<Config>, readonly [number, (config: Limits) => number]>> = {
  electionTick: [7, ticksToElection],
  minElectionTick: [12, ticksToElection],
  maxElectionTick: [17, (config) => 1 + ticksToElection({ ...config, randomInt: (_, max) => max - 1 })],
  heartbeatTick: [
    3,
    (config) => {
      const leader = leaderWith(config);
      return ticksUntil(leader, () => ofType(leader.takeMessages(), MessageType.MsgHeartbeat).length > 0);
    },
  ],
  maxSizePerMsg: [
    3 * ENTRY_BYTES,
    (config) => {
      const leader = new TestNode(1n, { voters: VOTERS, config }).forceLeader();
      for (let times = 0; times < 9; times += 1) leader.propose(DATA);
      leader.takeMessages();
      leader.step(ack(leader, 2, 1n));
      const [first] = ofType(leader.takeMessages(), MessageType.MsgAppend);
      return entriesSize(first?.entries ?? []);
    },
  ],
  maxInflightMsgs: [5, unacknowledged],
  maxInflightBytes: [
    4 * ENTRY_BYTES,
    (config) => ENTRY_BYTES * unacknowledged({ ...config, maxSizePerMsg: ENTRY_BYTES }),
  ],
  maxUncommittedSize: [
    6 * DATA.length,
    (config) => {
      const leader = leaderWith({ ...config, maxSizePerMsg: 1 });
      return DATA.length * timesAccepted(() => leader.propose(DATA));
    },
  ],
  maxCommittedSizePerReady: [
    2 * ENTRY_BYTES,
    (config) => {
      const alone = leaderWith(config, [1n]);
      const before = alone.committed.length;
      for (let times = 0; times < 9; times += 1) alone.propose(DATA);
      alone.settle();
      return entriesSize(alone.committed.slice(before));
    },
  ],
  maxApplyUnpersistedLogLimit: [
    4,
    (config) => {
      const leader = leaderWith(config);
      for (let times = 0; times < 9; times += 1) leader.propose(DATA);
      const ready = leader.node.ready();
      leader.storage.append(ready.entries);
      leader.node.advanceAppendAsync(ready);
      for (const id of [2, 3]) leader.step(ack(leader, id, 10n));
      return leader.node.ready().committedEntries.length;
    },
  ],
  maxPendingReads: [
    8,
    (config) => {
      const leader = leaderWith(config);
      let reads = 0;
      return timesAccepted(() => leader.node.readIndex(bytes(`read ${reads++}`)));
    },
  ],
};

test.each(Object.entries(KEPT))("a node enforces %s exactly", (name, [value, find]) => {
  expect(find({ [name]: value })).toBe(value);
});
