// Commands of a new format are proposed only after every member has reported that it reads them.

import { createRouterTransport } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { RaftMetricsService } from "../../../src/gen/service_pb.js";
import type { Membership } from "../../../src/raft/runtime/membership/membership.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import type { CommandFormats } from "../../../src/raft/runtime/ports.js";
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

/** Node 1 is the leader. `reads` has the format that each other node reports, or undefined if it does not respond. */
function monitorOf(reads: Record<string, number | undefined>, idAt = (address: string) => BigInt(address)) {
  let allowed = 1;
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
    membership: MEMBERSHIP,
    propose: async (data: Uint8Array) => {
      proposed.push(data);
      allowed = data[0] ?? 0;
    },
  });
  const dial = (address: string) =>
    createRouterTransport(({ service }) => {
      service(RaftMetricsService, {
        metrics: (_, { timeoutMs }) => {
          queries.push(timeoutMs());
          const commandFormat = reads[address];
          if (commandFormat === undefined) throw new Error("no node responds");
          return { id: idAt(address), commandFormat };
        },
      });
    });
  const clock = new ManualClock();
  const dialer = { dial, neverSent: () => true };
  const monitor = new CommandFormatMonitor({ node, formats, dialer, clock, logger: SILENT });
  return { monitor, proposed, node, clock, queries };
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
  const { monitor, proposed } = monitorOf({ 2: 3, 3: 3 }, () => 2n);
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
