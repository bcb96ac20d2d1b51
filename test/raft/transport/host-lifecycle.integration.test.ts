// Tests a host and its groups from opening to closing: validation, which addresses are trusted, and what closing waits for.

import { describe, expect, it, onTestFinished } from "vitest";
import { createConnectTransport } from "../../../src/raft/connect-transport.js";
import type { NodeId } from "../../../src/raft/core/types.js";
import {
  createHostTransport,
  type HostTransportOptions,
} from "../../../src/raft/transport/host-transport.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";
import { MemorySnapshots } from "../../../src/testing/memory-snapshots.js";
import { RecordingInbox } from "../../../src/testing/recording-inbox.js";
import { gate } from "../../support/gate.js";
import { relayTo } from "../../support/relay.js";
import { append, heartbeat, RecordingLogger, snapshotMessage } from "./support/doubles.js";
import { startTestHost } from "./support/hosts.js";
import { startManualPeer } from "./support/manual-peer.js";
import { LONG_TIMEOUTS } from "./support/pair.js";
import { expectSoon, stateOf } from "./support/waiting.js";

const GRACE_MS = 700;
const NODE = { id: 1n, clusterId: "test-cluster", incarnation: "i", advertisedAddress: "one:1" };

/** Creates the sending side of node 1, with a manual clock. */
function open(options: Partial<HostTransportOptions> = {}) {
  const [clock, logger] = [new ManualClock(), new RecordingLogger()];
  const limits = { ...LONG_TIMEOUTS, closeGraceMs: GRACE_MS, ...options.limits };
  const host = createHostTransport({ ...NODE, clock, logger, ...options, limits });
  onTestFinished(async () => {
    void host.close();
    // One grace period is for the queues, and one for the connections.
    await clock.advance(2 * GRACE_MS);
  });
  const group = (id: bigint, addressOfTwo?: string) => {
    const [inbox, snapshots] = [new RecordingInbox(1n), new MemorySnapshots()];
    const transport = host.group(id, inbox, snapshots);
    if (addressOfTwo !== undefined) transport.setMembers(new Map([[2n, addressOfTwo]]));
    return { inbox, snapshots, transport };
  };
  return { clock, logger, host, group, two: () => host.metrics().peers[0] };
}

/** Starts node 2 with group 7 behind a proxy. */
async function behindProxy() {
  const two = await startTestHost(2n, { receiving: { learnAddress: undefined } });
  const proxy = await relayTo(two.address);
  return { proxy, there: two.group(7n), address: proxy.address, dials: proxy.accepted };
}

describe("addresses", () => {
  it("the advertised address must be host:port", () => {
    expect(() => open({ advertisedAddress: "one" })).toThrow(
      new RangeError('the advertised address "one" is not host:port'),
    );
    expect(() => open(Object({ advertisedAddress: undefined }))).toThrow("advertisedAddress is required");
  });

  it("a group's transport validates addresses and reports maxCommandBytes", () => {
    const { clock, logger, group } = open({ limits: { maxMessageBytes: 300_000 } });
    const { inbox, snapshots, transport } = group(7n);
    const alone = createConnectTransport({
      ...NODE,
      clock,
      logger,
      inbox,
      snapshots,
      limits: { maxMessageBytes: 300_000 },
    });
    for (const each of [transport, alone]) {
      expect([each.addressProblem?.("two:1"), each.addressProblem?.("two")]).toEqual([
        undefined,
        expect.stringContaining("write host:port"),
      ]);
      expect(each.maxCommandBytes).toBe(300_000 - 1_024);
    }
  });

  it("setMembers() copies its map, and a closed group has no members", async () => {
    const { host, group } = open();
    const { transport } = group(7n);
    const members = new Map<NodeId, string>([[2n, "two:1"]]);
    transport.setMembers(members);
    members.delete(2n);
    transport.setMembers(members.set(3n, "three:1"));
    host.learnAddress(4n, "four:1");
    expect(host.members).toEqual(new Map([[3n, "three:1"]]));
    await transport.close();
    transport.setMembers(members);
    expect(host.members).toEqual(new Map());
  });

  it("each invalid address is logged once per interval", () => {
    const { clock, logger, group } = open({ limits: { logIntervalMs: 300 } });
    const { transport } = group(7n);
    transport.setMembers(
      new Map([
        [2n, "two"],
        [3n, "three"],
      ]),
    );
    const lines = [0, 299, 1].map((passesMs) => {
      clock.jump(passesMs);
      transport.send([heartbeat(1n, 2n), heartbeat(1n, 3n)]);
      return logger.count("warn", "could not reach a peer");
    });
    expect(lines).toEqual([2, 2, 4]);
  });

  it("this node's own address does not evict a learned one", async () => {
    const { address } = await startManualPeer();
    const { host, group, two } = open({ limits: { maxLearnedAddresses: 1 } });
    for (const id of [2n, 1n]) host.learnAddress(id, address);
    group(7n).transport.send([heartbeat(1n, 2n)]);
    host.learnAddress(2n, address);
    expect(two()).toMatchObject({ id: 2n, inFlight: 1, connected: false });
  });
});

describe("undeliverable messages", () => {
  it.each([
    { label: "a message", message: heartbeat(1n, 9n), unreachable: [9n], snapshotReports: [] },
    {
      label: "a snapshot",
      message: snapshotMessage(1n, 9n, "", 0),
      unreachable: [],
      snapshotReports: [{ id: 9n, delivered: false }],
    },
  ])("a failure is reported asynchronously for $label", async ({ message, unreachable, snapshotReports }) => {
    const { clock, group } = open();
    const { inbox, transport } = group(7n);
    transport.send([message]);
    expect(inbox).toMatchObject({ unreachable: [], snapshotReports: [] });
    await clock.settle();
    expect(inbox).toMatchObject({ unreachable, snapshotReports });
  });

  it("failures are reported to open groups, even if others close meanwhile", async () => {
    const { clock, group } = open();
    const groups = [group(7n), group(8n)] as const;
    for (const { transport } of groups) transport.send([heartbeat(1n, 9n)]);
    void groups[0].transport.close();
    await clock.settle();
    expect(groups.map(({ inbox }) => inbox.unreachable)).toEqual([[], [9n]]);
  });

  it("a message to this node is logged as an error and does not block others", async () => {
    const { address } = await startManualPeer();
    const { host, logger, group } = open();
    const { transport } = group(7n);
    transport.setMembers(new Map([1n, 2n].map((id) => [id, address])));
    transport.send([heartbeat(1n, 1n), heartbeat(1n, 2n)]);
    expect(host.metrics().peers.map(({ id }) => id)).toEqual([2n]);
    expect(logger.lines).toMatchObject([{ level: "error", fields: { type: "MsgHeartbeat" } }]);
  });
});

describe("a peer", () => {
  /** Returns a watched peer that is alive, with nothing in flight. */
  async function watched(options?: Partial<HostTransportOptions>) {
    const peer = await behindProxy();
    const opened = open(options);
    const { clock, host, group, two } = opened;
    const notifications: ("alive" | "lost")[] = [];
    group(7n, peer.address);
    host.liveness.watch((_, isAlive) => notifications.push(isAlive ? "alive" : "lost"));
    await clock.settle();
    host.observeIncarnation(2n, "first incarnation");
    await expectSoon(clock, two).toMatchObject({ isAlive: true, sendRaftMessage: { inFlight: 0 } });
    await clock.advance(0);
    return { ...opened, ...peer, notifications };
  }

  it.each([
    [undefined, 1_000],
    [200, 200],
  ])(
    "is lost one tick after a silent election timeout: %s means %i ms",
    async (electionTimeoutMs, timeoutMs) => {
      const { clock, host, notifications } = await watched({ electionTimeoutMs });
      await clock.advance(timeoutMs);
      expect(notifications).toEqual(["alive"]);
      await clock.advance(timeoutMs / 4);
      expect({ notifications, isAlive: host.liveness.isAlive(2n) }).toEqual({
        notifications: ["alive", "lost"],
        isAlive: false,
      });
    },
  );

  it("stays alive while its requests carry the same incarnation", async () => {
    const { clock, host, two, notifications } = await watched();
    for (let ticks = 0; ticks < 6; ticks += 1) {
      host.observeIncarnation(2n, "first incarnation");
      await clock.advance(250);
      await expectSoon(clock, two).toMatchObject({ sendRaftMessage: { inFlight: 0 } });
    }
    expect(notifications).toEqual(["alive"]);
  });

  it("is seen to restart even if unrelated groups change their members", async () => {
    const { clock, host, group, notifications } = await watched();
    group(8n).transport.setMembers(new Map());
    host.observeIncarnation(2n, "second incarnation");
    await clock.advance(0);
    expect(notifications).toEqual(["alive", "lost", "alive"]);
  });

  it("still counts towards lostHeartbeats after it leaves", async () => {
    const { address } = await startManualPeer();
    const { host, group } = open({ limits: { maxQueuedHeartbeats: 1 } });
    const { transport } = group(7n);
    for (const ids of [
      [2n, 3n],
      [4n, 5n],
    ]) {
      transport.setMembers(new Map(ids.map((id) => [id, address])));
      for (const id of ids) transport.send([heartbeat(1n, id), heartbeat(1n, id)]);
    }
    expect(host.metrics().lostHeartbeats).toBe(4);
  });

  it("is lost immediately when its connection closes and it refuses a new one", async () => {
    const { clock, proxy, two } = await watched();
    await clock.advance(250);
    await expectSoon(clock, two).toMatchObject({ sendRaftMessage: { inFlight: 0 } });
    proxy.reject();
    for (const { near } of proxy.connections) near.destroy();
    await expectSoon(clock, two).toMatchObject({ isAlive: false, connected: false });
  });

  it("does not count as restarted for its first or an unchanged incarnation", async () => {
    const { address, dials } = await behindProxy();
    const { clock, host, group, two } = open();
    // The incarnation of an unknown node is not recorded.
    host.observeIncarnation(2n, "as a non-member");
    group(7n, address).transport.send([heartbeat(1n, 2n)]);
    await expectSoon(clock, two).toMatchObject({ sendRaftMessage: { messages: 1 } });
    for (const _ of [1, 2]) host.observeIncarnation(2n, "first incarnation");
    expect([two()?.connected, dials()]).toEqual([true, 1]);
  });

  it.each([
    [0, 50],
    [0.8, 90],
  ])("is redialled after a random backoff: %d means %i ms", async (chance, waitMs) => {
    const { proxy, address, dials } = await behindProxy();
    proxy.reject();
    const { clock, group } = open({ random: () => chance, limits: { backoffMinMs: 100 } });
    const { inbox, transport } = group(7n, address);
    const dialled: number[] = [];
    for (const passesMs of [0, waitMs - 1, 2]) {
      clock.jump(passesMs);
      transport.send([heartbeat(1n, 2n)]);
      await expectSoon(clock, () => inbox.unreachable).toHaveLength(dialled.length + 1);
      dialled.push(dials());
    }
    expect(dialled).toEqual([1, 1, 2]);
  });

  it("is disconnected when it leaves the membership", async () => {
    const { proxy, there, address } = await behindProxy();
    const { clock, group } = open();
    const { inbox, snapshots, transport } = group(7n, address);
    snapshots.bodies.set("s-1", new Uint8Array(10));
    transport.send([heartbeat(1n, 2n), snapshotMessage(1n, 2n, "s-1", 10)]);
    await expectSoon(clock, () => [there.inbox.stepped.length, inbox.snapshotReports.length]).toEqual([2, 1]);
    expect(proxy.connections.size).toBe(2);
    transport.setMembers(new Map());
    await expectSoon(clock, () => ({ sockets: proxy.connections.size, timers: clock.timerCount })).toEqual({
      sockets: 0,
      timers: 0,
    });
  });
});

describe.each(["group", "process"] as const)("closing a %s", (label) => {
  it("aborts its file tasks and waits for all of them", async () => {
    const { host, group } = open();
    const { transport } = group(7n);
    const aborted: string[] = [];
    const gates = [gate(), gate()];
    for (const { opened } of gates)
      host.groups.find(7n)?.tasks.add({ abort: ({ failure }) => aborted.push(failure), ended: opened });
    const closing = (label === "group" ? transport : host).close();
    for (const { open } of gates) {
      expect([await stateOf(closing), aborted]).toEqual(["pending", ["stopped", "stopped"]]);
      // A later close() of the group waits too.
      expect(await stateOf(transport.close())).toBe("pending");
      open();
    }
    await closing;
  });

  it("waits for a peer up to the grace period, and accepts no new messages", async () => {
    const peer = await startManualPeer();
    const { clock, host, group, two } = open();
    const { transport } = group(7n, peer.address);
    transport.send([append(1n, 2n, 1n)]);
    await expectSoon(clock, () => peer.arrived).toEqual(["1"]);
    void (label === "group" ? transport : host).close();
    transport.send([append(1n, 2n, 2n)]);
    await clock.advance(GRACE_MS - 1);
    expect(two()).toMatchObject({ inFlight: 1, queued: 0 });
    await clock.advance(1);
    expect(two()).toBeUndefined();
  });
});

describe("a peer shared by a closing group and a newer one", () => {
  async function named() {
    const { address } = await startManualPeer();
    const opened = open();
    const { transport } = opened.group(7n, address);
    transport.send([append(1n, 2n, 1n)]);
    void transport.close();
    await opened.clock.advance(100);
    return { ...opened, other: opened.group(8n, address).transport };
  }

  it("gets the newer group's full grace period when that closes too", async () => {
    const { clock, two, other } = await named();
    void other.close();
    await clock.advance(GRACE_MS - 1);
    expect(two()).toMatchObject({ inFlight: 1 });
    await clock.advance(1);
    expect(two()).toBeUndefined();
  });

  it("is disconnected when it later leaves the newer group", async () => {
    const { clock, two, other } = await named();
    await clock.advance(GRACE_MS);
    expect(two()).toMatchObject({ inFlight: 1 });
    other.setMembers(new Map());
    expect(two()).toBeUndefined();
  });
});

describe("a closing host", () => {
  it("waits for connections that it had already released", async () => {
    const peer = await startManualPeer();
    const { clock, host, group } = open();
    const { transport } = group(7n, peer.address);
    transport.send([append(1n, 2n, 1n)]);
    await expectSoon(clock, () => peer.arrived).toEqual(["1"]);
    transport.setMembers(new Map());
    const closing = host.close();
    expect(await stateOf(closing)).toBe("pending");
    peer.respond("1");
    await closing;
  });

  it("keeps its last messages in flight, even if the peer restarts or moves", async () => {
    const [peer, elsewhere] = [await startManualPeer(), await startManualPeer()];
    const { clock, host, group, two } = open();
    host.learnAddress(2n, peer.address);
    host.observeIncarnation(2n, "first incarnation");
    group(7n).transport.send([append(1n, 2n, 1n)]);
    await expectSoon(clock, () => peer.arrived).toEqual(["1"]);
    void host.close();
    host.observeIncarnation(2n, "second incarnation");
    host.learnAddress(2n, elsewhere.address);
    expect(two()).toMatchObject({ address: peer.address, connected: true, inFlight: 1 });
  });
});
