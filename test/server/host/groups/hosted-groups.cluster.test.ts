// When a step of opening, removing or closing a group fails, nothing of it stays open, the other groups keep running, and a retry
// succeeds. These tests use real files and serve no clients.

import { existsSync, mkdirSync } from "node:fs";
import { join } from "node:path";
import { setImmediate } from "node:timers/promises";
import * as fc from "fast-check";
import { afterEach, expect, onTestFinished, test, vi } from "vitest";
import { ConnectDialer } from "../../../../src/protocol/connect-dialer.js";
import { NodeMetrics } from "../../../../src/raft/runtime/metrics.js";
import { RaftNode } from "../../../../src/raft/runtime/raft-node.js";
import { GroupLog } from "../../../../src/raft/storage/group-log.js";
import { GroupLogs } from "../../../../src/raft/storage/group-logs.js";
import { SnapshotFiles } from "../../../../src/raft/storage/snapshots/snapshot-files.js";
import { SnapshotSpace } from "../../../../src/raft/storage/snapshots/snapshot-space.js";
import type { GroupOptions } from "../../../../src/server/group/group-options.js";
import type { GroupView } from "../../../../src/server/host/groups/group-view.js";
import { hostMetrics, hostMetricsPage } from "../../../../src/server/host/monitoring/host-metrics.js";
import { hostStatus } from "../../../../src/server/host/monitoring/host-pages.js";
import { groupFolder } from "../../../../src/server/process/host-folder.js";
import { HostIdentities } from "../../../../src/server/process/peers/host-identities.js";
import { systemClock } from "../../../../src/util/system-clock.js";
import { RecordingLogger } from "../../../raft/transport/support/doubles.js";
import { failEachFileOperationBesideLog } from "../../../support/failing-files.js";
import { ANY_PORT, startHost } from "../../../support/nodes.js";
import { propertyRuns } from "../../../support/property.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { TextStateMachine } from "../../../support/text-state-machine.js";
import { begin, SELF, start, TEXT } from "../host.js";

/** This node is never dialled, because nothing is sent before an election. */
const OTHER = { id: 2n, address: "127.0.0.1:7002" };
const NEIGHBOUR = 1n;
const INJECTED = new Error("injected failure");

afterEach(() => {
  vi.restoreAllMocks();
});

/** Counts the periodic timers that have not been cancelled. */
function watchTimers(): () => number {
  const running = new Set<object>();
  const { every } = systemClock;
  vi.spyOn(systemClock, "every").mockImplementation((periodMs, run) => {
    const timer = { cancel: every(periodMs, run) };
    running.add(timer);
    return () => {
      running.delete(timer);
      timer.cancel();
    };
  });
  return () => running.size;
}

type Running = Awaited<ReturnType<typeof start>>;

/** Opens a group twice. The first attempt runs into an injected failure. */
async function openTwice({ groups, textOf, open }: Running, id: bigint, first: () => Promise<unknown>) {
  const before = open();
  const outcome = await first().catch((error: unknown) => error);
  if (outcome instanceof Error) {
    expect(open(), String(outcome)).toBe(before);
    expect(groups.find(id)?.state ?? "failed").toBe("failed");
  }
  await groups.open(id, begin());
  expect(groups.find(id)).toMatchObject({ state: "running", error: undefined });
  expect([textOf(id), textOf(NEIGHBOUR), open()]).toEqual([TEXT, TEXT, before + 1]);
  return outcome;
}

/** Injects a failure into each step of opening a group. */
const opening = {
  snapshots: () => vi.spyOn(SnapshotFiles, "open").mockRejectedValueOnce(INJECTED),
  log: () => vi.spyOn(GroupLogs.prototype, "openGroup").mockRejectedValueOnce(INJECTED),
  "first entry": () => vi.spyOn(GroupLog.prototype, "append").mockRejectedValueOnce(INJECTED),
  state: () => vi.spyOn(TextStateMachine.prototype, "restore").mockRejectedValueOnce(INJECTED),
  node: () => vi.spyOn(RaftNode, "start").mockRejectedValueOnce(INJECTED),
};

test("all groups share one disk space budget for snapshots", async () => {
  const opened = vi.spyOn(SnapshotFiles, "open");
  onTestFinished(() => opened.mockRestore());
  const { groups } = await start();
  for (const id of [7n, 8n]) await groups.open(id, begin());
  const spaces = opened.mock.calls.map(([, options]) => options?.space);
  expect(spaces.length).toBeGreaterThan(1);
  expect(new Set(spaces)).toEqual(new Set([expect.any(SnapshotSpace)]));
});

test("a group accepts its initial state in any form, and uses its settings", async () => {
  const settings: Partial<GroupOptions<TextStateMachine>> = {
    tickIntervalMs: 700,
    leaseReads: true,
    stateDir: "words",
    raft: { electionTick: 20 },
    nodeLimits: { maxProposalBytes: 7 },
    compaction: { keepEntries: 9 },
  };
  const folders: string[] = [];
  const started = vi.spyOn(RaftNode, "start");
  const { dataDir, groups, textOf } = await start(temporaryFolder(), {
    ...settings,
    stateMachine: (dir) => {
      folders.push(dir);
      return new TextStateMachine();
    },
  });
  const pieces = ["split", " ", "off"].map((piece) => Buffer.from(piece));
  async function* sent() {
    for (const piece of pieces) yield piece;
  }
  for (const [at, state] of [Buffer.from(TEXT), pieces, pieces.values(), sent()].entries()) {
    const id = BigInt(at + 7);
    await groups.open(id, { members: [SELF], state });
    expect(textOf(id)).toBe(TEXT);
    const { tickIntervalMs, leaseReads, nodeLimits: limits, compaction } = settings;
    const raft = expect.objectContaining({ electionTick: 20 });
    expect(started.mock.lastCall?.[0]).toMatchObject({
      tickIntervalMs,
      leaseReads,
      limits,
      compaction,
      raft,
    });
    expect(folders.at(-1)).toBe(join(groupFolder(dataDir, id), "words"));
  }
});

test("a group that failed to open opens completely on the next attempt", async () => {
  const running = await start();
  const { groups } = running;
  await groups.open(NEIGHBOUR, begin());
  const failed = await failEachFileOperationBesideLog(async (nth, failing) => {
    await openTwice(running, 100n + BigInt(nth), () =>
      failing(() => groups.open(100n + BigInt(nth), begin())),
    );
  });
  expect(failed.length).toBeGreaterThan(3);
  for (const [at, [cause, prevent]] of Object.entries(opening).entries()) {
    prevent();
    const id = 10n + BigInt(at);
    expect(await openTwice(running, id, () => groups.open(id, begin())), cause).toBe(INJECTED);
  }
});

/** Makes the next `close()` complete and then reject. */
function failToClose(parts: { close(): Promise<void> }): void {
  const { close } = parts;
  vi.spyOn(parts, "close").mockImplementationOnce(async function (this: unknown) {
    await Reflect.apply(close, this, []);
    throw INJECTED;
  });
}

test("a group whose removal failed can be reopened or removed again", async () => {
  const running = await start();
  const { dataDir, host, groups, textOf } = running;
  await groups.open(NEIGHBOUR, begin());
  const removeTwice = async (id: bigint, first: () => Promise<unknown>) => {
    await groups.open(id, begin([SELF, OTHER]));
    const outcome = await first().catch((error: unknown) => error);
    await groups.remove(id);
    await groups.remove(id);
    expect(groups.list().map((group) => group.id)).toEqual([NEIGHBOUR]);
    expect(existsSync(groupFolder(dataDir, id))).toBe(false);
    await expect(groups.open(id, begin())).rejects.toMatchObject({ code: "removed" });
    expect([...host.network.transport.members.keys()]).toEqual([]);
    expect(host.network.identities.isMember(OTHER.id)).toBe(false);
    expect(textOf(NEIGHBOUR)).toBe(TEXT);
    return outcome;
  };
  const failed = await failEachFileOperationBesideLog(async (nth, failing) => {
    const id = 100n + BigInt(nth);
    await removeTwice(id, () => failing(() => groups.remove(id)));
  });
  expect(failed).toContain("rm");
  for (const [at, part] of [TextStateMachine.prototype, GroupLog.prototype].entries()) {
    const id = 10n + BigInt(at);
    await removeTwice(id, () => {
      failToClose(part);
      return groups.remove(id);
    });
  }
  // The group was not removed, so it can be reopened.
  await groups.open(7n, begin());
  vi.spyOn(GroupLogs.prototype, "removeGroup").mockRejectedValueOnce(INJECTED);
  await expect(groups.remove(7n)).rejects.toBe(INJECTED);
  expect(groups.find(7n)).toMatchObject({ state: "failed", error: INJECTED });
  await groups.open(7n, begin());
  expect([textOf(7n), running.open()]).toEqual([TEXT, 2]);
});

test("open and remove in the same turn take effect in call order", async () => {
  const { dataDir, groups, open } = await start();
  // A crash before the group's creation leaves this folder, and reading it takes time.
  for (const id of [7n, 8n]) mkdirSync(join(groupFolder(dataDir, id), "snapshots"), { recursive: true });
  const [opened] = await Promise.all([groups.open(7n, begin()), groups.remove(7n)]);
  expect(opened.group.groupId).toBe(7n);
  expect([groups.find(7n), existsSync(groupFolder(dataDir, 7n)), open()]).toEqual([undefined, false, 0]);

  await Promise.all([groups.remove(8n), groups.open(8n, begin())]);
  expect([groups.find(8n)?.state, existsSync(groupFolder(dataDir, 8n)), open()]).toEqual([
    "running",
    true,
    1,
  ]);
});

test("a group first called while it closes is not found and leaves nothing running", async () => {
  const timers = watchTimers();
  const { groups } = await start();
  const { services } = await groups.open(7n, begin());
  const { close } = TextStateMachine.prototype;
  const found: unknown[] = [];
  vi.spyOn(TextStateMachine.prototype, "close").mockImplementationOnce(async function (
    this: TextStateMachine,
  ) {
    found.push(groups.find(7n)?.open);
    // Simulates a call in flight.
    services();
    await Reflect.apply(close, this, []);
  });
  await groups.remove(7n);
  expect(found).toEqual([undefined]);
  await groups.close();
  expect(timers()).toBe(0);
});

test("a failed file operation at startup costs at most one group, and none if it hits leftovers", async () => {
  const dataDir = temporaryFolder();
  const { groups: before } = await start(dataDir);
  for (const id of [NEIGHBOUR, 6n, 7n, 8n]) await before.open(id, begin());
  for (const id of [7n, 8n]) await before.remove(id);
  await before.close();
  const leftovers = [7n, 8n].map((id) => groupFolder(dataDir, id));
  const outcomes: { readonly running: number; readonly left: number }[] = [];
  await failEachFileOperationBesideLog(async (_, failing) => {
    for (const folder of leftovers) mkdirSync(folder, { recursive: true });
    const { groups } = await start(dataDir, {}, failing);
    const running = groups.list().filter(({ state }) => state === "running").length;
    outcomes.push({ running, left: leftovers.filter((folder) => existsSync(folder)).length });
    await groups.close();
  });
  expect(outcomes[0]).toEqual({ running: 2, left: 0 });
  expect(outcomes.filter(({ running, left }) => running < (left > 0 ? 2 : 1))).toEqual([]);
  // One leftover could not be deleted, but the other was.
  expect(outcomes).toContainEqual({ running: 2, left: 1 });
});

test("logs the id and cause of a group that fails to open at startup", async () => {
  const { dataDir, groups: before } = await start();
  await before.open(7n, begin());
  await before.close();
  const logger = new RecordingLogger();
  opening.node();
  await start(dataDir, {}, undefined, { logger });
  const errors = logger.lines.filter(({ level }) => level === "error");
  expect(errors).toMatchObject([{ fields: { group: "7", error: { message: INJECTED.message } } }]);
});

test("a part that fails to close does not keep the others open or the folder locked", async () => {
  const timers = watchTimers();
  const dataDir = temporaryFolder();
  const parts = [TextStateMachine, GroupLog, GroupLogs, ConnectDialer, HostIdentities];
  for (const part of [undefined, ...parts]) {
    const { groups, textOf, open } = await start(dataDir);
    await groups.open(7n, begin());
    await groups.open(8n, begin());
    expect([textOf(7n), textOf(8n)]).toEqual([TEXT, TEXT]);
    // Simulates a client's request.
    groups.find(8n)?.open?.services();
    if (part !== undefined) failToClose(part.prototype);
    await Promise.all([groups.close(), groups.close()]);
    await expect(groups.open(8n, begin())).rejects.toMatchObject({ code: "nodeStopped" });
    expect([timers(), open()], part?.name).toEqual([0, 0]);
  }
});

test("close and remove transfer leadership first, and close drains calls", async () => {
  const { groups } = await start();
  const done: string[] = [];
  const watch = async (id: bigint) => {
    const { started } = await groups.open(id, begin());
    const { node, calls } = started;
    vi.spyOn(node.internals, "handOver").mockImplementation(async () => void done.push(`${id} handed over`));
    vi.spyOn(calls, "drain").mockImplementation(
      async (graceMs) => void done.push(`${id} drained ${graceMs}`),
    );
    const stop = node.stop.bind(node);
    vi.spyOn(node, "stop").mockImplementation(async (options) => {
      done.push(`${id} stopped`);
      await stop(options);
    });
  };
  for (const id of [7n, 8n, 9n]) await watch(id);
  await groups.remove(8n);
  expect(done.splice(0)).toEqual(["8 handed over", "8 stopped"]);
  await groups.close();
  expect(done.slice(0, 4)).toEqual(["7 handed over", "9 handed over", "7 drained 2000", "9 drained 2000"]);
  expect(done.slice(4).sort()).toEqual(["7 stopped", "9 stopped"]);
});

test("close waits for groups that are opening and closes them too", async () => {
  const timers = watchTimers();
  for (const turns of [0, 3, 6]) {
    const { groups, open } = await start();
    let isOver = false;
    const opening = groups
      .open(7n, begin())
      .catch(() => undefined)
      .finally(() => {
        isOver = true;
      });
    for (let turn = 0; turn < turns; turn += 1) await setImmediate();
    await groups.close();
    expect([isOver, timers(), open()], `after ${turns} turns`).toEqual([true, 0, 0]);
    await opening;
  }
});

test("neither an invitation nor a start deletes files that only look obsolete", async () => {
  const { dataDir, groups } = await start();
  const { group } = await groups.open(7n, begin());
  group.node.fail(INJECTED);
  await expect.poll(() => groups.find(7n)?.state).toBe("failed");
  await groups.join(7n, { leader: OTHER.id, term: 9n, index: 9n, bootstrapId: undefined });
  await groups.close();
  // The log knows nothing of this group, so no tombstone says that it was removed.
  mkdirSync(groupFolder(dataDir, 8n));

  const { textOf } = await start(dataDir);
  expect({ text: textOf(7n), isKept: existsSync(groupFolder(dataDir, 8n)) }).toEqual({
    text: TEXT,
    isKept: true,
  });
});

test("a peer can add a group only if it is new here and there is free space", async () => {
  const running = await start();
  const { groups, textOf, open } = running;
  await groups.open(NEIGHBOUR, begin());
  await groups.open(7n, begin());
  await groups.remove(7n);
  await groups.join(7n);
  await groups.join(NEIGHBOUR);
  expect([groups.list().map(({ id }) => id), textOf(NEIGHBOUR), open()]).toEqual([[NEIGHBOUR], TEXT, 1]);

  const space = vi.spyOn(GroupLogs.prototype, "space", "get").mockReturnValue("exhausted");
  await groups.join(8n);
  expect(groups.find(8n)).toBeUndefined();
  space.mockRestore();
  opening.log();
  await groups.join(8n);
  expect(groups.find(8n)).toBeUndefined();
  // The peer's next messages arrive while the program opens the group.
  await Promise.all([groups.join(8n), groups.join(8n), groups.open(8n, begin()), groups.open(8n, begin())]);
  expect([textOf(8n), open()]).toEqual([TEXT, 2]);
  await groups.close();
  await groups.join(9n);
  expect([groups.find(9n), open()]).toEqual([undefined, 0]);
});

test("a fatal host error fails all groups, including an opening one, and blocks new ones", async () => {
  const { host, groups, open } = await start();
  await groups.open(NEIGHBOUR, begin());
  const late = groups.open(7n, begin());
  host.fail(INJECTED);
  await late;
  const failed = { state: "failed", error: INJECTED };
  await expect.poll(() => groups.list()).toMatchObject([failed, failed]);
  await expect(groups.open(8n, begin())).rejects.toBe(INJECTED);
  await expect(groups.remove(7n)).rejects.toBe(INJECTED);
  await groups.close();
  expect(open()).toBe(0);
});

/** Returns every number in the view with its path. */
function numbersIn(view: object, path = ""): readonly (readonly [string, number])[] {
  return Object.entries(view).flatMap(([key, value]: [string, unknown]) => {
    if (typeof value === "number") return [[`${path}${key}`, value] as const];
    return typeof value === "object" && value !== null ? numbersIn(value, `${path}${key}.`) : [];
  });
}

const lives = fc.array(
  fc.record({
    kind: fc.constantFrom("write", "write", "fail", "remove"),
    place: fc.nat({ max: 1 }),
  }),
  { maxLength: 12 },
);

test("a host's counters never decrease when groups fail or are removed", async () => {
  const host = await startHost(ANY_PORT, {
    group: () => ({ stateMachine: () => new TextStateMachine(), tickIntervalMs: 5 }),
  });
  let before = new Map<string, number>();
  const fallen: string[] = [];
  const checkInvariants = (): void => {
    const now = new Map(numbersIn(host.metrics().nodes));
    for (const [name, count] of before) if ((now.get(name) ?? 0) < count) fallen.push(name);
    before = now;
  };
  /** Checks the counters on every turn until the work has ended. */
  const checkDuring = async (work: Promise<unknown>): Promise<void> => {
    let isOver = false;
    const ended = work.finally(() => {
      isOver = true;
    });
    while (!isOver) {
      checkInvariants();
      await setImmediate();
    }
    await ended;
  };
  // The id of a removed group is never reused.
  const ids = [1, 2];
  const property = fc.property(lives, async (given) => {
    for (const { kind, place } of given) {
      const id = ids[place] ?? 0;
      if (kind === "fail") {
        const node = host.group(id)?.node;
        node?.fail(INJECTED);
        await node?.fatal;
      } else if (kind === "remove") {
        await checkDuring(host.removeGroup(id));
        ids[place] = id + ids.length;
      } else {
        await checkDuring(host.createGroup({ id, members: [SELF] }));
        await host.group(id)?.write("a");
      }
      checkInvariants();
      expect(fallen.splice(0)).toEqual([]);
    }
  });
  await fc.assert(property, propertyRuns(3));
  expect(before.get("counters.entriesApplied")).toBeGreaterThan(0);
});

test("a host's metrics are the sum over its groups, including closed ones", async () => {
  const { host } = await start();
  const all = new NodeMetrics();
  expect(hostMetrics(host, [], { peers: () => [] }).nodes).toEqual(all.view());
  const groups = [3, 0, 5].map((times, at) => {
    const own = new NodeMetrics();
    for (const metrics of [own, all]) {
      metrics.counters.entriesApplied += times;
      metrics.counters.stalls += at;
      for (let time = 0; time < times; time += 1) {
        metrics.appendDuration.record(2 ** time);
        metrics.applyDuration.record(3 ** time);
        metrics.proposalDuration.record(4 ** time);
        metrics.readDuration.record(5 ** time);
      }
    }
    return { metrics: own.view() };
  });
  for (const group of groups) host.monitors.groupTotals.add(group);
  expect(hostMetrics(host, [], { peers: () => [] }).nodes).toEqual(all.view());
  for (const group of groups) {
    host.monitors.groupTotals.close(group);
    expect(hostMetrics(host, [], { peers: () => [] }).nodes).toEqual(all.view());
  }
});

test("a host's metrics and status pages count its groups and list unhealthy ones", async () => {
  const { host } = await start();
  const view = {
    isLeader: false,
    leaderId: 2n,
    isAsleep: false,
    error: undefined,
    state: "running",
  } as const;
  const positions = {
    term: 1n,
    commit: 1n,
    applied: 1n,
    voters: [],
    learners: [],
    snapshotReceivers: [],
    addresses: new Map(),
    bootstrapId: undefined,
    mismatchedPeers: [],
  };
  /** The number of groups of each kind. */
  const kinds: readonly (readonly [number, Partial<GroupView>])[] = [
    [1, { state: "opening" }],
    [2, { state: "removed" }],
    [3, { isLeader: true }],
    [4, { isAsleep: true }],
    [5, { leaderId: undefined }],
    [106, { state: "failed", error: INJECTED }],
  ];
  const views = kinds
    .flatMap(([count, kind]) => Array.from({ length: count }, (): Partial<GroupView> => kind))
    .map((kind, at): GroupView => ({ id: BigInt(at), ...view, ...positions, ...kind }));
  const page = hostMetricsPage(host, views, { peers: () => [] }, true);
  expect(page.match(/^raftnode_(groups|server_running|server_out).*$/gm)).toEqual(
    [
      "server_running 1",
      "server_out_of_space 0",
      'groups{state="running"} 12',
      'groups{state="opening"} 1',
      'groups{state="failed"} 106',
      'groups{state="removed"} 2',
      "groups_led 3",
      "groups_without_leader 5",
      "groups_asleep 4",
      "groups_impaired 0",
      "groups_diverged 0",
      'groups_stuck{cause="impaired"} 0',
      'groups_stuck{cause="unconfirmed"} 0',
      'groups_stuck{cause="notApplying"} 0',
    ].map((line) => `raftnode_${line}`),
  );
  const status = hostStatus(host, views, true);
  expect(status).toMatchObject({ id: 1n, clusterId: "hosted", groups: { running: 12, failed: 106 } });
  const unhealthy = "unhealthy" in status && Array.isArray(status.unhealthy) ? status.unhealthy : [];
  expect([unhealthy.length, unhealthy[0], unhealthy[7]]).toMatchObject([
    100,
    { id: 1n, state: "removed" },
    { id: 15n, state: "failed", problem: "injected failure" },
  ]);
});
