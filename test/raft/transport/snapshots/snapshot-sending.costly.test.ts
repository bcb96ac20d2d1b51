// Tests outgoing snapshots. A stalled one blocks nothing else, and an incomplete one is never reported as delivered.

import { expect, onTestFinished, test } from "vitest";
import { PlacementCenterService } from "../../../../src/gen/service_pb.js";
import type { NodeId } from "../../../../src/raft/core/types.js";
import type { TransportLimits } from "../../../../src/raft/transport/limits.js";
import { listenHttp2 } from "../../../../src/raft/transport/listeners.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";
import type { Clock } from "../../../../src/util/clock.js";
import { onLoopback } from "../../../rpc/support/loopback.js";
import { gate } from "../../../support/gate.js";
import { relayTo } from "../../../support/relay.js";
import { append, heartbeat, snapshotMessage, systemClock } from "../support/doubles.js";
import { startTestHost } from "../support/hosts.js";
import { introduce, startTestNode, type TestNode, type TestNodeOptions } from "../support/pair.js";

const BYTES = 1_000;

function start(options: TestNodeOptions): Promise<TestNode> {
  return startTestNode({ ...options, limits: { closeGraceMs: 50, ...options.limits } });
}

test("a stalled snapshot does not block messages, because it has its own connection", async () => {
  const one = await start({ id: 1n, limits: { pingIntervalMs: 600_000, snapshotStallMs: 600_000 } });
  const two = await start({ id: 2n });
  const wire = await relayTo(two.listener.address.port);
  one.transport.setMembers(new Map([[2n, wire.address]]));
  one.snapshots.bodies.set("s-1", new Uint8Array(BYTES));
  const [arrived, written] = [gate(), gate()];
  two.snapshots.beforeWrite = () => {
    arrived.open();
    return written.opened;
  };
  one.transport.send([snapshotMessage(1n, 2n, "s-1", BYTES)]);
  await arrived.opened;
  // This affects all existing connections.
  wire.loseFarEnds();
  one.transport.send([heartbeat(1n, 2n), append(1n, 2n, 1n)]);
  await two.inbox.until(({ stepped }) => stepped.length === 2);
  expect(one.inbox.snapshotReports).toEqual([]);
  written.open();
});

test.each<Partial<TransportLimits>>([
  { maxMessageBytes: 50_000, maxEnvelopeBytes: 50_000 },
  { snapshotChunkBytes: Number.POSITIVE_INFINITY },
])("a snapshot is sent in chunks that the peer accepts, with limits %o", async (limits) => {
  const one = await start({ id: 1n, limits });
  const two = await start({ id: 2n, limits });
  introduce(one, two);
  one.snapshots.bodies.set("s-1", new Uint8Array(200_000));
  one.transport.send([snapshotMessage(1n, 2n, "s-1", 200_000)]);
  await one.inbox.until(({ snapshotReports }) => snapshotReports.length === 1);
  expect(one.inbox.snapshotReports, one.transport.metrics().peers[0]?.lastError).toMatchObject([
    { delivered: true },
  ]);
});

test.each([
  { link: "fast", bytesPerSecond: 10_000_000, largestKiB: 1024 },
  { link: "slow", bytesPerSecond: 50_000, largestKiB: 256 },
])("a $link link gets chunks of up to $largestKiB KiB", async ({ bytesPerSecond, largestKiB }) => {
  const sizeBytes = 8 * 1024 * 1024;
  const bufferedBytes = 2 * 1024 * 1024;
  let nowMs = 0;
  const one = await start({ id: 1n, sending: { clock: { ...systemClock, nowMs: () => nowMs } } });
  const two = await start({ id: 2n });
  introduce(one, two);
  const sizes: number[] = [];
  one.snapshots.openRead = async () => ({
    sizeBytes,
    read: async (offset, bytes) => {
      sizes.push(bytes);
      if (offset >= bufferedBytes) nowMs += (1_000 * bytes) / bytesPerSecond;
      return new Uint8Array(bytes);
    },
    close: async () => undefined,
  });
  one.transport.send([snapshotMessage(1n, 2n, "s-1", sizeBytes)]);
  await one.inbox.until(({ snapshotReports }) => snapshotReports.length === 1);
  expect(one.inbox.snapshotReports).toEqual([{ id: 2n, delivered: true }]);
  expect(Math.max(...sizes) / 1024).toBe(largestKiB);
});

test("a peer that rejects large chunks gets the rest of its snapshot in small ones", async () => {
  const sizeBytes = 16 * 1024 * 1024;
  // The clock stands still, so the link counts as fast.
  const one = await start({ id: 1n, sending: { clock: { ...systemClock, nowMs: () => 0 } } });
  const two = await start({ id: 2n, limits: { maxMessageBytes: 512 * 1024 } });
  introduce(one, two);
  one.snapshots.bodies.set("s-1", new Uint8Array(sizeBytes));
  for (const attempt of [1, 2]) {
    one.transport.send([snapshotMessage(1n, 2n, "s-1", sizeBytes)]);
    await one.inbox.until(({ snapshotReports }) => snapshotReports.length === attempt);
  }
  expect(one.inbox.snapshotReports.map(({ delivered }) => delivered)).toEqual([false, true]);
});

test("a slow peer receives a snapshot in one attempt, although it exceeds the memory for peers", async () => {
  const MIB = 1024 * 1024;
  const limits = { maxMessageBytes: MIB / 4, maxCallMemoryBytes: 96 * MIB };
  const one = await start({ id: 1n, limits });
  const two = await start({ id: 2n, limits });
  introduce(one, two);
  // The sender stays ahead, so the receiver's queue is never empty.
  two.snapshots.beforeWrite = async () => {
    for (let turns = 0; turns < 30; turns += 1) await new Promise(setImmediate);
  };
  one.snapshots.bodies.set("s-1", new Uint8Array(24 * MIB));
  one.transport.send([snapshotMessage(1n, 2n, "s-1", 24 * MIB)]);
  await one.inbox.until(({ snapshotReports }) => snapshotReports.length === 1);
  expect(one.inbox.snapshotReports).toEqual([{ id: 2n, delivered: true }]);
});

test("the stall timer restarts after the peer responds to the probe", async () => {
  const STALL_MS = 100;
  const clock = new ManualClock();
  const one = await start({ id: 1n, limits: { snapshotStallMs: STALL_MS }, sending: { clock } });
  const two = await start({ id: 2n });
  introduce(one, two);
  const receive = two.snapshots.receive.bind(two.snapshots);
  let checks = 0;
  two.snapshots.receive = async (descriptor) => {
    checks += 1;
    if (checks === 1) await clock.advance(0.8 * STALL_MS);
    return receive(descriptor);
  };
  one.snapshots.openRead = async () => ({
    sizeBytes: BYTES,
    read: async (offset) => {
      await clock.advance(0.8 * STALL_MS);
      return new Uint8Array(BYTES - offset);
    },
    close: async () => undefined,
  });
  one.transport.send([snapshotMessage(1n, 2n, "s-1", BYTES)]);
  while (one.inbox.snapshotReports.length === 0) await clock.settle();
  expect(one.inbox.snapshotReports).toEqual([{ id: 2n, delivered: true }]);
});

test("a snapshot whose file is shorter than announced is not delivered", async () => {
  const [one, two] = [await start({ id: 1n }), await start({ id: 2n })];
  introduce(one, two);
  one.snapshots.bodies.set("s-1", new Uint8Array(BYTES - 1));
  one.transport.send([snapshotMessage(1n, 2n, "s-1", BYTES)]);
  await one.inbox.until(({ snapshotReports }) => snapshotReports.length === 1);
  expect([one.inbox.snapshotReports, two.inbox.stepped]).toEqual([[{ id: 2n, delivered: false }], []]);
  expect(one.transport.metrics().peers[0]?.lastError).toMatch(/file ends at 999/);
});

test.each([
  [BYTES - 1, false],
  [BYTES, true],
  [BYTES + 1, false],
])("a peer that finally reports %i of 1,000 bytes: delivered is %s", async (has, delivered) => {
  const listener = await listenHttp2({
    ...onLoopback(),
    routes: (router) =>
      router.rpc(PlacementCenterService.method.installSnapshot, async (parts) => {
        for await (const _ of parts);
        return { receivedBytes: BigInt(has) };
      }),
  });
  onTestFinished(() => listener.close());
  const one = await start({ id: 1n });
  one.transport.setMembers(new Map([[2n, `127.0.0.1:${listener.address.port}`]]));
  one.snapshots.bodies.set("s-1", new Uint8Array(BYTES));
  one.transport.send([snapshotMessage(1n, 2n, "s-1", BYTES)]);
  await one.inbox.until(({ snapshotReports }) => snapshotReports.length === 1);
  expect(one.inbox.snapshotReports).toEqual([{ id: 2n, delivered }]);
});

test("if a peer leaves while its snapshot is opening, the file is closed unsent", async () => {
  const clock = new ManualClock();
  const one = await start({ id: 1n, sending: { clock } });
  one.transport.setMembers(new Map([[2n, one.address]]));
  const [asked, found] = [gate(), gate()];
  let isOpen = false;
  one.snapshots.openRead = async () => {
    asked.open();
    await found.opened;
    isOpen = true;
    return {
      sizeBytes: BYTES,
      read: async () => new Uint8Array(BYTES),
      close: async () => {
        isOpen = false;
      },
    };
  };
  one.transport.send([snapshotMessage(1n, 2n, "s-1", BYTES)]);
  await asked.opened;
  one.transport.setMembers(new Map());
  found.open();
  while (one.inbox.snapshotReports.length === 0) await clock.settle();
  expect(one.inbox.snapshotReports).toEqual([{ id: 2n, delivered: false }]);
  expect([isOpen, clock.timerCount]).toEqual([false, 0]);
});

const SMALL_AND_LARGE = [BYTES, 1024 * 1024 + 1];

test.each(SMALL_AND_LARGE)("a restarted peer gets its turn like the others: %i bytes", async (bytes) => {
  const one = await startTestHost(1n, { limits: { maxSnapshotSends: 1, closeGraceMs: 50 } });
  const [two, three] = [await startTestHost(2n), await startTestHost(3n)];
  const order: NodeId[] = [];
  const queued = gate();
  const groups = [two, two, three, three].map((to, nth) => {
    const from = one.group(BigInt(nth), new Map([[to.id, to.address]]));
    from.snapshots.bodies.set("s-1", new Uint8Array(bytes));
    const openRead = from.snapshots.openRead.bind(from.snapshots);
    from.snapshots.openRead = (name) => {
      order.push(to.id);
      return openRead(name);
    };
    to.group(BigInt(nth), new Map([[1n, one.address]])).snapshots.beforeWrite = () => queued.opened;
    const send = (): void => from.transport.send([snapshotMessage(1n, to.id, "s-1", bytes)]);
    const reported = (count: number) =>
      from.inbox.until(({ snapshotReports }) => snapshotReports.length === count);
    return { send, reported };
  });
  one.transport.observeIncarnation(2n, "first incarnation");
  for (const { send } of groups) send();
  await expect.poll(() => order, { interval: 1 }).toEqual([2n]);
  one.transport.observeIncarnation(2n, "second incarnation");
  const [first, second, ...others] = groups;
  await Promise.all([first?.reported(1), second?.reported(1)]);
  first?.send();
  queued.open();
  await Promise.all([first?.reported(2), ...others.map(({ reported }) => reported(1))]);
  expect(order).toEqual([2n, 3n, 2n, 3n]);
});

test("small and large snapshots share one rate limit", async () => {
  // The clock is stopped and timers fire at once. Only their requested delays are checked.
  const waits: number[] = [];
  const clock: Clock = {
    ...systemClock,
    nowMs: () => 0,
    after: (delayMs, run) => {
      waits.push(delayMs);
      return systemClock.after(0, run);
    },
  };
  const limits = { maxSnapshotBytesPerSecond: 1024 * 1024, snapshotChunkBytes: 256 * 1024 };
  const [one, two] = [await startTestHost(1n, { limits, sending: { clock } }), await startTestHost(2n)];
  const chunks = [2, 5];
  const sent = chunks.map((count, nth) => {
    const from = one.group(BigInt(nth), new Map([[2n, two.address]]));
    two.group(BigInt(nth));
    from.snapshots.bodies.set("s-1", new Uint8Array(count * limits.snapshotChunkBytes));
    from.transport.send([snapshotMessage(1n, 2n, "s-1", count * limits.snapshotChunkBytes)]);
    return from.inbox.until(({ snapshotReports }) => snapshotReports.length === 1);
  });
  await Promise.all(sent);
  // Each of the seven chunks takes 250 ms, and the last one waits for the six before it.
  expect(waits).toContain(6 * 250);
});

test("chunks are small enough that concurrent transfers never appear stalled", async () => {
  const limits = { snapshotStallMs: 16_000, maxSnapshotBytesPerSecond: 64 * 1024, maxSnapshotSends: 4 };
  const one = await start({ id: 1n, limits, sending: { clock: new ManualClock() } });
  const two = await start({ id: 2n });
  introduce(one, two);
  const body = new Uint8Array(100_000);
  one.snapshots.bodies.set("s-1", body);
  const arrived = new Promise<number>((resolve) => {
    const receive = two.snapshots.receive.bind(two.snapshots);
    two.snapshots.receive = async (descriptor) => {
      const receiver = await receive(descriptor);
      return Object.assign(Object.create(receiver), {
        write: async (_: number, { length }: Uint8Array) => resolve(length),
      });
    };
  });
  one.transport.send([snapshotMessage(1n, 2n, "s-1", body.length)]);
  // Four small and four large transfers each get eight turns within the stall timeout.
  expect((await arrived) * 8 * 8).toBe(16 * 64 * 1024);
});
