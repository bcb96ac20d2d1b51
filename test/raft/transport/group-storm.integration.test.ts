// Groups open and close at random while others send. Each receives exactly its own messages, and no state is left on either host
// once all have closed.

import * as fc from "fast-check";
import { afterEach, expect, it } from "vitest";
import type { GroupId } from "../../../src/raft/core/types.js";
import { RaftNodeError } from "../../../src/raft/runtime/errors.js";
import type { Clock } from "../../../src/util/clock.js";
import { propertyRuns } from "../../support/property.js";
import { relayTo } from "../../support/relay.js";
import { append, heartbeat, snapshotMessage, systemClock } from "./support/doubles.js";
import { startTestHost, type TestGroup, type TestHost } from "./support/hosts.js";

const hosts: TestHost[] = [];
afterEach(async () => {
  await Promise.all(hosts.splice(0).map((host) => host.close()));
});

const SNAPSHOT_BYTES = 1_000;
const openSockets = () => process.getActiveResourcesInfo().filter((kind) => kind === "TCPSocketWrap").length;
const pause = () => new Promise<void>((resolve) => setTimeout(resolve, 2));
const turn = () => new Promise<void>((resolve) => setImmediate(resolve));

/** Returns a clock that tracks its pending timers. */
function countingClock(): { readonly clock: Clock; readonly timers: ReadonlySet<object> } {
  const timers = new Set<object>();
  const clock: Clock = {
    ...systemClock,
    after: (delayMs, run) => {
      const timer = {};
      timers.add(timer);
      const cancel = systemClock.after(delayMs, () => {
        timers.delete(timer);
        run();
      });
      return () => {
        timers.delete(timer);
        cancel();
      };
    },
    every: (periodMs, run) => {
      const timer = {};
      timers.add(timer);
      const cancel = systemClock.every(periodMs, run);
      return () => {
        timers.delete(timer);
        cancel();
      };
    },
  };
  return { clock, timers };
}

/** One lifetime of a group, on both hosts. */
interface Opened {
  readonly from: TestGroup;
  readonly to: TestGroup;
  readonly sent: number[];
  snapshots: number;
}

const step = fc.record({
  id: fc.bigInt(1n, 3n),
  does: fc.constantFrom("send", "send", "snapshot", "close", "close", "pause"),
  bytes: fc.constantFrom(10, 10, 3_000, 100_000),
  count: fc.integer({ min: 1, max: 10 }),
});

it("each group receives its own messages while others close, and leaks nothing", async () => {
  const socketsBefore = openSockets();
  let index = 0;
  const property = fc.property(fc.array(step, { minLength: 20, maxLength: 40 }), async (steps) => {
    const { clock, timers } = countingClock();
    const one = await startTestHost(1n, { sending: { clock } });
    const two = await startTestHost(2n, { limits: { maxSnapshotReceives: 100 } });
    hosts.push(one, two);
    const addresses = new Map([[2n, two.address]]);
    const open = new Map<GroupId, Opened>();
    const closing = new Map<GroupId, Promise<void>>();
    const end = async ({ from, to, sent }: Opened): Promise<void> => {
      await from.transport.close();
      await to.inbox.until(({ stepped }) => stepped.filter(({ index: at }) => at > 0n).length >= sent.length);
      await to.transport.close();
      const received = to.inbox.stepped.map(({ index: at }) => Number(at));
      expect(received.filter((at) => at > 0)).toEqual(sent);
      expect(from.inbox.unreachable).toEqual([]);
    };
    for (const { id, does, bytes, count } of steps) {
      if (does === "pause") await turn();
      if (closing.has(id)) continue;
      const group = open.get(id) ?? {
        from: one.group(id, addresses),
        to: two.group(id),
        sent: [],
        snapshots: 0,
      };
      open.set(id, group);
      // Snapshots are slower than messages, so that other groups open and close meanwhile.
      group.to.snapshots.beforeWrite = async () => {
        for (let turns = 0; turns < 10; turns += 1) await turn();
      };
      if (does === "send") {
        const indexes = Array.from({ length: count }, () => ++index);
        group.sent.push(...indexes);
        group.from.transport.send(indexes.map((at) => append(1n, 2n, BigInt(at), bytes)));
        group.from.transport.send([heartbeat(1n, 2n)]);
      } else if (does === "snapshot" && group.from.inbox.snapshotReports.length === group.snapshots) {
        group.snapshots += 1;
        const name = `s-${group.snapshots}`;
        group.from.snapshots.bodies.set(name, new Uint8Array(SNAPSHOT_BYTES));
        group.from.transport.send([snapshotMessage(1n, 2n, name, SNAPSHOT_BYTES)]);
      } else if (does === "close") {
        open.delete(id);
        closing.set(
          id,
          end(group).then(() => void closing.delete(id)),
        );
      }
    }
    for (const { from, snapshots } of open.values()) {
      await from.inbox.until(({ snapshotReports }) => snapshotReports.length === snapshots);
      expect(from.inbox.snapshotReports.every(({ delivered }) => delivered)).toBe(true);
    }
    await Promise.all([...closing.values(), ...[...open.values()].map(end)]);
    for (const { transport } of [one, two]) {
      expect([transport.metrics().peers, transport.members.size]).toEqual([[], 0]);
      for (const id of [1n, 2n, 3n]) expect(transport.groups.find(id)).toBeUndefined();
    }
    const [received] = two.transport.metrics().received;
    expect([received?.sendRaftMessage.inFlight, received?.installSnapshot.inFlight]).toEqual([0, 0]);
    await Promise.all(hosts.splice(0).map((host) => host.close()));
    expect(timers.size).toBe(0);
  });
  // Shrinking is off, because the leftovers of a failure would fail later runs too.
  await fc.assert(property, { ...propertyRuns(6), endOnFailure: true });
  await expect.poll(openSockets).toBeLessThanOrEqual(socketsBefore);
});

const fault = fc.oneof(
  {
    weight: 6,
    arbitrary: fc.record({
      does: fc.constant("send" as const),
      id: fc.bigInt(1n, 3n),
      bytes: fc.constantFrom(10, 3_000, 100_000),
      count: fc.integer({ min: 1, max: 10 }),
    }),
  },
  fc.record({ does: fc.constantFrom("refuse" as const, "accept" as const), id: fc.bigInt(1n, 3n) }),
  fc.record({ does: fc.constant("cut" as const) }),
  { weight: 3, arbitrary: fc.record({ does: fc.constant("pause" as const) }) },
);

it("messages are never duplicated or reordered, and losses are reported", async () => {
  const property = fc.property(fc.array(fault, { minLength: 20, maxLength: 40 }), async (steps) => {
    const limits = { backoffMinMs: 1, backoffMaxMs: 2 };
    const [one, two] = [await startTestHost(1n, { limits }), await startTestHost(2n)];
    const wire = await relayTo(two.address);
    hosts.push(one, two);
    const addresses = new Map([[2n, wire.address]]);
    const groups = new Map(
      [1n, 2n, 3n].map((id) => [
        id,
        { from: one.group(id, addresses), to: two.group(id), sent: [] as number[] },
      ]),
    );
    let index = 0;
    const send = (id: GroupId, count: number, bytes: number): void => {
      const indexes = Array.from({ length: count }, () => ++index);
      groups.get(id)?.sent.push(...indexes);
      groups.get(id)?.from.transport.send(indexes.map((at) => append(1n, 2n, BigInt(at), bytes)));
    };
    for (const action of steps) {
      if (action.does === "send") send(action.id, action.count, action.bytes);
      else if (action.does === "cut") wire.cut();
      else if (action.does === "pause") for (let turns = 0; turns < 5; turns += 1) await turn();
      else {
        const inbox = groups.get(action.id)?.to.inbox;
        if (inbox !== undefined)
          inbox.refusal = action.does === "refuse" ? new RaftNodeError("inboxFull", "full") : undefined;
      }
    }
    const peer = () => one.transport.metrics().peers[0];
    const isQuiet = () => (peer()?.queued ?? 0) + (peer()?.inFlight ?? 0) === 0;
    while (!isQuiet()) await turn();
    for (const [id, { from, to, sent }] of groups) {
      to.inbox.refusal = undefined;
      const received = to.inbox.stepped.map(({ index: at }) => Number(at));
      expect(received).toEqual(sent.filter((at) => received.includes(at)));
      if (received.length < sent.length)
        await from.inbox.until(({ unreachable }) => unreachable.includes(2n));
      // Delivery resumes normally.
      while (to.inbox.stepped.length === received.length) {
        send(id, 1, 10);
        await pause();
      }
    }
    while (!isQuiet()) await turn();
    expect(peer()).toMatchObject({ queuedBytes: 0, sendRaftMessage: { inFlight: 0 } });
    await Promise.all(hosts.splice(0).map((host) => host.close()));
    await wire.close();
  });
  await fc.assert(property, { ...propertyRuns(4), endOnFailure: true });
});
