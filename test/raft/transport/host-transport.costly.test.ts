// Many groups share the connections between two hosts without interfering with each other. Uses real HTTP/2.

import { describe, expect, it } from "vitest";
import { MessageType } from "../../../src/gen/eraftpb_pb.js";
import type { GroupId } from "../../../src/raft/core/types.js";
import { RaftNodeError } from "../../../src/raft/runtime/errors.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";
import { gate } from "../../support/gate.js";
import { portOf } from "../../support/ports.js";
import { relayTo } from "../../support/relay.js";
import { append, heartbeat, NONE, snapshotMessage } from "./support/doubles.js";
import { startTestHost, type TestGroup, type TestHost, type TestHostOptions } from "./support/hosts.js";

const addressesOf = (...named: readonly TestHost[]) => new Map(named.map(({ id, address }) => [id, address]));

interface Pair {
  readonly one: TestHost;
  readonly two: TestHost;
  /** Opens a group on both hosts. */
  group(id: GroupId): [TestGroup, TestGroup];
}

/** Long enough for a busy machine. No test waits for these timeouts. */
const LONG_TIMEOUTS = { closeGraceMs: 60_000, envelopeDeadlineMs: 60_000 };

async function pair(options?: TestHostOptions): Promise<Pair> {
  const one = await startTestHost(1n, { limits: LONG_TIMEOUTS });
  const two = await startTestHost(2n, options);
  return { one, two, group: (id) => [one.group(id, addressesOf(two)), two.group(id, addressesOf(one))] };
}

const indexes = ({ inbox }: TestGroup) => inbox.stepped.map(({ index }) => Number(index));
const count = (length: number) => Array.from({ length }, (_, index) => index);

describe("messages of several groups", () => {
  it("arrive in order per group, sharing envelopes and a connection", async () => {
    const { one, two, group } = await pair();
    const pairs = count(20).map((id) => group(BigInt(id)));
    for (const index of count(50)) {
      for (const [from] of pairs)
        from.transport.send([append(1n, 2n, BigInt(index), index % 9 === 0 ? 9_000 : 40)]);
      if (index % 10 === 0) await new Promise((resolve) => setImmediate(resolve));
    }
    for (const [from, to] of pairs) {
      await to.inbox.until(({ stepped }) => stepped.length === 50);
      expect(indexes(to)).toEqual(count(50));
      expect(from.inbox.unreachable).toEqual([]);
    }
    expect(one.transport.metrics().peers).toMatchObject([{ connected: true, failures: NONE }]);
    const [received] = two.transport.metrics().received;
    expect(received?.sendRaftMessage).toMatchObject({ messages: 1_000, refusals: NONE });
    expect(received?.sendRaftMessage.calls).toBeLessThan(200);
    // Every ninth message is large.
    expect(received?.sendRaftMessage.bytes).toBeGreaterThan(20 * 6 * 9_000);
  });

  it("do not wait behind another group's megabytes", async () => {
    const { group } = await pair();
    const [calm, calmThere] = group(1n);
    const [busy, busyThere] = group(2n);
    calm.transport.send([append(1n, 2n, 0n)]);
    await calmThere.inbox.until(({ stepped }) => stepped.length === 1);
    for (const index of count(250)) busy.transport.send([append(1n, 2n, BigInt(index), 100_000 - index)]);
    await busyThere.inbox.until(({ stepped }) => stepped.length > 0);
    const before = busyThere.inbox.stepped.length;
    calm.transport.send([append(1n, 2n, 1n)]);
    await calmThere.inbox.until(({ stepped }) => stepped.length === 2);
    expect(busyThere.inbox.stepped.length - before).toBeLessThan(35);
    await busyThere.inbox.until(({ stepped }) => stepped.length === 250);
    expect(indexes(busyThere)).toEqual(count(250));
    expect(busy.inbox.unreachable).toEqual([]);
  });

  it("are lost only for the group that rejects them", async () => {
    const { two, group } = await pair();
    const [full, fullThere] = group(1n);
    const [calm, calmThere] = group(2n);
    const [own, ownThere] = group(0n);
    fullThere.inbox.refusal = new RaftNodeError("inboxFull", "full");
    ownThere.inbox.refusal = new RaftNodeError("inboxFull", "full");
    // The first message leaves at once. The others wait for its response, and so share one envelope.
    calm.transport.send([append(1n, 2n, 0n)]);
    calm.transport.send([append(1n, 2n, 1n)]);
    full.transport.send([append(1n, 2n, 1n)]);
    own.transport.send([append(1n, 2n, 1n)]);
    calm.transport.send([append(1n, 2n, 2n)]);
    await full.inbox.until(({ unreachable }) => unreachable.length > 0);
    await own.inbox.until(({ unreachable }) => unreachable.length > 0);
    await calmThere.inbox.until(({ stepped }) => stepped.length === 3);
    expect(calm.inbox.unreachable).toEqual([]);
    expect(indexes(calmThere)).toEqual([0, 1, 2]);
    const [received] = two.transport.metrics().received;
    expect(received?.sendRaftMessage).toMatchObject({ messages: 3, refusals: { ResourceExhausted: 2 } });
    fullThere.inbox.refusal = undefined;
    full.transport.send([append(1n, 2n, 7n)]);
    await fullThere.inbox.until(({ stepped }) => stepped.length > 0);
    expect(indexes(fullThere)).toEqual([7]);
  });

  it.each([
    { id: 1n, isAlone: false },
    { id: 0n, isAlone: false },
    { id: 0n, isAlone: true },
  ])("report a removal only to the affected group: $id, $isAlone", async (removed) => {
    const { group } = await pair();
    const [gone, goneThere] = group(removed.id);
    const [stays, staysThere] = group(2n);
    const notifications: string[] = [];
    Object.assign(gone.inbox, { reportRemoved: () => notifications.push("gone") });
    Object.assign(stays.inbox, { reportRemoved: () => notifications.push("stays") });
    goneThere.inbox.admitted = () => false;
    Object.assign(goneThere.inbox, { hasRemoved: () => true });
    // The first message leaves alone, and the others together.
    const all = removed.isAlone ? [gone] : [stays, gone, stays];
    for (const { transport } of all) transport.send([heartbeat(1n, 2n)]);
    await gone.inbox.until(({ unreachable }) => unreachable.length > 0);
    await staysThere.inbox.until(({ stepped }) => stepped.length === all.length - 1);
    expect(notifications).toEqual(["gone"]);
    expect(goneThere.inbox.stepped).toEqual([]);
  });
});

describe("the queue to a peer", () => {
  it("keeps the newest heartbeats of each group", async () => {
    const one = await startTestHost(1n, { limits: { maxQueuedHeartbeats: 2 } });
    const two = await startTestHost(2n);
    const groups = [1n, 2n, 3n].map((id) => [one.group(id, addressesOf(two)), two.group(id)] as const);
    for (const [{ transport }] of groups)
      for (const commit of [1n, 2n, 3n, 4n, 5n]) transport.send([heartbeat(1n, 2n, commit)]);
    expect(one.transport.metrics().peers).toMatchObject([{ queued: 6, lostHeartbeats: 8 }]);
    const received = groups.map(async ([, { inbox }], nth) => {
      await inbox.until(({ stepped }) => stepped.length === (nth === 0 ? 3 : 2));
      return inbox.stepped.map(({ commit }) => commit);
    });
    // The very first heartbeat left immediately.
    expect(await Promise.all(received)).toEqual([
      [1n, 4n, 5n],
      [4n, 5n],
      [4n, 5n],
    ]);
  });

  it("gives each further group less capacity, and notifies a group that gets none", async () => {
    const one = await startTestHost(1n, { limits: { maxQueuedControlMessages: 4 } });
    const two = await startTestHost(2n);
    const groups = [1n, 2n, 3n, 4n].map((id) => [one.group(id, addressesOf(two)), two.group(id)] as const);
    const response = (index: number) =>
      Object.assign(append(1n, 2n, BigInt(index), 0, 0), { msgType: MessageType.MsgAppendResponse });
    // Nothing else leaves until this heartbeat's response arrives.
    groups[0]?.[0].transport.send([heartbeat(1n, 2n)]);
    for (const [{ transport }] of groups) for (const index of count(5)) transport.send([response(index)]);
    expect(one.transport.metrics().peers).toMatchObject([{ queued: 7, droppedMessages: 13 }]);
    const [, , , [last] = []] = groups;
    await last?.inbox.until(({ unreachable }) => unreachable.length > 0);
    /** The first group gets the heartbeat and four messages. Each further one gets half of the remaining capacity. */
    const capacity = [5, 2, 1, 0];
    for (const [nth, [from, to]] of groups.entries()) {
      const length = capacity[nth] ?? 0;
      await to.inbox.until(({ stepped }) => stepped.length === length);
      expect(indexes(to)).toEqual(count(5).slice(5 - length));
      expect(from.inbox.unreachable).toEqual(from === last ? [2n] : []);
    }
  });
});

describe("peers", () => {
  it("a peer without an address is reported once per group", async () => {
    const one = await startTestHost(1n);
    const [all, some] = [one.group(1n), one.group(2n)];
    for (const times of [1, 2]) {
      all.transport.send([8n, 9n, 8n].map((id) => heartbeat(1n, id)));
      some.transport.send([heartbeat(1n, 9n)]);
      some.transport.send([heartbeat(1n, 9n)]);
      await all.inbox.until(({ unreachable }) => unreachable.length >= 2 * times);
      await some.inbox.until(({ unreachable }) => unreachable.length >= times);
    }
    expect([all.inbox.unreachable, some.inbox.unreachable]).toEqual([
      [8n, 9n, 8n, 9n],
      [9n, 9n],
    ]);
  });

  it("metrics sort peers by ID, and show liveness only while it is watched", async () => {
    const [one, two] = [await startTestHost(1n), await startTestHost(2n)];
    const ids = [11n, 9n, 2n, 10n];
    const { transport } = one.group(1n, new Map(ids.map((id) => [id, two.address])));
    transport.send(ids.map((id) => heartbeat(1n, id)));
    const shown = () => one.transport.metrics().peers.map(({ id, isAlive }) => `${id} ${isAlive}`);
    expect(shown()).toEqual(["2 undefined", "9 undefined", "10 undefined", "11 undefined"]);
    const stop = one.transport.liveness.watch(() => {});
    expect(shown()).toEqual(["2 false", "9 false", "10 false", "11 false"]);
    stop();
    expect(shown()[0]).toBe("2 undefined");
  });
});

describe("a group that is not open", () => {
  it("is opened once when a peer adds this member, and receives the retry", async () => {
    const asked: string[] = [];
    let opened: TestGroup | undefined;
    let open = (): void => {};
    const { one, two } = await pair({
      receiving: {
        onUnknownGroup: async (id, from) => {
          asked.push(`${id} for ${from}`);
          await new Promise<void>((resolve) => {
            open = resolve;
          });
          opened = two.group(id, addressesOf(one));
        },
      },
    });
    const { inbox, transport } = one.group(9n, addressesOf(two));
    // A member that the leader believes to hold entries is not recreated without them.
    transport.send([heartbeat(1n, 2n, 5n)]);
    await inbox.until(({ unreachable }) => unreachable.length === 1);
    expect(asked).toEqual([]);
    for (const times of [2, 3]) {
      transport.send([heartbeat(1n, 2n, 0n)]);
      await inbox.until(({ unreachable }) => unreachable.length === times);
    }
    expect(asked).toEqual(["9 for 1"]);
    open();
    while (opened === undefined) await new Promise((resolve) => setImmediate(resolve));
    transport.send([heartbeat(1n, 2n, 0n)]);
    await opened.inbox.until(({ stepped }) => stepped.length === 1);
  });
});

describe("closing a group", () => {
  it("a group can be reopened only after it has fully closed", async () => {
    const one = await startTestHost(1n);
    const first = one.group(7n);
    const isOpen = "group 7 is already open";
    expect(() => one.group(7n)).toThrow(isOpen);
    const closing = first.transport.close();
    // Its in-flight messages would be mistaken for its successor's.
    expect(() => one.group(7n)).toThrow(isOpen);
    await closing;
    expect(one.group(7n).transport).not.toBe(first.transport);
  });

  it("sends its last messages and keeps the connection for other groups", async () => {
    const { one, group } = await pair();
    const [leaving, leavingThere] = group(1n);
    const [staying, stayingThere] = group(2n);
    staying.transport.send([append(1n, 2n, 1n)]);
    leaving.transport.send([append(1n, 2n, 1n)]);
    leaving.transport.send([append(1n, 2n, 2n)]);
    await leaving.transport.close();
    leaving.transport.send([append(1n, 2n, 3n)]);
    staying.transport.send([append(1n, 2n, 2n)]);
    await stayingThere.inbox.until(({ stepped }) => stepped.length === 2);
    await leavingThere.inbox.until(({ stepped }) => stepped.length === 2);
    expect(indexes(leavingThere)).toEqual([1, 2]);
    expect(one.transport.metrics().peers).toMatchObject([{ connected: true, failures: NONE }]);
    expect(one.group(1n).inbox.unreachable).toEqual([]);
  });

  it.each(["group", "process"])(
    "a second close() of the %s also waits for the last messages",
    async (kind) => {
      const { one, group } = await pair();
      const [from, to] = group(1n);
      from.transport.send([append(1n, 2n, 0n)]);
      const { transport } = kind === "group" ? from : one;
      const first = transport.close();
      await transport.close();
      expect(indexes(to)).toEqual([0]);
      await first;
    },
  );

  it("sends its last messages while other groups close or change members", async () => {
    const { one, two, group } = await pair();
    const leaving = [1n, 2n, 3n].map(group);
    const [staying] = group(4n);
    staying.transport.setMembers(new Map());
    for (const [{ transport }] of leaving)
      transport.send(count(30).map((index) => append(1n, 2n, BigInt(index), 10_000)));
    const closing = leaving.map(([{ transport }]) => transport.close());
    staying.transport.setMembers(new Map([[3n, two.address]]));
    await Promise.all(closing);
    for (const [, there] of leaving) expect(indexes(there)).toEqual(count(30));
    expect(one.transport.metrics().peers).toEqual([]);
  });

  it("keeps the connection for a group that was opened meanwhile", async () => {
    const { one, two, group } = await pair();
    const [leaving, leavingThere] = group(1n);
    leaving.transport.send(count(30).map((index) => append(1n, 2n, BigInt(index), 10_000)));
    const closing = leaving.transport.close();
    const [next, nextThere] = group(2n);
    let release = (): void => {};
    nextThere.snapshots.beforeWrite = () =>
      new Promise<void>((resolve) => {
        release = resolve;
      });
    next.snapshots.bodies.set("s-1", new Uint8Array(1_000));
    next.transport.send([snapshotMessage(1n, 2n, "s-1", 1_000), append(1n, 2n, 1n)]);
    await closing;
    next.transport.send([append(1n, 2n, 2n)]);
    await nextThere.inbox.until(({ stepped }) => stepped.length === 2);
    release();
    await next.inbox.until(({ snapshotReports }) => snapshotReports.length === 1);
    expect(next.inbox.snapshotReports).toEqual([{ id: 2n, delivered: true }]);
    expect([indexes(leavingThere), next.inbox.unreachable]).toEqual([count(30), []]);
    expect(one.transport.members).toEqual(addressesOf(two));
  });

  it("removes the addresses that only this group had", async () => {
    const [one, two, three] = [await startTestHost(1n), await startTestHost(2n), await startTestHost(3n)];
    for (const host of [two, three]) host.group(1n);
    const many = one.group(1n, addressesOf(two, three));
    const few = one.group(2n, addressesOf(two));
    many.transport.send([heartbeat(1n, 2n), heartbeat(1n, 3n)]);
    few.transport.send([heartbeat(1n, 3n)]);
    expect(one.transport.metrics().peers.map(({ id }) => id)).toEqual([2n, 3n]);
    await many.transport.close();
    expect(one.transport.metrics().peers.map(({ id }) => id)).toEqual([2n]);
    few.transport.send([heartbeat(1n, 3n)]);
    await few.inbox.until(({ unreachable }) => unreachable.includes(3n));
  });
});

describe("snapshots of several groups", () => {
  it("are transferred concurrently, even with the same ID", async () => {
    const { group } = await pair();
    const pairs = [group(0n), group(7n), group(8n)] as const;
    for (const [nth, [from]] of pairs.entries()) {
      from.snapshots.bodies.set("s-1", new Uint8Array(600_000).fill(nth + 1));
    }
    // The limit is two concurrent transfers, and both start before either ends.
    let waiting = 0;
    const { opened: bothHere, open: resume } = gate();
    for (const [, { snapshots }] of pairs) {
      snapshots.beforeWrite = (offset) => {
        if (offset > 0) return;
        waiting += 1;
        if (waiting === 2) resume();
        return bothHere;
      };
    }
    for (const [from] of pairs) from.transport.send([snapshotMessage(1n, 2n, "s-1", 600_000)]);
    for (const [nth, [from, to]] of pairs.entries()) {
      await from.inbox.until(({ snapshotReports }) => snapshotReports.length > 0);
      expect(from.inbox.snapshotReports).toEqual([{ id: 2n, delivered: true }]);
      expect(to.inbox.stepped).toHaveLength(1);
      expect(new Set(to.snapshots.bodies.get("s-1"))).toEqual(new Set([nth + 1]));
    }
  });

  it.each(["snapshot", "group", "process"])("leave no file open after their %s ends", async (kind) => {
    const { one, group } = await pair();
    const [from, to] = group(1n);
    let read = 0;
    from.snapshots.openRead = async () => {
      read += 1;
      return {
        sizeBytes: 600_000,
        read: async (offset, maxBytes) => new Uint8Array(Math.min(maxBytes, 600_000 - offset)),
        close: async () => {
          for (let turns = 0; turns < 5; turns += 1) await new Promise((resolve) => setImmediate(resolve));
          read -= 1;
        },
      };
    };
    let written = 0;
    const receive = to.snapshots.receive.bind(to.snapshots);
    to.snapshots.receive = async (descriptor) => {
      written += 1;
      const receiver = await receive(descriptor);
      const ended = (end: () => Promise<void>) => async () => {
        written -= 1;
        await end();
      };
      return Object.assign(receiver, { finish: ended(receiver.finish), suspend: ended(receiver.suspend) });
    };
    let resume = (): void => {};
    const arrived = new Promise<void>((resolve) => {
      to.snapshots.beforeWrite = () => {
        resolve();
        return kind === "snapshot" ? undefined : new Promise<void>((release) => (resume = release));
      };
    });
    from.transport.send([snapshotMessage(1n, 2n, "s-1", 600_000)]);
    await arrived;
    if (kind === "snapshot") await from.inbox.until(({ snapshotReports }) => snapshotReports.length === 1);
    else await (kind === "group" ? from : one).transport.close();
    expect(read).toBe(0);
    resume();
    await expect.poll(() => written, { interval: 1 }).toBe(0);
  });

  it("are cancelled on both sides only for the group that closes", async () => {
    const { group } = await pair();
    const [leaving, leavingThere] = group(1n);
    const [staying, stayingThere] = group(2n);
    const { opened: hasArrived, open: arrived } = gate();
    const { opened: closed, open: resume } = gate();
    for (const { snapshots } of [leavingThere, stayingThere]) {
      snapshots.beforeWrite = () => {
        arrived();
        return closed;
      };
    }
    for (const { snapshots, transport } of [staying, leaving]) {
      snapshots.bodies.set("s-1", new Uint8Array(600_000));
      transport.send([snapshotMessage(1n, 2n, "s-1", 600_000)]);
    }
    await hasArrived;
    const closing = leavingThere.transport.close();
    resume();
    await closing;
    await leaving.inbox.until(({ snapshotReports }) => snapshotReports.length > 0);
    await staying.inbox.until(({ snapshotReports }) => snapshotReports.length > 0);
    expect(leaving.inbox.snapshotReports).toEqual([{ id: 2n, delivered: false }]);
    expect(staying.inbox.snapshotReports).toEqual([{ id: 2n, delivered: true }]);
    expect(leavingThere.inbox.stepped).toEqual([]);
  });
});

describe("a peer's liveness", () => {
  async function watched(options: TestHostOptions) {
    const one = await startTestHost(1n, options);
    const two = await startTestHost(2n, options);
    one.group(7n, addressesOf(two));
    two.group(7n, addressesOf(one));
    const notifications: string[] = [];
    let wake = (): void => {};
    one.transport.liveness.watch((id, isAlive) => {
      notifications.push(`${id} ${isAlive ? "alive" : "lost"}`);
      wake();
    });
    two.transport.liveness.watch(() => {});
    const until = async (count: number): Promise<string[]> => {
      while (notifications.length < count) {
        await new Promise<void>((resolve) => {
          wake = resolve;
        });
      }
      return notifications;
    };
    return { one, two, until };
  }

  it("reports a peer as alive, as lost when it stops, and as both when it restarts", async () => {
    const sending = { electionTimeoutMs: 2_000 };
    const { one, two, until } = await watched({ sending });
    one.transport.liveness.watch(() => {});
    expect(await until(1)).toEqual(["2 alive"]);
    expect(one.transport.metrics().peers).toMatchObject([{ id: 2n, connected: true, isAlive: true }]);
    // This restart is so quick that no heartbeat is missed.
    one.transport.observeIncarnation(2n, "quick");
    expect((await until(3)).splice(1)).toEqual(["2 lost", "2 alive"]);
    await two.close();
    expect(await until(2)).toEqual(["2 alive", "2 lost"]);
    expect(one.transport.metrics().peers).toMatchObject([{ id: 2n, isAlive: false }]);
    const port = portOf(two.address);
    const again = await startTestHost(2n, { port, incarnation: "another", sending });
    again.group(7n, addressesOf(one));
    again.transport.liveness.watch(() => {});
    expect(await until(3)).toEqual(["2 alive", "2 lost", "2 alive"]);
    expect(one.transport.metrics().peers[0]?.sendRaftMessage.messages).toBe(0);
  });

  it("never probes this host itself, and stops probing after close()", async () => {
    const clock = new ManualClock();
    const two = await startTestHost(2n);
    const one = await startTestHost(1n, { sending: { clock } });
    one.group(7n, addressesOf(one, two));
    one.transport.liveness.watch(() => {});
    await clock.settle();
    expect(one.transport.metrics().peers.map(({ id }) => id)).toEqual([2n]);
    await one.close();
    expect(clock.timerCount).toBe(0);
  });

  it("dials no peer if the host closes right after watch()", async () => {
    const clock = new ManualClock();
    const two = await startTestHost(2n);
    const one = await startTestHost(1n, { sending: { clock } });
    one.group(7n, addressesOf(one, two));
    one.transport.liveness.watch(() => {});
    await one.close();
    await clock.settle();
    expect([one.transport.metrics().peers, clock.timerCount]).toEqual([[], 0]);
  });

  it("a brief disconnection does not count as a loss", async () => {
    const one = await startTestHost(1n, { sending: { electionTimeoutMs: 2_000 } });
    const two = await startTestHost(2n, { sending: { electionTimeoutMs: 2_000 } });
    const wire = await relayTo(two.address);
    one.group(7n, new Map([[2n, wire.address]]));
    two.group(7n, addressesOf(one));
    const notifications: boolean[] = [];
    const alive = new Promise<void>((resolve) => {
      one.transport.liveness.watch((_, isAlive) => {
        notifications.push(isAlive);
        resolve();
      });
    });
    two.transport.liveness.watch(() => {});
    await alive;
    const dials = wire.accepted();
    wire.cut();
    while (wire.accepted() === dials) await new Promise((resolve) => setTimeout(resolve, 5));
    expect(notifications).toEqual([true]);
  });
});
