// Commands of a new format are proposed only after every member has reported that it reads them.

import { createRouterTransport } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { RaftMetricsService } from "../../../src/gen/raftnode/metrics_pb.js";
import { RaftNodeError } from "../../../src/raft/runtime/errors.js";
import type { Membership } from "../../../src/raft/runtime/membership/membership.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import type { CommandFormats } from "../../../src/raft/runtime/ports/state-machine.js";
import { CommandFormatMonitor } from "../../../src/server/services/command-formats.js";
import type { FirstUseOptions } from "../../../src/server/services/first-use.js";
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

interface Setup {
  readonly newest?: number;
  readonly idAt?: (address: string) => bigint;
  /** Whether it is a user's machine, which has no `enable`. */
  readonly isOwn?: boolean;
  readonly hasFormats?: boolean;
  readonly allowedOnLeader?: number;
  readonly allowed?: number;
  readonly checkProposal?: (command: Uint8Array) => void;
  readonly isAllowIgnored?: boolean;
}

/** Node 1 is the leader. `reads` has the format that each other node reports, or undefined if it does not respond. */
function monitorOf(reads: Record<string, number | "hangs" | undefined>, setup: Setup = {}) {
  const {
    idAt = BigInt,
    isOwn = false,
    hasFormats = true,
    allowedOnLeader = 1,
    checkProposal = () => {},
    isAllowIgnored = false,
  } = setup;
  let { allowed = 1 } = setup;
  /** The timeout of each query to a member. */
  const queries: (number | undefined)[] = [];

  const proposed: Uint8Array[] = [];
  const formats: CommandFormats = {
    newest: setup.newest ?? 3,
    get allowed() {
      return allowed;
    },
    allow: (format) => Uint8Array.of(format),
    ...(!isOwn && { enable: async (format, leader) => void (await leader.propose(Uint8Array.of(format))) }),
  };
  const node = Object.assign(new FakeNode().lead(1n), {
    membership: MEMBERSHIP,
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
  const client: FirstUseOptions["client"] = {
    write: (command) =>
      node
        .propose(new Uint8Array(Buffer.from(command)))
        .then(() => ({ index: 1n, result: new Uint8Array() })),
    read: async <T>(reader: () => T): Promise<Awaited<T>> => {
      allowed = Math.max(allowed, allowedOnLeader);
      return await reader();
    },
  };
  const parts = { node, client, checkProposal, dialer, clock, logger };
  const monitor = new CommandFormatMonitor({ ...parts, formats: hasFormats ? formats : undefined });
  return { monitor, proposed, node, clock, queries, warnings };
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

test("a format of a user's machine is allowed at its first use, by any node, and not before", async () => {
  const { monitor, proposed, node, clock, queries } = monitorOf({ 2: 3, 3: 3 }, { isOwn: true });
  await clock.advance(10_000);
  expect([proposed, queries]).toEqual([[], []]);
  node.lead(2n);
  await Promise.all([monitor.require(2), monitor.require(2)]);
  expect(proposed).toEqual([Uint8Array.of(2)]);
});

test.each([
  [1, [2, 3]],
  [2, [3]],
])("the first use of format 3 after format %i allows %j in order", async (allowed, formats) => {
  const { monitor, proposed } = monitorOf({ 2: 3, 3: 3 }, { isOwn: true, allowed });
  await monitor.require(3);
  expect(proposed).toEqual(formats.map((format) => Uint8Array.of(format)));
});

test("no format on the way is allowed if the command for the required one is refused", async () => {
  const checkProposal = ([format]: Uint8Array): void => expect(format).toBe(2);
  const { monitor, proposed } = monitorOf({ 2: 3, 3: 3 }, { isOwn: true, checkProposal });
  await expect(monitor.require(3)).rejects.toThrow("format 3 is blocked");
  expect(proposed).toEqual([]);
});

test("a format that is numbered like a date is refused before anything is written", async () => {
  const newest = 20_270_101;
  const { monitor, proposed } = monitorOf({ 2: newest, 3: newest }, { isOwn: true, newest });
  await expect(monitor.require(newest)).rejects.toThrow("number them without gaps");
  expect(proposed).toEqual([]);
});

test.each<[string, Record<string, number | undefined>, object]>([
  ["is older", { 2: 3, 3: 1 }, { reason: "unsupported" }],
  ["does not respond", { 2: 3 }, { code: "proposalDropped" }],
])("the first use of a format fails if a member %s", async (_, reads, error) => {
  const { monitor, proposed } = monitorOf(reads, { isOwn: true });
  await expect(monitor.require(2)).rejects.toMatchObject(error);
  expect(proposed).toEqual([]);
});

test("an allowed format depends on no other member", async () => {
  const { monitor, queries } = monitorOf({ 2: 1 }, { isOwn: true, allowed: 3 });
  await monitor.require(3);
  expect(queries).toEqual([]);
});

test("a node that lags catches up instead of asking a member that is down", async () => {
  const { monitor, proposed } = monitorOf({ 2: 3 }, { isOwn: true, allowedOnLeader: 2 });
  await monitor.require(2);
  expect(proposed).toEqual([]);
});

test("a lost response to the command of allow does not make the caller's write look applied", async () => {
  const { monitor, node } = monitorOf({ 2: 3, 3: 3 }, { isOwn: true });
  node.propose = () => Promise.reject(new RaftNodeError("outcomeUnknown", "the leader has changed"));
  await expect(monitor.require(2)).rejects.toMatchObject({ code: "proposalDropped", outcome: "notApplied" });
});

test("a machine without formats has only the first", async () => {
  const { monitor } = monitorOf({ 2: 3, 3: 3 }, { hasFormats: false });
  await monitor.require(1);
  await expect(monitor.require(2)).rejects.toThrow("has no commandFormats");
});

test("a missing format is an invalid argument, which no retry can correct", async () => {
  const { monitor } = monitorOf({ 2: 3, 3: 3 }, { allowed: 3 });
  const required = Reflect.apply(monitor.require, monitor, [undefined]);
  await expect(required).rejects.toMatchObject({ code: "invalidArgument" });
});

test.each<[string, Setup, RegExp]>([
  [
    "checkProposal refuses",
    { checkProposal: () => expect.unreachable("no request id") },
    /checkProposal accepts.*no request id/,
  ],
  ["apply ignores", { isAllowIgnored: true }, /apply must raise allowed/],
])("if %s the command of allow, the log and require say so", async (_, setup, cause) => {
  const { monitor, warnings } = monitorOf({ 2: 3, 3: 3 }, { ...setup, isOwn: true });
  await expect(monitor.require(2)).rejects.toThrow(cause);
  await expect(monitor.require(2)).rejects.toThrow(cause);
  expect(warnings).toEqual([expect.stringMatching(cause)]);
});
