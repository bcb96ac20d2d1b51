// A limit counts only pending calls: a call frees its slot however it ends.

import * as fc from "fast-check";
import { expect, test } from "vitest";
import { MessageType } from "../../../src/gen/eraftpb_pb.js";
import { newMessage } from "../../../src/raft/core/messages.js";
import type { NodeLimits } from "../../../src/raft/runtime/options.js";
import { addressOf, codeOf, ELECTION_MS, Group, type Station, TICK_MS } from "../../support/node-harness.js";
import { bytesOf } from "../../support/node-machine.js";
import { propertyRuns } from "../../support/property.js";
import { holdDisk, holdMachine } from "./support.js";

type Submit = (station: Station, options: { signal?: AbortSignal; deadlineMs?: number }) => Promise<unknown>;

const COMMAND = bytesOf("12345");
const propose: Submit = ({ node }, options) => node.propose(COMMAND, options);
const read: Submit = ({ node }, options) => node.readIndex(options);

const SINGLE_SLOT: readonly (readonly [Partial<NodeLimits>, Submit])[] = [
  [{ maxPendingProposals: 1 }, propose],
  [{ maxPendingProposalBytes: 9 }, propose],
  [{ maxPendingReads: 1 }, read],
];

/** The ways to end a call that cannot complete at once. */
const ENDS: Readonly<Record<string, (group: Group, leader: Station, submit: Submit) => Promise<void>>> = {
  resolved: async (group, leader, submit) => {
    const call = submit(leader, {});
    group.network.heal();
    await group.settled(call);
    await call;
  },
  cancelled: async (group, leader, submit) => {
    const controller = new AbortController();
    const call = codeOf(submit(leader, { signal: controller.signal }));
    await group.clock.settle();
    controller.abort();
    expect(await call).toBe("aborted");
  },
  "timed out": async (group, leader, submit) => {
    const call = codeOf(submit(leader, { deadlineMs: TICK_MS }));
    await group.clock.advance(2 * TICK_MS);
    expect(["deadlineExceeded", "noLeader"]).toContain(await call);
  },
};

test.each(SINGLE_SLOT)("a call frees its slot however it ends: %o", async (limits, submit) => {
  const group = await Group.led([1n, 2n, 3n], { limits });
  const [leader] = group.stations;
  if (leader === undefined) throw new Error("there is no node");
  for (const [end, finish] of Object.entries(ENDS)) {
    for (let time = 1; time <= 3; time += 1) {
      group.network.filter = () => false;
      const waiting = submit(leader, { deadlineMs: 60_000 });
      expect(await codeOf(submit(leader, {})), `a second concurrent call (previous call: ${end})`).toBe(
        "inboxFull",
      );
      group.network.heal();
      await group.settled(waiting);
      await waiting;
      group.network.filter = () => false;
      await finish(group, leader, submit);
      group.network.heal();
      await group.clock.advance(2 * TICK_MS);
    }
  }
  await group.stop();
});

/** The size that a message counts for in the inbox, excluding its context. */
const MESSAGE_BYTES = 160;

/** Returns how many messages of this size a node accepts before its next turn. */
function inboxAccepts(group: Group, bytes: number): number {
  const inbox = group.network.inboxOf(1n);
  const context = new Uint8Array(bytes - MESSAGE_BYTES);
  const message = newMessage(MessageType.MsgHeartbeatResponse, 1n, { from: 2n, term: 1n, context });
  for (let taken = 0; ; taken += 1) {
    try {
      inbox.step([message]);
    } catch {
      return taken;
    }
  }
}

/** Makes more calls in one turn than any of the limits below allows. */
function submitMany(submit: () => Promise<unknown>): void {
  for (let times = 0; times < 20; times += 1) submit().catch(() => {});
}

/** Returns the first duration, just below the limit or at it, that is counted as slow. */
async function firstSlow(
  group: Group,
  counter: "slowAppends" | "slowApplies",
  limitMs: number,
  hold: (station: Station) => () => void,
): Promise<number> {
  const only = group.at(1n);
  for (const heldMs of [limitMs - 1, limitMs]) {
    const release = hold(only);
    const response = only.node.propose(COMMAND);
    await group.clock.advance(heldMs);
    release();
    await group.settled(response);
    if (only.node.metrics.counters[counter] > 0) return heldMs;
  }
  return Number.NaN;
}

/** Maps each limit to a non-default value and a function that measures the effective limit of a single-node group. */
const ENFORCED: Readonly<
  Record<keyof NodeLimits, readonly [number, (group: Group, limit: number) => Promise<number>]>
> = {
  inboxCapacityMessages: [5, async (group) => inboxAccepts(group, MESSAGE_BYTES)],
  inboxCapacityBytes: [3_000, async (group) => 1_000 * inboxAccepts(group, 1_000)],
  maxPendingProposals: [
    6,
    async (group) => {
      submitMany(() => group.node(1n).propose(COMMAND));
      return group.node(1n).status().pendingProposals;
    },
  ],
  maxPendingProposalBytes: [
    7,
    async (group) => {
      submitMany(() => group.node(1n).propose(Uint8Array.of(1)));
      return group.node(1n).status().pendingProposals;
    },
  ],
  maxProposalBytes: [
    8,
    async (group) => {
      for (let bytes = 1; bytes < 100; bytes += 1) {
        const taken = group
          .node(1n)
          .propose(new Uint8Array(bytes))
          .then(
            () => true,
            () => false,
          );
        await group.settled(taken);
        if (!(await taken)) return bytes - 1;
      }
      return Number.POSITIVE_INFINITY;
    },
  ],
  maxPendingReads: [
    9,
    async (group) => {
      submitMany(() => group.node(1n).readIndex());
      return group.node(1n).status().pendingReads;
    },
  ],
  proposalBatchBytes: [
    4,
    async (group) => {
      submitMany(() => group.node(1n).propose(Uint8Array.of(1)));
      await group.clock.settle();
      return 20 / group.node(1n).metrics.counters.proposalBatches;
    },
  ],
  maxApplyBatchEntries: [
    3,
    async (group) => {
      submitMany(() => group.node(1n).propose(COMMAND));
      await group.clock.settle();
      return Math.max(...group.at(1n).machine.batches);
    },
  ],
  maxReadysInFlight: [
    2,
    async (group) => {
      group.at(1n).log.held = true;
      for (let times = 0; times < 5; times += 1) {
        group
          .node(1n)
          .propose(COMMAND)
          .catch(() => {});
        await group.clock.settle();
      }
      return group.node(1n).status().readysInFlight;
    },
  ],
  maxPromoteLagEntries: [
    11,
    async (group) => {
      const { node } = group.at(1n);
      await group.add(2n);
      await group.settled(node.addLearner(2n, addressOf(2n)));
      await group.clock.advance(ELECTION_MS);
      group.network.isolate(2n);
      for (let lag = 0; lag < 100; lag += 1) {
        // A call with an aborted signal shows whether the promotion would be accepted, without making it.
        const outcome = await codeOf(node.promote(2n, { signal: AbortSignal.abort() }));
        if (outcome !== "aborted") return lag - 1;
        await group.propose(1n, "x");
      }
      return Number.POSITIVE_INFINITY;
    },
  ],
  defaultDeadlineMs: [
    750,
    async (group) => {
      group.at(1n).log.held = true;
      const startMs = group.clock.nowMs();
      const ended = codeOf(group.node(1n).propose(COMMAND)).then(() => group.clock.nowMs() - startMs);
      await group.settled(ended);
      return ended;
    },
  ],
  slowAppendMs: [333, (group, limit) => firstSlow(group, "slowAppends", limit, holdDisk)],
  hangTimeoutMs: [
    700,
    async (group) => {
      const release = holdDisk(group.at(1n));
      const startMs = group.clock.nowMs();
      const written = group.node(1n).propose(COMMAND);
      while (group.node(1n).impairment === undefined) await group.clock.advance(100);
      const waitedMs = group.clock.nowMs() - startMs;
      release();
      await group.settled(written);
      return waitedMs;
    },
  ],
  slowApplyMs: [222, (group, limit) => firstSlow(group, "slowApplies", limit, holdMachine)],
};

test.each(Object.entries(ENFORCED))("a node enforces limits.%s exactly", async (name, given) => {
  const [limit, find] = given;
  const group = await Group.led([1n], { limits: { [name]: limit } });
  expect(await find(group, limit)).toBe(limit);
  await group.stop();
});

test("queued membership changes are limited, and free their slots when they end", async () => {
  const group = await Group.led([1n]);
  for (let time = 0; time < 2; time += 1) {
    const outcomeOf = (change: Promise<unknown>) =>
      change.then(
        () => "done",
        () => codeOf(change),
      );
    const changes = Array.from({ length: 70 }, () => group.node(1n).updateAddress(1n, `elsewhere:${time}`));
    const outcomes = Promise.all(changes.map(outcomeOf));
    await group.settled(outcomes);
    const counts = new Map<string, number>();
    for (const outcome of await outcomes) counts.set(outcome, (counts.get(outcome) ?? 0) + 1);
    // One change runs at a time, and the queue holds 64.
    expect(Object.fromEntries(counts)).toEqual({ done: 1, membershipRefused: 63, inboxFull: 6 });
  }
  await group.stop();
});

const LIMITS = { maxPendingProposals: 3, maxPendingProposalBytes: 10, maxPendingReads: 2 };

type Action =
  | { readonly do: "propose"; readonly bytes: number; readonly deadlineMs: number }
  | { readonly do: "read"; readonly deadlineMs: number }
  | { readonly do: "cancel"; readonly which: number }
  | { readonly do: "settle" | "pass time" | "partition" | "heal" };

const deadlineMs = fc.constantFrom(TICK_MS / 2, 60_000);
const anyAction: fc.Arbitrary<Action> = fc.oneof(
  {
    weight: 5,
    arbitrary: fc.record({
      do: fc.constant("propose" as const),
      bytes: fc.integer({ min: 1, max: 7 }),
      deadlineMs,
    }),
  },
  { weight: 3, arbitrary: fc.record({ do: fc.constant("read" as const), deadlineMs }) },
  { weight: 2, arbitrary: fc.record({ do: fc.constant("cancel" as const), which: fc.nat(4) }) },
  {
    weight: 5,
    arbitrary: fc.record({
      do: fc.constantFrom("settle" as const, "pass time" as const, "partition" as const, "heal" as const),
    }),
  },
);

/** A pending call and its size in bytes, which is 0 for a read. */
interface Waiting {
  readonly bytes: number;
  readonly controller: AbortController;
}

test("any sequence of calls is admitted exactly up to the limits", async () => {
  await fc.assert(
    fc.property(fc.array(anyAction, { minLength: 20, maxLength: 60 }), async (actions) => {
      const group = await Group.led([1n, 2n, 3n], { limits: LIMITS });
      const { node } = await group.elect();
      const waiting = new Set<Waiting>();
      const taken = { reads: 0, proposals: 0 };
      const requireCounts = () => {
        const reads = [...waiting].filter(({ bytes }) => bytes === 0).length;
        expect(node.status()).toMatchObject({ pendingReads: reads, pendingProposals: waiting.size - reads });
      };
      const begin = (bytes: number, deadlineMs: number) => {
        const call: Waiting = { bytes, controller: new AbortController() };
        const alike = [...waiting].filter((other) => other.bytes > 0 === bytes > 0);
        const sum = alike.reduce((total, other) => total + other.bytes, bytes);
        const hasCapacity =
          bytes === 0
            ? alike.length < LIMITS.maxPendingReads
            : alike.length < LIMITS.maxPendingProposals && sum <= LIMITS.maxPendingProposalBytes;
        const options = { deadlineMs, signal: call.controller.signal };
        const isRefused = bytes > 0 && !node.isLeader;
        const response =
          bytes === 0 ? node.readIndex(options) : node.propose(new Uint8Array(bytes).fill(1), options);
        if (isRefused || !hasCapacity)
          return codeOf(response).then((code) => expect(code).toBe(isRefused ? "notLeader" : "inboxFull"));
        waiting.add(call);
        taken[bytes === 0 ? "reads" : "proposals"] += 1;
        const ended = () => waiting.delete(call);
        response.then(ended, ended);
        requireCounts();
        return undefined;
      };
      for (const action of actions) {
        if (action.do === "propose") await begin(action.bytes, action.deadlineMs);
        else if (action.do === "read") await begin(0, action.deadlineMs);
        else if (action.do === "cancel") {
          const call = [...waiting][action.which];
          if (call === undefined) continue;
          call.controller.abort();
          waiting.delete(call);
        } else {
          if (action.do === "partition") group.network.filter = () => false;
          if (action.do === "heal") group.network.heal();
          await group.clock.advance(action.do === "pass time" ? TICK_MS : 0);
        }
        requireCounts();
      }
      await group.stop();
      expect(waiting.size).toBe(0);
      const { counters, proposalDuration, readDuration } = node.metrics;
      expect({
        reads: counters.readsServed + counters.readsFailed,
        proposals: counters.proposalsApplied + counters.proposalsFailed,
      }).toEqual(taken);
      expect([readDuration.count, proposalDuration.count]).toEqual([
        counters.readsServed,
        counters.proposalsApplied,
      ]);
    }),
    propertyRuns(8),
  );
});
