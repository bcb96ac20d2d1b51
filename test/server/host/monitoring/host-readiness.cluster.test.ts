// When a process with many groups reports that it is ready.

import { expect, test, vi } from "vitest";
import { GroupQueue } from "../../../../src/raft/shared/group-queue.js";
import { GroupLogs } from "../../../../src/raft/storage/group-logs.js";
import { GroupsCatchUp } from "../../../../src/server/host/groups/groups-catch-up.js";
import { HostReadiness } from "../../../../src/server/host/monitoring/host-pages.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";
import { begin, start } from "../host.js";

const INJECTED = new Error("injected failure");

function expecting(ids: readonly bigint[] = [], isComplete = true) {
  return async () => ({ ids: new Set(ids), isComplete });
}

/** The possible states of a group in a process that has just started. */
const CATCHING_UP = [false, true].flatMap((hasLeader) =>
  [false, true].flatMap((isWhole) => [9_999, 10_000].map((openForMs) => ({ hasLeader, isWhole, openForMs }))),
);

test("a process has caught up once each group is current or has long had no leader", async () => {
  const { host, groups } = await start();
  const queue = new GroupQueue(host.clock, 1_000);
  const catchUp = () => new GroupsCatchUp(groups, queue, host.clock, expecting());
  const openForMs = vi.spyOn(groups, "openForMs", "get").mockReturnValue(0);
  /** Opens a group and returns a function that sets its state. */
  const open = async (id: bigint) => {
    const { node } = (await groups.open(id, begin())).started;
    const leader = vi.spyOn(node, "leaderId", "get");
    const read = vi.spyOn(node, "readIndex");
    return (hasLeader: boolean, isWhole: boolean): void => {
      leader.mockReturnValue(hasLeader ? 1n : undefined);
      if (isWhole) read.mockResolvedValue(1n);
      else read.mockRejectedValue(new Error("it is behind"));
    };
  };
  const [first, second] = [await open(7n), await open(8n)];
  first(true, true);
  for (const { hasLeader, isWhole, openForMs: sinceMs } of CATCHING_UP) {
    second(hasLeader, isWhole);
    openForMs.mockReturnValue(sinceMs);
    const isMissing = hasLeader ? !isWhole : sinceMs < 10_000;
    const missing = await catchUp().countMissing();
    expect(missing, JSON.stringify({ hasLeader, isWhole, sinceMs })).toBe(isMissing ? 1 : 0);
  }
  second(true, true);
  const before = catchUp();
  expect(await before.countMissing()).toBe(0);
  // Groups opened later do not affect a process that was already ready.
  (await open(9n))(true, false);
  expect([await before.countMissing(), await catchUp().countMissing()]).toEqual([0, 1]);
  openForMs.mockReturnValue(undefined);
  expect(await catchUp().countMissing()).toBe(0);
});

test("a process has not caught up while a group without a leader waits for its turn", async () => {
  const { host, groups } = await start();
  await groups.open(7n, begin());
  const clock = new ManualClock();
  const queue = new GroupQueue(clock, 60_000, 1);
  const turns = [1, 2].map(() => queue.request("catchUp", () => {}));
  vi.spyOn(groups.find(7n)?.open?.group.node ?? expect.fail(), "leaderId", "get").mockReturnValue(undefined);
  vi.spyOn(groups, "openForMs", "get").mockReturnValue(60_000);
  const catchUp = new GroupsCatchUp(groups, queue, host.clock, expecting());
  await clock.advance(20_000);
  expect(await catchUp.countMissing()).toBe(1);
  for (const turn of turns) turn.end();
  await clock.advance(10_000);
  expect(await catchUp.countMissing()).toBe(0);
});

test("a process waits for the groups that only its peers know, while they keep arriving", async () => {
  const { groups } = await start();
  const clock = new ManualClock();
  const catchUp = new GroupsCatchUp(groups, new GroupQueue(clock, 1_000), clock, expecting([7n, 8n, 9n]));
  const missingAfter = (ms: number) => clock.advance(ms).then(() => catchUp.countMissing());
  expect(await missingAfter(0)).toBe(3);
  const arrived = (await groups.open(7n, begin())).started.node;
  vi.spyOn(arrived, "leaderId", "get").mockReturnValue(1n);
  vi.spyOn(arrived, "readIndex").mockResolvedValue(1n);
  expect([await missingAfter(9_000), await missingAfter(9_999)]).toEqual([2, 2]);
  const empty = (await groups.open(8n, { members: [] })).started.node;
  const leader = vi.spyOn(empty, "leaderId", "get").mockReturnValue(2n);
  expect(await missingAfter(1), "a leader is sending a snapshot").toBe(1);
  leader.mockReturnValue(undefined);
  expect(await missingAfter(0)).toBe(0);
});

test("a process waits for ten seconds if a live peer does not name its groups", async () => {
  const { groups } = await start();
  const clock = new ManualClock();
  const catchUp = new GroupsCatchUp(groups, new GroupQueue(clock, 1_000), clock, expecting([], false));
  expect(await catchUp.countMissing()).toBeUndefined();
  await clock.advance(10_000);
  expect(await catchUp.countMissing()).toBe(0);
});

test("a host reports why it is not ready, and whether it is alive", async () => {
  const { host, groups } = await start();
  const readiness = new HostReadiness(host, groups, { peers: () => [] });
  const reasons = async () => {
    const { ready, checks } = await readiness.check();
    const failed = checks.flatMap(({ name, ok, detail }) => (ok ? [] : `${name}: ${detail}`));
    expect(ready).toBe(failed.length === 0);
    return failed;
  };
  expect(await reasons()).toEqual([]);
  const space = vi.spyOn(GroupLogs.prototype, "space", "get").mockReturnValue("full");
  expect(await reasons()).toEqual([]);
  space.mockReturnValue("exhausted");
  expect(await reasons()).toEqual(["space: log space: exhausted"]);
  space.mockRestore();
  const probe = vi.spyOn(host.monitors.diskProbe, "probe").mockRejectedValue(INJECTED);
  expect(await reasons()).toEqual(["disk: injected failure"]);
  probe.mockRestore();
  const opening = vi.spyOn(groups, "isOpening", "get").mockReturnValue(true);
  expect(await reasons()).toEqual(["groups: the groups in the data folder are being opened"]);
  opening.mockRestore();
  expect(readiness.alive).toBe(true);
  host.fail(INJECTED);
  await host.fatal;
  expect([readiness.alive, await reasons()]).toEqual([
    false,
    ["running: the node has failed, and no group runs: restart it"],
  ]);
});
