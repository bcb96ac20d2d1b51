// Tests the slots for incoming snapshots. Small and large ones have separate limits, each file has one writer, and a transfer
// leaks nothing however it ends.

import { create } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import * as fc from "fast-check";
import { expect, it } from "vitest";
import { type InstallSnapshotRequest, InstallSnapshotRequestSchema } from "../../../../src/gen/service_pb.js";
import { transportLimits } from "../../../../src/raft/transport/limits.js";
import type { OpenGroup } from "../../../../src/raft/transport/peers/open-groups.js";
import { UnknownGroups } from "../../../../src/raft/transport/peers/unknown-groups.js";
import { IncomingSnapshots } from "../../../../src/raft/transport/snapshots/snapshot-receiver.js";
import { ReceivedRpc } from "../../../../src/raft/transport/transport-metrics.js";
import { encodeMessages } from "../../../../src/raft/transport/wire/envelope.js";
import { TransportError } from "../../../../src/rpc/transport-errors.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";
import { MemorySnapshots } from "../../../../src/testing/memory-snapshots.js";
import { RecordingInbox } from "../../../../src/testing/recording-inbox.js";
import { gate } from "../../../support/gate.js";
import { propertyRuns } from "../../../support/property.js";
import { RecordingLogger, snapshotMessage } from "../support/doubles.js";
import { stateOf } from "../support/waiting.js";

const SIZES = { small: 1024 * 1024, large: 1024 * 1024 + 1 };
const BODY = new Uint8Array(SIZES.large);
const SLOTS = 2;
const STALL_MS = 15_000;

const step = fc.oneof(
  {
    weight: 3,
    arbitrary: fc.record({
      does: fc.constant("begin" as const),
      group: fc.constantFrom(1n, 2n),
      name: fc.constantFrom("a", "b", "c"),
      size: fc.constantFrom("small" as const, "large" as const),
    }),
  },
  fc.record({ does: fc.constantFrom("end" as const, "break" as const, "cancel" as const), nth: fc.nat(5) }),
);

interface Sending {
  readonly group: bigint;
  readonly name: string;
  readonly size: keyof typeof SIZES;
  readonly parts: ReadableStreamDefaultController<InstallSnapshotRequest>;
  readonly cancel: () => void;
  readonly outcome: Promise<Code | undefined>;
}

/** Sets up two groups on one node. */
function setUp() {
  const clock = new ManualClock();
  const snapshots = new MemorySnapshots();
  const groups = new Map(
    [1n, 2n].map((id): [bigint, OpenGroup] => [
      id,
      { id, inbox: new RecordingInbox(2n), snapshots, tasks: new Set() },
    ]),
  );
  const incoming = new IncomingSnapshots({
    id: 2n,
    clusterId: "c",
    clock,
    logger: new RecordingLogger(),
    groups: { find: (id) => groups.get(id) },
    unknownGroups: new UnknownGroups(undefined),
    limits: transportLimits({ maxSnapshotReceives: SLOTS, maxSnapshotSends: 1, snapshotStallMs: STALL_MS }),
  });
  const counted = new ReceivedRpc();
  /** @param first What is sent immediately. With "silence", not even the header is sent. */
  const begin = (
    group: bigint,
    name: string,
    size: keyof typeof SIZES,
    first: "header" | "probe" | "silence" = "header",
  ): Sending => {
    const canceller = new AbortController();
    let parts: Sending["parts"] | undefined;
    const stream = new ReadableStream<InstallSnapshotRequest>({
      start: (controller) => {
        parts = controller;
      },
    });
    if (parts === undefined) throw new Error("a stream starts at once");
    const [message = new Uint8Array()] = encodeMessages([
      snapshotMessage(1n, 2n, `${size}-${name}`, SIZES[size]),
    ]);
    const header = { case: "header", value: { message, groupId: group, probe: first === "probe" } } as const;
    if (first !== "silence") parts.enqueue(create(InstallSnapshotRequestSchema, { part: header }));
    const sender = { id: 1n, incarnation: "", address: "", identityHeader: "" };
    const outcome = incoming.receive(stream, sender, canceller.signal, counted).then(
      () => undefined,
      (error: unknown) => ConnectError.from(error).code,
    );
    return { group, name, size, parts, outcome, cancel: () => canceller.abort(new Error("gone")) };
  };
  const left = () => {
    const tasks = [...groups.values()].reduce((sum, group) => sum + group.tasks.size, 0);
    return { tasks, inFlight: counted.view().inFlight };
  };
  return { clock, snapshots, groups, counted, begin, left };
}

/** Sends a part of the body. */
function send({ parts, size }: Sending, from = 0, to: number = SIZES[size]): void {
  const part = { case: "chunk", value: { offset: BigInt(from), data: BODY.subarray(from, to) } } as const;
  parts.enqueue(create(InstallSnapshotRequestSchema, { part }));
}

it("small and large snapshots have separate slots, freed however a transfer ends", async () => {
  const property = fc.property(fc.array(step, { maxLength: 25, size: "max" }), async (steps) => {
    const { clock, snapshots, counted, begin, left } = setUp();
    let present: Sending[] = [];
    let delivered = 0;
    for (const action of steps) {
      if (action.does === "begin") {
        const before = present.find(
          ({ group, name, size }) => group === action.group && name === action.name && size === action.size,
        );
        const next = begin(action.group, action.name, action.size);
        await clock.settle();
        if (before !== undefined) expect(await before.outcome).toBe(Code.Aborted);
        present = present.filter((each) => each !== before);
        if (present.filter(({ size }) => size === action.size).length < SLOTS) present.push(next);
        else expect(await next.outcome).toBe(Code.ResourceExhausted);
      } else {
        const [one] = present.splice(action.nth % Math.max(1, present.length), 1);
        if (one === undefined) continue;
        if (action.does === "end") {
          send(one);
          one.parts.close();
          delivered += 1;
        } else if (action.does === "break") one.parts.error(new ConnectError("cut", Code.Unavailable));
        else one.cancel();
        expect((await one.outcome) === undefined).toBe(action.does === "end");
        // Otherwise the body would not be sent again.
        snapshots.bodies.clear();
      }
      expect(left()).toEqual({ tasks: present.length, inFlight: present.length });
    }
    for (const { cancel } of present) cancel();
    await Promise.all(present.map(({ outcome }) => outcome));
    expect(left()).toEqual({ tasks: 0, inFlight: 0 });
    expect([clock.timerCount, counted.view().messages]).toEqual([0, delivered]);
  });
  await fc.assert(property, propertyRuns(25));
});

it("a slow transfer may take any time, but a stalled one loses its slot", async () => {
  const { clock, snapshots, begin, left } = setUp();
  const slow = begin(1n, "slow", "small");
  const silent = begin(1n, "silent", "small");
  const unnamed = begin(2n, "unnamed", "small", "silence");
  const PIECE_BYTES = SIZES.small / 16;
  for (let at = 0; at < SIZES.small; at += PIECE_BYTES) {
    await clock.advance(0.9 * STALL_MS);
    send(slow, at, at + PIECE_BYTES);
    if (at === 0) send(silent, 0, PIECE_BYTES);
    await clock.settle();
  }
  expect([await silent.outcome, await unnamed.outcome]).toEqual([Code.Aborted, Code.Aborted]);
  expect(left()).toEqual({ tasks: 1, inFlight: 1 });
  slow.parts.close();
  expect(await slow.outcome).toBeUndefined();
  // The bytes received so far need not be resent.
  expect(snapshots.partial.get("small-silent")).toHaveLength(PIECE_BYTES);
  expect([left(), clock.timerCount]).toEqual([{ tasks: 0, inFlight: 0 }, 0]);
});

/** Delays closing each file until the test allows it. */
function holdFiles(snapshots: MemorySnapshots) {
  const files = { open: 0, mostOpen: 0, closing: gate() };
  const receive = snapshots.receive.bind(snapshots);
  snapshots.receive = async (descriptor) => {
    files.open += 1;
    files.mostOpen = Math.max(files.mostOpen, files.open);
    const receiver = await receive(descriptor);
    const held = (end: () => Promise<void>) => async () => {
      await files.closing.opened;
      await end();
      files.open -= 1;
    };
    return Object.assign(receiver, { finish: held(receiver.finish), suspend: held(receiver.suspend) });
  };
  return files;
}

it.each(["is complete", "is interrupted", "is only probed"])(
  "a snapshot that %s keeps its slot until its file is closed",
  async (ending) => {
    const { clock, snapshots, begin, left } = setUp();
    const files = holdFiles(snapshots);
    const sending = begin(1n, "a", "small", ending === "is only probed" ? "probe" : "header");
    if (ending === "is complete") send(sending);
    sending.parts.close();
    await clock.settle();
    expect([await stateOf(sending.outcome), left()]).toEqual(["pending", { tasks: 1, inFlight: 1 }]);
    files.closing.open();
    await sending.outcome;
    expect([files.open, left()]).toEqual([0, { tasks: 0, inFlight: 0 }]);
  },
);

it("a file has one writer, however many attempts wait for it", async () => {
  const { clock, snapshots, begin, left } = setUp();
  const files = holdFiles(snapshots);
  const attempts: Sending[] = [];
  for (const _ of [1, 2, 3]) {
    attempts.push(begin(1n, "a", "small"));
    await clock.settle();
  }
  files.closing.open();
  await clock.settle();
  expect([files.mostOpen, left()]).toEqual([1, { tasks: 1, inFlight: 1 }]);
  for (const { cancel } of attempts) cancel();
});

it("an attempt that waits for a file times out", async () => {
  const { clock, snapshots, begin } = setUp();
  const files = holdFiles(snapshots);
  begin(1n, "a", "small");
  await clock.settle();
  const waiting = begin(1n, "a", "small");
  await clock.advance(STALL_MS);
  expect(await stateOf(waiting.outcome)).toBe("ended");
  files.closing.open();
});

it("an aborted transfer ends for its group once its file is closed", async () => {
  const { clock, snapshots, groups, begin } = setUp();
  const files = holdFiles(snapshots);
  const sending = begin(1n, "a", "small");
  await clock.settle();
  const [task = expect.unreachable("the group has no task for the transfer")] = groups.get(1n)?.tasks ?? [];
  task.abort(new TransportError("stopped", "the group is closing"));
  expect(await stateOf(task.ended)).toBe("pending");
  files.closing.open();
  await task.ended;
  expect(await sending.outcome).toBe(Code.Aborted);
});

it.each([
  { where: "again", offset: 5, bytes: 10, code: Code.InvalidArgument },
  { where: "beyond a gap", offset: 11, bytes: 10, code: Code.InvalidArgument },
  { where: "beyond the end", offset: 10, bytes: SIZES.small - 9, code: Code.ResourceExhausted },
])("a chunk that arrives $where is not written", async ({ offset, bytes, code }) => {
  const { snapshots, begin } = setUp();
  const sending = begin(1n, "a", "small");
  send(sending, 0, 10);
  send(sending, offset, offset + bytes);
  sending.parts.close();
  expect(await sending.outcome).toBe(code);
  expect(snapshots.partial.get("small-a")).toHaveLength(10);
});

it("time spent writing a chunk does not count towards the next one's timeout", async () => {
  const { clock, snapshots, begin } = setUp();
  const written = gate();
  snapshots.beforeWrite = () => written.opened;
  const sending = begin(1n, "a", "small");
  send(sending, 0, 10);
  await clock.advance(0.9 * STALL_MS);
  written.open();
  await clock.advance(0.9 * STALL_MS);
  send(sending, 10);
  sending.parts.close();
  expect(await sending.outcome).toBeUndefined();
});
