// Every outgoing snapshot ends exactly once: its group is notified, any failure is recorded, and nothing stays open.

import { Code, ConnectError, type ServiceImpl } from "@connectrpc/connect";
import { describe, expect, it, onTestFinished } from "vitest";
import type { Message } from "../../../../src/gen/eraftpb_pb.js";
import { PlacementCenterService } from "../../../../src/gen/service_pb.js";
import type { NodeId } from "../../../../src/raft/core/types.js";
import { RECEIPTS_MAGIC } from "../../../../src/raft/shared/receipts-magic.js";
import { type TransportLimits, transportLimits } from "../../../../src/raft/transport/limits.js";
import { FailureLog } from "../../../../src/raft/transport/peers/failure-log.js";
import {
  SnapshotSender,
  type SnapshotTarget,
} from "../../../../src/raft/transport/snapshots/snapshot-sender.js";
import { RpcMetrics } from "../../../../src/rpc/dialing/rpc-metrics.js";
import { Http2Session } from "../../../../src/rpc/sessions/http2-session.js";
import { SharedSession } from "../../../../src/rpc/sessions/shared-session.js";
import { TransportError } from "../../../../src/rpc/transport-errors.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";
import { MemorySnapshots } from "../../../../src/testing/memory-snapshots.js";
import { gate } from "../../../support/gate.js";
import { RecordingLogger, snapshotMessage } from "../support/doubles.js";
import { serve } from "../support/manual-peer.js";
import { expectSoon, stateOf } from "../support/waiting.js";

type Install = ServiceImpl<typeof PlacementCenterService>["installSnapshot"];

const BYTES = 1_000;
/** A disk may return fewer bytes than requested. */
const PIECE_BYTES = 300;
const LARGE_BYTES = 2 * 1024 * 1024;
const RESTARTED = new TransportError("killed", "the peer restarted");

/** A peer that already holds `heldBytes` and accepts the rest. */
const holding =
  (heldBytes: number): Install =>
  async (parts) => {
    let bytes = heldBytes;
    for await (const { part } of parts) if (part.case === "chunk") bytes += part.value.data.length;
    return { receivedBytes: BigInt(bytes) };
  };
const failing =
  (code: Code): Install =>
  () =>
    Promise.reject(new ConnectError("many words ".repeat(1_000), code));

/** Creates a sender whose peers are all served by `install`. */
async function open(install: Install, changes: Partial<TransportLimits> = {}) {
  const address = await serve((router) => router.rpc(PlacementCenterService.method.installSnapshot, install));
  const [clock, logger, limits] = [new ManualClock(), new RecordingLogger(), transportLimits(changes)];
  const sender = new SnapshotSender({ limits, clock, logger });
  const session = new SharedSession(
    clock,
    () => new Http2Session({ authority: `http://${address}`, clock, random: () => 0, limits }),
  );
  onTestFinished(() => {
    session.reset(new TransportError("stopped", "the test has ended"));
    return session.close();
  });
  const failures = new FailureLog({
    peer: 2n,
    address,
    logger: new RecordingLogger(),
    clock,
    logIntervalMs: 1,
  });
  const [metrics, reports, whole] = [new RpcMetrics(clock), [] as string[], [] as Message[]];
  /** Every file has 1,000 bytes. `opening` and `close` control when opening and closing finish. */
  const files = {
    open: 0,
    opened: 0,
    readInto: new Set<Uint8Array | undefined>(),
    opening: Promise.resolve(),
    close: () => Promise.resolve(),
  };
  const snapshots = new MemorySnapshots();
  snapshots.openRead = async (name) => {
    if (name === "gone") throw new Error("there is no such file");
    files.open += 1;
    files.opened += 1;
    await files.opening;
    return {
      sizeBytes: name === "short" ? BYTES + 1 : BYTES,
      read: async (offset, maxBytes, memory) => {
        files.readInto.add(memory);
        const piece = new Uint8Array(Math.min(maxBytes, PIECE_BYTES, BYTES - offset)).fill(7);
        if (name === "keyed" && offset === 0) piece.set(RECEIPTS_MAGIC);
        return piece;
      },
      close: () => files.close().finally(() => (files.open -= 1)),
    };
  };
  const groupOf = (id: bigint) => ({ id, snapshots, reportUnreachable: () => {}, reportRemoved: () => {} });
  const groups = [groupOf(7n), groupOf(8n)] as const;
  const send = (message: Message, target: Partial<SnapshotTarget> = {}): void => {
    const { group = groups[0] } = target;
    const report = (delivered: boolean) =>
      reports.push(`${group.id} to ${message.to}: ${delivered ? "delivered" : "failed"}`);
    const sendWhole = async (each: Message) => void whole.push(each);
    sender.send(
      {
        group,
        to: message.to,
        headers: () => ({}),
        session,
        failures,
        metrics,
        report,
        sendWhole,
        ...target,
      },
      message,
    );
  };
  const reported = (...expected: readonly string[]) => expectSoon(clock, () => reports).toEqual(expected);
  return { clock, logger, sender, failures, metrics, files, groups, whole, send, reports, reported };
}

const snapshotTo = (to: NodeId, sizeBytes = BYTES, name = "s-1") => snapshotMessage(1n, to, name, sizeBytes);

describe("an outgoing snapshot", () => {
  const noDescriptor = snapshotTo(2n);
  noDescriptor.snapshot?.data.fill(0xff);

  it.each([
    { scenario: "is accepted", install: holding(0), sent: { messages: 1, bytes: BYTES } },
    {
      scenario: "is resumed after an interruption",
      install: holding(400),
      sent: { messages: 1, bytes: 600 },
    },
    {
      scenario: "is sent inline",
      install: failing(Code.Unimplemented),
      sent: { messages: 1, bytes: BYTES },
      inlineSends: 1,
    },
    {
      scenario: "has a file with trailing bytes",
      message: snapshotTo(2n, 400),
      sent: { messages: 1, bytes: 400 },
    },
    { scenario: "has no body", message: snapshotTo(2n, 0), sent: { messages: 1, bytes: 0 } },
    {
      scenario: "has no body, and is refused",
      install: failing(Code.NotFound),
      message: snapshotTo(2n, 0),
      failure: "rejected",
    },
    { scenario: "is refused", install: failing(Code.PermissionDenied), failure: "rejected" },
    { scenario: "finds its peer closing", install: failing(Code.Unavailable), failure: "closing" },
    { scenario: "has lost its file", message: snapshotTo(2n, BYTES, "gone"), failure: "reset" },
    { scenario: "describes no file", message: noDescriptor, failure: "reset" },
    { scenario: "exceeds the size limit", message: snapshotTo(2n, BYTES + 1), failure: "reset" },
    {
      scenario: "has receipts that its peer cannot read",
      message: snapshotTo(2n, BYTES, "keyed"),
      failure: "rejected",
    },
    {
      scenario: "would be sent inline, but has receipts",
      install: failing(Code.Unimplemented),
      message: snapshotTo(2n, BYTES, "keyed"),
      failure: "rejected",
    },
    {
      scenario: "would be sent inline, but its file is too short",
      install: failing(Code.Unimplemented),
      message: snapshotTo(2n, BYTES, "short"),
      failure: "rejected",
    },
  ])(
    "is reported once, counted and cleaned up when it $scenario",
    async ({ install = holding(0), message = snapshotTo(2n), failure, ...expected }) => {
      const { clock, sender, failures, metrics, files, whole, send, reported } = await open(install, {
        maxSnapshotBytes: BYTES,
      });
      send(message);
      await reported(`7 to 2: ${failure === undefined ? "delivered" : "failed"}`);
      const counts = failure === undefined ? {} : { [failure]: 1 };
      const { messages, bytes, failures: ofCalls } = metrics.view();
      expect({ messages, bytes }).toEqual(expected.sent ?? { messages: 0, bytes: 0 });
      expect([failures.counts(), ofCalls, whole.length]).toEqual([counts, counts, expected.inlineSends ?? 0]);
      expect([files.open, sender.isSending(2n)]).toEqual([0, false]);
      // The session closes after one idle second.
      await clock.advance(1_000);
      await expectSoon(clock, () => clock.timerCount).toBe(0);
    },
  );

  it("is logged with its resume offset, and delivered even if its file fails to close", async () => {
    const { logger, files, send, reported } = await open(holding(400));
    files.close = () => Promise.reject(new Error("the disk failed"));
    send(snapshotTo(2n));
    await reported("7 to 2: delivered");
    const fields = { peer: "2", group: "7", snapshot: "s-1", sizeBytes: BYTES, resumedAt: 400, tookMs: 0 };
    expect(logger.lines).toEqual([{ level: "info", message: "sent a snapshot", fields }]);
  });

  it("keeps its other fields when sent inline, and fails if that message fails", async () => {
    const { failures, whole, send, reported } = await open(failing(Code.Unimplemented));
    const message = snapshotTo(2n);
    send(message);
    await reported("7 to 2: delivered");
    expect(whole).toEqual([
      { ...message, snapshot: { ...message.snapshot, data: new Uint8Array(BYTES).fill(7) } },
    ]);
    expect(message, "Raft's message is unchanged").toEqual(snapshotTo(2n));
    send(message, { sendWhole: () => Promise.reject(new TransportError("busy", "no capacity")) });
    await reported("7 to 2: delivered", "7 to 2: failed");
    expect(failures.counts()).toEqual({ busy: 1 });
  });

  it("is paced by the rate limit, and stops waiting when cancelled", async () => {
    const { clock, sender, metrics, send, reported } = await open(holding(0), {
      maxSnapshotBytesPerSecond: PIECE_BYTES,
    });
    const sentBytes = () => metrics.view().bytes;
    send(snapshotTo(2n));
    await expectSoon(clock, sentBytes).toBe(PIECE_BYTES);
    await clock.advance(1_000);
    await expectSoon(clock, sentBytes).toBe(2 * PIECE_BYTES);
    const { timerCount } = clock;
    sender.cancel(2n, RESTARTED);
    expect(clock.timerCount).toBe(timerCount - 1);
    await reported("7 to 2: failed");
  });

  it("is read into one buffer, and reported after its file is closed", async () => {
    const { clock, files, send, reports, reported } = await open(holding(0));
    const [asked, closing] = [gate(), gate()];
    files.close = () => {
      asked.open();
      return closing.opened;
    };
    send(snapshotTo(2n));
    await asked.opened;
    await clock.settle();
    expect([reports, [...files.readInto]]).toEqual([[], [expect.any(Uint8Array)]]);
    closing.open();
    await reported("7 to 2: delivered");
  });

  it("can be resent from its report callback", async () => {
    const { send, reported } = await open(holding(0));
    send(snapshotTo(2n, BYTES, "gone"), { report: () => send(snapshotTo(2n)) });
    await reported("7 to 2: delivered");
  });
});

describe("running and queued snapshots", () => {
  /** The first snapshot is opening its file, and the others are queued. */
  async function waiting(sizeBytes = BYTES) {
    const opened = await open(holding(0), { maxSnapshotSends: 1 });
    const { clock, files, groups, send } = opened;
    const opening = gate();
    files.opening = opening.opened;
    for (const group of groups) for (const to of [2n, 3n]) send(snapshotTo(to, sizeBytes), { group });
    await clock.settle();
    return { ...opened, opening };
  }

  it("a limit that is a fraction is accepted", async () => {
    const { send, reported } = await open(holding(0), { maxSnapshotSends: 1.5 });
    send(snapshotTo(2n, BYTES));
    await reported("7 to 2: delivered");
  });

  it("cancelling a peer fails its snapshots and opens no more files for them", async () => {
    const { sender, failures, files, opening, reports, reported } = await waiting();
    sender.cancel(2n, RESTARTED);
    expect(reports, "nothing is reported synchronously, during the caller's step").toEqual([]);
    await reported("8 to 2: failed");
    expect([2n, 3n, 4n].filter((id) => sender.isSending(id))).toEqual([2n, 3n]);
    opening.open();
    await reported("8 to 2: failed", "7 to 2: failed", "7 to 3: delivered", "8 to 3: delivered");
    expect([failures.counts(), files.opened, files.open]).toEqual([{ killed: 2 }, 3, 0]);
  });

  it("closing a group cancels its snapshots without waiting for others", async () => {
    const { sender, failures, groups, opening, reported } = await waiting();
    await sender.closeGroup(groups[1]);
    await reported("8 to 2: failed", "8 to 3: failed");
    opening.open();
    await reported("8 to 2: failed", "8 to 3: failed", "7 to 2: delivered", "7 to 3: delivered");
    expect(failures.counts()).toEqual({ stopped: 2 });
  });

  it.each([
    ["group", BYTES],
    ["process", BYTES],
    ["process", LARGE_BYTES],
  ])("closing the %s waits until a file of %i bytes is opened and closed", async (closed, sizeBytes) => {
    const { sender, files, groups, opening } = await waiting(sizeBytes);
    const closing = gate();
    files.close = () => closing.opened;
    const end = closed === "group" ? sender.closeGroup(groups[0]) : sender.close();
    for (const step of [opening, closing]) {
      expect(await stateOf(end)).toBe("pending");
      step.open();
    }
    await end;
    if (closed === "process") expect([files.opened, files.open]).toEqual([1, 0]);
    await sender.close();
  });
});
