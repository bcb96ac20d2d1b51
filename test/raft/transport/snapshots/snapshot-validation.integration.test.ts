// How the receiver treats invalid and abandoned snapshot streams.

import { Code } from "@connectrpc/connect";
import { describe, expect, it } from "vitest";
import type { InstallSnapshotRequest } from "../../../../src/gen/service_pb.js";
import { RaftNodeError } from "../../../../src/raft/runtime/errors.js";
import { gate } from "../../../support/gate.js";
import { heartbeat, snapshotMessage } from "../support/doubles.js";
import { body, chunk, clientOf, codeOf, HEADERS, header, pair, stream } from "./snapshot-pair.js";

describe("InstallSnapshot validation", () => {
  const message = snapshotMessage(1n, 2n, "s-1", 100);
  const refusals: { title: string; parts: InstallSnapshotRequest[]; code: Code }[] = [
    { title: "an empty stream", parts: [], code: Code.InvalidArgument },
    { title: "a stream that begins with a chunk", parts: [chunk(0, body(10))], code: Code.InvalidArgument },
    {
      title: "a header with another message",
      parts: [header(heartbeat(1n, 2n))],
      code: Code.InvalidArgument,
    },
    {
      title: "a snapshot for another node",
      parts: [header(snapshotMessage(1n, 3n, "s-1", 100))],
      code: Code.InvalidArgument,
    },
    {
      title: "a snapshot from another sender",
      parts: [header(snapshotMessage(3n, 2n, "s-1", 100)), chunk(0, body(100))],
      code: Code.InvalidArgument,
    },
    {
      title: "a name that is a path",
      parts: [header(snapshotMessage(1n, 2n, "../s-1", 100))],
      code: Code.InvalidArgument,
    },
    {
      title: "a size beyond the limit",
      parts: [header(snapshotMessage(1n, 2n, "s-1", 1e9))],
      code: Code.ResourceExhausted,
    },
    { title: "a second header", parts: [header(message), header(message)], code: Code.InvalidArgument },
    {
      title: "a gap between chunks",
      parts: [header(message), chunk(0, body(10)), chunk(20, body(10))],
      code: Code.InvalidArgument,
    },
    {
      title: "more bytes than announced",
      parts: [header(message), chunk(0, body(101))],
      code: Code.ResourceExhausted,
    },
    {
      title: "a stream that ends early",
      parts: [header(message), chunk(0, body(99))],
      code: Code.InvalidArgument,
    },
  ];

  it.each(refusals)("rejects $title", async ({ parts, code }) => {
    const [, two] = await pair({ maxSnapshotBytes: 1e8 });
    expect(await codeOf(clientOf(two).installSnapshot(stream(...parts), { headers: HEADERS }))).toBe(code);
    expect(two.inbox.stepped).toEqual([]);
    expect(two.snapshots.finished).toEqual([]);
  });

  it("rejects the message when the inbox is full, and a retry needs no body", async () => {
    const [one, two] = await pair();
    one.snapshots.bodies.set("s-1", body(100));
    two.inbox.refusal = new RaftNodeError("inboxFull", "full");
    one.transport.send([message]);
    await one.inbox.until((inbox) => inbox.snapshotReports.length === 1);
    two.inbox.refusal = undefined;
    two.snapshots.writes.length = 0;
    one.transport.send([message]);
    await one.inbox.until((inbox) => inbox.snapshotReports.length === 2);
    expect(one.inbox.snapshotReports).toMatchObject([{ delivered: false }, { delivered: true }]);
    expect(two.snapshots.writes).toEqual([]);
  });
});

describe("an abandoned stream", () => {
  it("a waiting attempt is rejected if its group closes meanwhile", async () => {
    const [, two] = await pair();
    const client = clientOf(two);
    const message = snapshotMessage(1n, 2n, "s-1", 100);
    const { opened: held, open: release } = gate();
    let attempts = 0;
    two.inbox.admitted = () => {
      attempts += 1;
      return true;
    };
    two.snapshots.beforeWrite = () => held;
    const whole = () => stream(header(message), chunk(0, body(100)));
    const first = codeOf(client.installSnapshot(whole(), { headers: HEADERS }));
    while (attempts < 1) await new Promise((resolve) => setTimeout(resolve, 1));
    const second = codeOf(client.installSnapshot(whole(), { headers: HEADERS }));
    while (attempts < 2) await new Promise((resolve) => setTimeout(resolve, 1));
    two.inbox.isClosed = true;
    release();
    await first;
    expect(await second).toBe(Code.Unavailable);
    expect(two.snapshots.writes).toHaveLength(1);
  });

  it("is superseded by the next attempt with the same snapshot", async () => {
    const [, two] = await pair();
    const client = clientOf(two);
    const message = snapshotMessage(1n, 2n, "s-1", 100);
    const never = new Promise<InstallSnapshotRequest>(() => {});
    async function* abandoned(): AsyncGenerator<InstallSnapshotRequest> {
      yield header(message);
      yield chunk(0, body(40));
      yield await never;
    }
    const first = codeOf(client.installSnapshot(abandoned(), { headers: HEADERS }));
    while (two.snapshots.writes.length === 0) await new Promise((resolve) => setTimeout(resolve, 1));
    const probe = await client.installSnapshot(stream(header(message, true)), { headers: HEADERS });
    expect(probe.receivedBytes).toBe(40n);
    expect(await first).toBe(Code.Aborted);
    const rest = stream(header(message), chunk(40, body(100).subarray(40)));
    expect((await client.installSnapshot(rest, { headers: HEADERS })).receivedBytes).toBe(100n);
    expect(two.inbox.stepped).toHaveLength(1);
  });
});
