// Tests peers that restart on the same or another port, membership changes, and nodes known only by their advertised address.

import { describe, expect, it } from "vitest";
import { relayTo } from "../../support/relay.js";
import { append, heartbeat, snapshotMessage } from "./support/doubles.js";
import { introduce, startTestNode, type TestNode, type TestNodeOptions } from "./support/pair.js";

function start(options: TestNodeOptions): Promise<TestNode> {
  const limits = { backoffMinMs: 5, backoffMaxMs: 20, closeGraceMs: 50, ...options.limits };
  return startTestNode({ ...options, limits });
}

/** Sends heartbeats until one arrives, as a leader does. */
async function sendUntilDelivered(from: TestNode, to: TestNode): Promise<void> {
  const before = to.inbox.stepped.length;
  while (to.inbox.stepped.length === before) {
    from.transport.send([heartbeat(from.id, to.id)]);
    await new Promise((resolve) => setTimeout(resolve, 5));
  }
}

describe("a peer that restarts", () => {
  it("has calls to its old incarnation ended as soon as the new one is seen", async () => {
    // The old connection is frozen rather than closed, as after a power failure.
    const quiet = { pingIntervalMs: 60_000, envelopeDeadlineMs: 60_000 };
    const one = await start({ id: 1n, limits: quiet });
    const two = await start({ id: 2n });
    const wire = await relayTo(two.listener.address.port);
    one.transport.setMembers(new Map([[2n, wire.address]]));
    two.transport.setMembers(new Map([[1n, one.address]]));
    await sendUntilDelivered(one, two);
    await sendUntilDelivered(two, one);
    while (one.transport.metrics().peers[0]?.inFlight !== 0)
      await new Promise((resolve) => setTimeout(resolve, 1));
    wire.freeze();
    one.transport.send([append(1n, 2n, 1n)]);
    expect(one.transport.metrics().peers[0]?.inFlight).toBe(1);
    const successor = await start({ id: 2n, incarnation: "second incarnation" });
    successor.transport.setMembers(new Map([[1n, one.address]]));
    await sendUntilDelivered(successor, one);
    await one.inbox.until((inbox) => inbox.unreachable.includes(2n));
    expect(one.transport.metrics().peers[0]?.failures).toEqual({ killed: 1 });
    wire.resume();
    await sendUntilDelivered(one, two);
  });

  it("gets the next snapshot at once, and the old transfer is cancelled", async () => {
    const quiet = { pingIntervalMs: 60_000, snapshotStallMs: 60_000 };
    const one = await start({ id: 1n, limits: quiet });
    const two = await start({ id: 2n });
    const wire = await relayTo(two.listener.address.port);
    one.transport.setMembers(new Map([[2n, wire.address]]));
    one.transport.observeIncarnation(2n, "first incarnation");
    for (const name of ["s-1", "s-2"]) one.snapshots.bodies.set(name, new Uint8Array(600_000));
    let hasStarted = false;
    let release = (): void => {};
    two.snapshots.beforeWrite = () => {
      hasStarted = true;
      return new Promise<void>((resolve) => {
        release = resolve;
      });
    };
    one.transport.send([snapshotMessage(1n, 2n, "s-1", 600_000)]);
    await expect.poll(() => hasStarted, { interval: 1 }).toBe(true);
    two.snapshots.beforeWrite = () => {};
    wire.loseFarEnds();
    one.transport.observeIncarnation(2n, "second incarnation");
    await one.inbox.until(({ snapshotReports }) => snapshotReports.length === 1);
    one.transport.send([snapshotMessage(1n, 2n, "s-2", 600_000)]);
    await one.inbox.until(({ snapshotReports }) => snapshotReports.length === 2);
    expect(one.inbox.snapshotReports).toMatchObject([{ delivered: false }, { delivered: true }]);
    release();
  });

  it("is detected at every change of incarnation", async () => {
    const one = await start({ id: 1n });
    const two = await start({ id: 2n });
    introduce(one, two);
    await sendUntilDelivered(one, two);
    const restarts = ["a", "a", "b", "b", "b", "c", "a", "a"].map((incarnation) => {
      one.transport.observeIncarnation(2n, incarnation);
      return one.logger.count("info", "a peer restarted");
    });
    expect(restarts).toEqual([0, 0, 1, 1, 1, 2, 3, 3]);
    // The known incarnation is dropped with the membership.
    one.transport.setMembers(new Map());
    introduce(one, two);
    one.transport.observeIncarnation(2n, "d");
    expect(one.logger.count("info", "a peer restarted")).toBe(3);
  });

  it("is redialled as soon as it sends a request, despite the backoff", async () => {
    const one = await start({ id: 1n, limits: { backoffMinMs: 600_000, backoffMaxMs: 600_000 } });
    const two = await start({ id: 2n });
    const proxy = await relayTo(two.address);
    proxy.reject();
    one.transport.setMembers(new Map([[2n, proxy.address]]));
    one.transport.send([heartbeat(1n, 2n)]);
    await one.inbox.until(({ unreachable }) => unreachable.length === 1);
    proxy.resume();
    two.transport.setMembers(new Map([[1n, one.address]]));
    await sendUntilDelivered(two, one);
    one.transport.send([heartbeat(1n, 2n)]);
    await two.inbox.until(({ stepped }) => stepped.length === 1);
  });
});

describe("peer addresses", () => {
  it("an unchanged or extended membership keeps its connections", async () => {
    const one = await start({ id: 1n });
    const two = await start({ id: 2n });
    introduce(one, two);
    await sendUntilDelivered(one, two);
    introduce(one, two);
    const members = [1n, 2n, 3n].map((id) => [id, id === 1n ? one.address : two.address] as const);
    one.transport.setMembers(new Map(members));
    expect(one.transport.metrics().peers.map(({ connected }) => connected)).toEqual([true]);
  });

  it("a non-member that moves is reached at its new address", async () => {
    const one = await start({ id: 1n });
    for (const at of [await start({ id: 2n }), await start({ id: 2n })]) {
      at.transport.setMembers(new Map([[1n, one.address]]));
      await sendUntilDelivered(at, one);
      await sendUntilDelivered(one, at);
    }
  });

  it("a non-member's incarnation is evicted with its address", async () => {
    const one = await start({ id: 1n, limits: { maxLearnedAddresses: 1 } });
    const two = await start({ id: 2n });
    one.transport.learnAddress(2n, two.address);
    one.transport.observeIncarnation(2n, "forgotten");
    for (const id of [3n, 2n]) one.transport.learnAddress(id, two.address);
    one.transport.send([heartbeat(1n, 2n)]);
    one.transport.observeIncarnation(2n, "another");
    expect(one.logger.count("info", "a peer restarted")).toBe(0);
  });

  it("the number of learned addresses is bounded", async () => {
    const one = await start({ id: 1n, limits: { maxLearnedAddresses: 3 } });
    const outsider = await start({ id: 10n });
    for (let id = 10n; id < 20n; id += 1n) {
      one.transport.learnAddress(id, outsider.address);
      one.transport.send([heartbeat(1n, id)]);
    }
    expect(one.transport.metrics().peers.map((peer) => peer.id)).toEqual([17n, 18n, 19n]);
    one.transport.learnAddress(30n, "no address");
    one.transport.send([heartbeat(1n, 30n)]);
    expect(one.transport.metrics().peers).toHaveLength(3);
  });
});
