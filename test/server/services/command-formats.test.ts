// Commands of a new format are proposed only after every member has reported that it reads them.

import { createRouterTransport } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { RaftMetricsService } from "../../../src/gen/service_pb.js";
import type { Membership } from "../../../src/raft/runtime/membership/membership.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import type { CommandFormats } from "../../../src/raft/runtime/ports/state-machine.js";
import { CommandFormatMonitor } from "../../../src/server/services/command-formats.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";
import { FakeNode } from "./fakes.js";

const MEMBERSHIP: Membership = {
  voters: [1n, 2n],
  votersOutgoing: [],
  learners: [3n],
  learnersNext: [],
  autoLeave: false,
  addresses: new Map([1n, 2n, 3n].map((id) => [id, id.toString()])),
  index: 1n,
};

const THREE_VOTERS: Membership = { ...MEMBERSHIP, voters: [1n, 2n, 3n], learners: [] };

interface Setup {
  readonly idAt?: (address: string) => bigint;
  readonly membership?: Membership;
  readonly allowed?: number;
  readonly checkProposal?: () => void;
  readonly isAllowIgnored?: boolean;
}

/** Node 1 is the leader. `reads` has the format that each other node reports, or undefined if it does not respond. */
function monitorOf(reads: Record<string, number | "hangs" | undefined>, setup: Setup = {}) {
  const { idAt = BigInt, membership = MEMBERSHIP, checkProposal = () => {}, isAllowIgnored = false } = setup;
  let { allowed = 1 } = setup;
  /** The timeout of each query to a member. */
  const queries: (number | undefined)[] = [];

  const proposed: Uint8Array[] = [];
  const formats: CommandFormats = {
    newest: 3,
    get allowed() {
      return allowed;
    },
    allow: (format) => Uint8Array.of(format),
  };
  const node = Object.assign(new FakeNode().lead(1n), {
    membership,
    propose: async (data: Uint8Array) => {
      proposed.push(data);
      if (!isAllowIgnored) allowed = data[0] ?? 0;
    },
  });
  const dial = (address: string) =>
    createRouterTransport(({ service }) => {
      service(RaftMetricsService, {
        metrics: (_, { timeoutMs }) => {
          queries.push(timeoutMs());
          const commandFormat = reads[address];
          if (commandFormat === undefined) throw new Error("no node responds");
          if (commandFormat === "hangs") return new Promise(() => {});
          return { id: idAt(address), commandFormat };
        },
      });
    });
  const clock = new ManualClock();
  const dialer = { dial, neverSent: () => true };
  const warnings: string[] = [];
  const logger = { ...SILENT, warn: (_: object, message: string) => void warnings.push(message) };
  const monitor = new CommandFormatMonitor({ node, formats, checkProposal, dialer, clock, logger });
  return { monitor, proposed, node, clock, queries, formats, warnings };
}

test("only formats that the oldest member reads are enabled", async () => {
  const { monitor, proposed } = monitorOf({ 2: 3, 3: 2 });
  await monitor.require(2);
  expect(proposed).toEqual([Uint8Array.of(2)]);
  await expect(monitor.require(3)).rejects.toMatchObject({ reason: "unsupported" });
  await expect(monitor.require(3)).rejects.toThrow(/node 3 runs an older version/);
});

test("a member that predates formats blocks new commands", async () => {
  const { monitor, proposed } = monitorOf({ 2: 0, 3: 3 });
  await expect(monitor.require(2)).rejects.toThrow(/node 2 runs an older version/);
  expect(proposed).toEqual([]);
});

test("a member that does not respond blocks new commands with a retryable error", async () => {
  const reads: Record<string, number | undefined> = { 2: 3, 3: undefined };
  const { monitor, proposed } = monitorOf(reads);
  await expect(monitor.require(2)).rejects.toMatchObject({ code: "proposalDropped" });
  expect(proposed).toEqual([]);
  // Node 2 is older too, but can read the required format.
  reads["2"] = 2;
  await expect(monitor.require(2)).rejects.toThrow(/node 3 does not respond/);
  reads["2"] = 3;
  reads["3"] = 3;
  await monitor.require(2);
  expect(proposed).toEqual([Uint8Array.of(3)]);
});

test("a member that hangs delays the check only until its timeout", async () => {
  const { monitor, queries } = monitorOf({ 2: 3, 3: 3 });
  await monitor.require(2);
  expect(queries).toHaveLength(2);
  for (const timeoutMs of queries) expect(timeoutMs).toBeLessThanOrEqual(1_000);
});

test("a node that becomes the leader right after a check queries the members at once", async () => {
  const reads: Record<string, number | undefined> = { 2: 1, 3: 1 };
  const { proposed, node, clock } = monitorOf(reads);
  await clock.settle();
  Object.assign(reads, { 2: 3, 3: 3 });
  node.lead(2n);
  node.lead(1n);
  await clock.settle();
  expect(proposed).toEqual([Uint8Array.of(3)]);
});

test("another node at a member's address does not count as that member", async () => {
  const { monitor, proposed } = monitorOf({ 2: 3, 3: 3 }, { idAt: () => 2n });
  await expect(monitor.require(2)).rejects.toThrow(/node 3 does not respond/);
  expect(proposed).toEqual([]);
});

test("a member that joins during a check is queried before a format is enabled", async () => {
  const reads: Record<string, number | undefined> = { 2: 3, 3: 3, 4: 1 };
  const { monitor, proposed, node } = monitorOf(reads);
  const addresses = new Map([...MEMBERSHIP.addresses, [4n, "4"] as const]);
  node.membership = { ...MEMBERSHIP, learners: [3n, 4n], addresses, index: 2n };
  await expect(monitor.require(2)).rejects.toMatchObject({ code: "proposalDropped" });
  await expect(monitor.require(2)).rejects.toThrow(/node 4 runs an older version/);
  expect(proposed).toEqual([]);
});

test("the leader enables a format that all members read by itself, until it stops", async () => {
  const reads: Record<string, number | undefined> = { 2: 1, 3: 1 };
  const { monitor, proposed, node, clock, queries } = monitorOf(reads);
  node.lead(2n);
  await clock.settle();
  const before = queries.length;
  await clock.advance(10_000);
  expect(queries).toHaveLength(before);
  reads["2"] = 2;
  reads["3"] = 2;
  node.lead(1n);
  await clock.settle();
  expect(proposed).toEqual([Uint8Array.of(2)]);
  reads["2"] = 3;
  reads["3"] = 3;
  await clock.advance(2_000);
  expect(proposed).toEqual([Uint8Array.of(2), Uint8Array.of(3)]);
  const whenDone = queries.length;
  await clock.advance(10_000);
  expect(queries).toHaveLength(whenDone);
  monitor.stop();
  expect([clock.timerCount, node.listeners.size]).toEqual([0, 0]);
});

test.each<[string, Membership, Record<string, number | "hangs" | undefined>, string]>([
  ["both others are older", THREE_VOTERS, { 2: 1, 3: 0 }, "runs an older version"],
  ["one is older, and one is down", THREE_VOTERS, { 2: undefined, 3: 2 }, "node 3 runs an older version"],
  ["both others are down", THREE_VOTERS, {}, "does not respond"],
  ["only a learner reads it", MEMBERSHIP, { 2: 1, 3: 3 }, "node 2 runs an older version"],
  [
    "the outgoing voters are older",
    { ...MEMBERSHIP, votersOutgoing: [1n, 3n] },
    { 2: 3, 3: 1 },
    "node 3 runs",
  ],
  ["one of three is older", THREE_VOTERS, { 2: 1, 3: 3 }, "granted"],
  ["one of three hangs", THREE_VOTERS, { 2: "hangs", 3: 3 }, "granted"],
])("an allowed format needs a majority that reads it, if %s", async (_, membership, reads, outcome) => {
  const { monitor } = monitorOf(reads, { membership, allowed: 3 });
  expect(await monitor.require(3).then(() => "granted", String)).toContain(outcome);
});

test("a node that keeps running notices the rollback of the others, and their second upgrade", async () => {
  const reads: Record<string, number | undefined> = { 2: 3, 3: 3 };
  const { monitor, clock, queries } = monitorOf(reads, { membership: THREE_VOTERS, allowed: 3 });
  await Promise.all([monitor.require(3), monitor.require(3)]);
  await monitor.require(3);
  expect(queries).toHaveLength(2);

  Object.assign(reads, { 2: 2, 3: 2 });
  await clock.advance(2_000);
  await expect(monitor.require(3)).rejects.toMatchObject({ reason: "unsupported" });
  await monitor.require(2);
  Object.assign(reads, { 2: undefined, 3: undefined });
  await expect(monitor.require(3)).rejects.toMatchObject({ code: "proposalDropped" });
  reads["2"] = 3;
  await monitor.require(3);
});

test("a format that is in use stays so while the others do not respond", async () => {
  const reads: Record<string, number | undefined> = { 2: 3, 3: 3 };
  const { monitor, clock } = monitorOf(reads, { membership: THREE_VOTERS, allowed: 3 });
  await monitor.require(3);
  Object.assign(reads, { 2: undefined, 3: undefined });
  await clock.advance(2_000);
  await expect(monitor.require(3)).resolves.toBeUndefined();
});

test("a node that was rolled back warns once, and does not grant the newer format", async () => {
  const { monitor, clock, warnings } = monitorOf({ 2: 4, 3: 4 }, { allowed: 4 });
  await clock.advance(10_000);
  expect(warnings).toEqual([expect.stringContaining("newer command format than this release reads")]);
  await expect(monitor.require(4)).rejects.toMatchObject({ code: "invalidArgument" });
});

test("a missing format is an invalid argument, which no retry can correct", async () => {
  const { monitor } = monitorOf({ 2: 3, 3: 3 }, { allowed: 3 });
  const required = Reflect.apply(monitor.require, monitor, [undefined]);
  await expect(required).rejects.toMatchObject({ code: "invalidArgument" });
});

test("a follower whose allowed format cannot be read keeps running", async () => {
  const { node, clock, formats, warnings } = monitorOf({ 2: 3, 3: 3 }, { allowed: 3 });
  node.lead(2n);
  Object.defineProperty(formats, "allowed", { get: () => expect.unreachable("the store is closed") });
  await clock.advance(10_000);
  expect(warnings).toEqual([]);
});

test.each<[string, Setup, RegExp]>([
  [
    "checkProposal refuses",
    { checkProposal: () => expect.unreachable("no request id") },
    /checkProposal accepts.*no request id/,
  ],
  ["apply ignores", { isAllowIgnored: true }, /apply must raise allowed/],
])("if %s the command of allow, the log and require say so", async (_, setup, cause) => {
  const { monitor, clock, warnings } = monitorOf({ 2: 3, 3: 3 }, setup);
  await expect(monitor.require(2)).rejects.toThrow(cause);
  await clock.advance(10_000);
  expect(warnings).toEqual([expect.stringMatching(cause)]);
});
