// Tests snapshot bodies over real HTTP/2: complete, resumed, replaced, rejected and cancelled. The MsgSnapshot reaches the node
// only after its body is complete, and the sender's runtime gets exactly one report per job.

import { describe, expect, it, onTestFinished } from "vitest";
import { PlacementCenterService } from "../../../../src/gen/service_pb.js";
import { listenHttp2 } from "../../../../src/raft/transport/listeners.js";
import { decodeMessage } from "../../../../src/raft/transport/wire/envelope.js";
import { onLoopback } from "../../../rpc/support/loopback.js";
import { gate } from "../../../support/gate.js";
import { inSimulatedTime } from "../../../support/simulated-time.js";
import { heartbeat, snapshotMessage } from "../support/doubles.js";
import { introduce, startTestNode } from "../support/pair.js";
import { body, MiB, pair } from "./snapshot-pair.js";

describe("a snapshot", () => {
  it("arrives intact before its message is delivered", async () => {
    const [one, two] = await pair();
    const sent = body(5 * MiB + 123);
    one.snapshots.bodies.set("s-1", sent);
    let steppedBeforeTheEnd = false;
    two.snapshots.beforeWrite = () => {
      steppedBeforeTheEnd ||= two.inbox.stepped.length > 0;
    };
    one.transport.send([snapshotMessage(1n, 2n, "s-1", sent.length)]);
    await one.inbox.until((inbox) => inbox.snapshotReports.length > 0);
    expect(one.inbox.snapshotReports).toEqual([{ id: 2n, delivered: true }]);
    expect(Buffer.compare(two.snapshots.bodies.get("s-1") ?? new Uint8Array(0), sent)).toBe(0);
    expect(steppedBeforeTheEnd).toBe(false);
    expect(two.inbox.stepped).toHaveLength(1);
  });

  it("resumes where the previous attempt failed", async () => {
    const [one, two] = await pair();
    const sent = body(3 * MiB);
    one.snapshots.bodies.set("s-1", sent);
    two.snapshots.beforeWrite = (offset) => {
      if (offset >= MiB) throw new Error("the disk failed");
    };
    one.transport.send([snapshotMessage(1n, 2n, "s-1", sent.length)]);
    await one.inbox.until((inbox) => inbox.snapshotReports.length === 1);
    expect(one.inbox.snapshotReports).toEqual([{ id: 2n, delivered: false }]);
    expect(two.inbox.stepped).toEqual([]);
    two.snapshots.beforeWrite = () => {};
    two.snapshots.writes.length = 0;
    one.transport.send([snapshotMessage(1n, 2n, "s-1", sent.length)]);
    await one.inbox.until((inbox) => inbox.snapshotReports.length === 2);
    expect(two.snapshots.writes[0]?.offset).toBe(MiB);
    expect(Buffer.compare(two.snapshots.bodies.get("s-1") ?? new Uint8Array(0), sent)).toBe(0);
    expect(two.inbox.stepped).toHaveLength(1);
  });

  it("restarts from the beginning if the receiver reports too many bytes", async () => {
    const [one, two] = await pair();
    const sent = body(MiB);
    one.snapshots.bodies.set("s-1", sent);
    two.snapshots.partial.set("s-1", body(MiB + 5));
    const receive = two.snapshots.receive.bind(two.snapshots);
    let asked = 0;
    two.snapshots.receive = (descriptor) => {
      asked += 1;
      if (asked > 1) two.snapshots.partial.delete("s-1");
      return receive(descriptor);
    };
    one.transport.send([snapshotMessage(1n, 2n, "s-1", sent.length)]);
    await one.inbox.until((inbox) => inbox.snapshotReports.length > 0);
    expect(one.inbox.snapshotReports).toEqual([{ id: 2n, delivered: true }]);
    expect(Buffer.compare(two.snapshots.bodies.get("s-1") ?? new Uint8Array(0), sent)).toBe(0);
  });

  it("times out when it stalls, and the received bytes are kept", async () => {
    const [one, two] = await pair({ snapshotStallMs: 400 });
    one.snapshots.bodies.set("s-1", body(4 * MiB));
    const { opened: held, open: release } = gate();
    two.snapshots.beforeWrite = (offset) => (offset > MiB ? held : undefined);
    await inSimulatedTime(async () => {
      one.transport.send([snapshotMessage(1n, 2n, "s-1", 4 * MiB)]);
      await one.inbox.until((inbox) => inbox.snapshotReports.length > 0);
    });
    expect(one.inbox.snapshotReports).toEqual([{ id: 2n, delivered: false }]);
    expect(one.transport.metrics().peers[0]?.lastError).toMatch(/no data was transferred for 400 ms/);
    release();
    while (two.snapshots.partial.get("s-1") === undefined)
      await new Promise((resolve) => setTimeout(resolve, 1));
    expect(two.inbox.stepped).toEqual([]);
  });

  it("is reported at once if its peer leaves while it is queued", async () => {
    const [one, two] = await pair({ maxSnapshotSends: 1 });
    one.snapshots.bodies.set("s-1", body(MiB));
    one.transport.setMembers(
      new Map([
        [2n, two.address],
        [3n, two.address],
      ]),
    );
    const { opened: held, open: release } = gate();
    two.snapshots.beforeWrite = () => held;
    one.transport.send([snapshotMessage(1n, 2n, "s-1", MiB), snapshotMessage(1n, 3n, "s-1", MiB)]);
    expect(one.transport.metrics().peers).toMatchObject(
      [2n, 3n].map((id) => ({ id, sendingSnapshot: true })),
    );
    one.transport.setMembers(new Map([[2n, two.address]]));
    await one.inbox.until((inbox) => inbox.snapshotReports.length === 1);
    expect(one.inbox.snapshotReports).toEqual([{ id: 3n, delivered: false }]);
    release();
    await one.inbox.until((inbox) => inbox.snapshotReports.length === 2);
    expect(one.inbox.snapshotReports[1]).toEqual({ id: 2n, delivered: true });
  });

  it("is cancelled when its peer leaves during the transfer", async () => {
    const [one, two] = await pair();
    one.snapshots.bodies.set("s-1", body(4 * MiB));
    const { opened: held, open: release } = gate();
    let isHeld = false;
    two.snapshots.beforeWrite = () => {
      isHeld = true;
      return held;
    };
    one.transport.send([snapshotMessage(1n, 2n, "s-1", 4 * MiB)]);
    while (!isHeld) await new Promise((resolve) => setTimeout(resolve, 1));
    one.transport.setMembers(new Map());
    await one.inbox.until((inbox) => inbox.snapshotReports.length === 1);
    expect(one.inbox.snapshotReports).toEqual([{ id: 2n, delivered: false }]);
    release();
    while (two.snapshots.partial.get("s-1") === undefined)
      await new Promise((resolve) => setTimeout(resolve, 1));
    expect(two.inbox.stepped).toEqual([]);
    expect(one.inbox.snapshotReports, "it is reported once").toHaveLength(1);
  });
});

it("small snapshots do not wait behind large ones to other peers", async () => {
  const [one, two] = await pair({ maxSnapshotSends: 1 });
  const three = await startTestNode({ id: 3n });
  introduce(one, two, three);
  one.snapshots.bodies.set("large", body(MiB + 1));
  one.snapshots.bodies.set("small", body(MiB));
  const { opened: held, open: release } = gate();
  two.snapshots.beforeWrite = () => held;
  one.transport.send([snapshotMessage(1n, 2n, "large", MiB + 1), snapshotMessage(1n, 3n, "small", MiB)]);
  await one.inbox.until((inbox) => inbox.snapshotReports.length === 1);
  expect(one.inbox.snapshotReports).toEqual([{ id: 3n, delivered: true }]);
  release();
  await one.inbox.until((inbox) => inbox.snapshotReports.length === 2);
});

describe("a snapshot transfer", () => {
  it("pauses while the receiver's writes are blocked, then continues", async () => {
    const [one, two] = await pair({ streamWindowBytes: 100_000 });
    const { opened: held, open: release } = gate();
    two.snapshots.beforeWrite = () => held;
    one.snapshots.bodies.set("s-1", body(8 * MiB));
    one.transport.send([snapshotMessage(1n, 2n, "s-1", 8 * MiB)]);
    const sent = () => one.transport.metrics().peers[0]?.installSnapshot.bytes ?? 0;
    await expect.poll(sent, { interval: 1 }).toBeGreaterThan(0);
    let beats = 0;
    for (let before = 0; before < sent();) {
      before = sent();
      for (let more = 0; more < 20; more += 1) {
        beats += 1;
        one.transport.send([heartbeat(1n, 2n)]);
        await two.inbox.until(({ stepped }) => stepped.length === beats);
      }
    }
    expect(sent()).toBeLessThan(4 * MiB);
    release();
    await one.inbox.until(({ snapshotReports }) => snapshotReports.length > 0);
    expect(one.inbox.snapshotReports).toEqual([{ id: 2n, delivered: true }]);
  });

  it("delivers no message if the body's checksum does not match", async () => {
    const [one, two] = await pair();
    one.snapshots.bodies.set("s-1", body(100));
    const receive = two.snapshots.receive.bind(two.snapshots);
    const finish = () => Promise.reject(new Error("another checksum"));
    two.snapshots.receive = async (descriptor) => Object.assign(await receive(descriptor), { finish });
    one.transport.send([snapshotMessage(1n, 2n, "s-1", 100)]);
    await one.inbox.until(({ snapshotReports }) => snapshotReports.length > 0);
    expect([one.inbox.snapshotReports, two.inbox.stepped]).toEqual([[{ id: 2n, delivered: false }], []]);
  });

  it("is inlined for a peer without InstallSnapshot, if the body fits", async () => {
    const taken: Uint8Array[] = [];
    const listener = await listenHttp2({
      ...onLoopback(),
      routes: (router) =>
        router.rpc(PlacementCenterService.method.sendRaftMessage, ({ message }) => {
          taken.push(...message);
          return {};
        }),
    });
    onTestFinished(() => listener.close());
    const limits = { maxMessageBytes: 200_000, maxEnvelopeBytes: 100_000 };
    const one = await startTestNode({ id: 1n, limits });
    one.transport.setMembers(new Map([[2n, `127.0.0.1:${listener.address.port}`]]));
    // This leaves space for the IDs of many members.
    const sent = body(limits.maxMessageBytes - 16 * 1024);
    for (const [nth, sizeBytes] of [sent.length, sent.length + 1].entries()) {
      one.snapshots.openRead = async () => ({
        sizeBytes,
        // Like a disk, this returns fewer bytes than requested.
        read: async (offset) => sent.subarray(offset, offset + 10_000),
        close: async () => undefined,
      });
      one.transport.send([snapshotMessage(1n, 2n, `s-${nth}`, sizeBytes)]);
      await one.inbox.until(({ snapshotReports }) => snapshotReports.length > nth);
    }
    expect(one.inbox.snapshotReports).toMatchObject([{ delivered: true }, { delivered: false }]);
    expect(one.transport.metrics().peers).toMatchObject([
      { failures: { tooLarge: 1 }, lastError: expect.stringContaining("cannot catch up by itself") },
    ]);
    expect(taken).toHaveLength(1);
    const { snapshot } = decodeMessage(taken[0] ?? new Uint8Array(), { self: 2n, sender: 1n });
    expect(Buffer.compare(snapshot?.data ?? new Uint8Array(), sent)).toBe(0);
  });
});
