// Tests the connections to a peer: probes are regular, and traffic goes to the peer's current address.

import { once } from "node:events";
import { createServer, type ServerHttp2Session, type ServerHttp2Stream } from "node:http2";
import type { AddressInfo } from "node:net";
import { fromBinary } from "@bufbuild/protobuf";
import { expect, onTestFinished, test } from "vitest";
import { MessageSchema } from "../../../../src/gen/eraftpb_pb.js";
import { SendRaftMessageRequestSchema } from "../../../../src/gen/service_pb.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";
import { rawServer } from "../../../support/raw-server.js";
import { append, heartbeat, snapshotMessage } from "../support/doubles.js";
import { startTestHost } from "../support/hosts.js";

test("an idle peer is probed four times per election timeout", async () => {
  const clock = new ManualClock();
  const two = await startTestHost(2n);
  const one = await startTestHost(1n, { sending: { clock, electionTimeoutMs: 1_000 } });
  two.group(7n);
  one.group(7n, new Map([[2n, two.address]]));
  const calls = () => two.transport.metrics().received[0]?.sendRaftMessage.calls ?? 0;
  const until = async (count: number): Promise<void> => {
    const hasReply = () => one.transport.metrics().peers[0]?.sendRaftMessage.inFlight === 0;
    while (calls() < count || !hasReply()) await clock.settle();
  };
  one.transport.liveness.watch(() => undefined);
  await until(1);
  for (let asked = 1; asked <= 4; asked += 1) {
    await clock.advance(250);
    await until(1 + asked);
  }
  expect(calls()).toBe(5);
});

test("a moved peer is reached while a closing group still waits at its old address", async () => {
  const silent = await rawServer();
  const limits = { connectTimeoutMs: 600_000, envelopeDeadlineMs: 600_000, closeGraceMs: 600_000 };
  const one = await startTestHost(1n, { limits });
  const two = await startTestHost(2n);
  onTestFinished(() => silent.close());
  const leaving = one.group(1n, new Map([[2n, `127.0.0.1:${silent.port}`]]));
  const [staying, there] = [one.group(2n), two.group(2n)];
  leaving.transport.send([append(1n, 2n, 1n)]);
  const closing = leaving.transport.close();
  staying.transport.setMembers(new Map([[2n, two.address]]));
  staying.transport.send([append(1n, 2n, 2n)]);
  await there.inbox.until(({ stepped }) => stepped.length === 1);
  expect(there.inbox.stepped).toEqual([append(1n, 2n, 2n)]);
  await closing;
});

test("a closed group gets no reports about its last messages", async () => {
  const one = await startTestHost(1n, { limits: { closeGraceMs: 60_000 } });
  const two = await startTestHost(2n);
  const [from, to] = [one.group(7n, new Map([[2n, two.address]])), two.group(7n)];
  const notifications: string[] = [];
  Object.assign(from.inbox, { reportRemoved: () => notifications.push("it was removed") });
  let resume = (): void => undefined;
  const arrived = new Promise<void>((resolve) => {
    to.snapshots.beforeWrite = () => {
      resolve();
      return new Promise<void>((written) => {
        resume = written;
      });
    };
  });
  from.snapshots.bodies.set("s-1", new Uint8Array(1_000));
  from.transport.send([snapshotMessage(1n, 2n, "s-1", 1_000)]);
  await arrived;
  to.inbox.admitted = () => false;
  Object.assign(to.inbox, { hasRemoved: () => true });
  // Node 3 has no address, and node 2 has removed this node.
  from.transport.send([heartbeat(1n, 3n), heartbeat(1n, 2n)]);
  await from.transport.close();
  resume();
  for (let turns = 0; turns < 10; turns += 1) await new Promise((resolve) => setImmediate(resolve));
  expect(two.transport.metrics().received[0]?.sendRaftMessage.refusals).toEqual({ PermissionDenied: 1 });
  expect([notifications, from.inbox.unreachable, from.inbox.snapshotReports]).toEqual([[], [], []]);
});

test("without streams, a group's appends are sent one at a time, whatever their size", async () => {
  const server = createServer();
  const sessions: ServerHttp2Session[] = [];
  server.on("session", (session) => sessions.push(session.on("error", () => undefined)));
  const arrived: number[] = [];
  let inFlight = 0;
  let mostAtOnce = 0;
  const take = async (stream: ServerHttp2Stream, isCall: boolean) => {
    if (!isCall) {
      stream.respond({ ":status": 404 }, { endStream: true });
      return;
    }
    const { groups } = fromBinary(SendRaftMessageRequestSchema, Buffer.concat(await stream.toArray()));
    const indexes = groups
      .filter(({ groupId }) => groupId === 7n)
      .flatMap(({ message }) => message.map((bytes) => Number(fromBinary(MessageSchema, bytes).index)));
    if (indexes.length > 0) inFlight += 1;
    mostAtOnce = Math.max(mostAtOnce, inFlight);
    arrived.push(...indexes);
    for (let turns = 0; turns < 5; turns += 1) await new Promise((resolve) => setImmediate(resolve));
    if (indexes.length > 0) inFlight -= 1;
    stream.respond({ ":status": 200, "content-type": "application/proto" }, { endStream: true });
  };
  server.on("stream", (stream: ServerHttp2Stream, { "content-type": type }) => {
    stream.on("error", () => undefined);
    // The last requests are still in flight when the test ends.
    take(stream, type === "application/proto").catch(() => stream.destroy());
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const one = await startTestHost(1n);
  onTestFinished(() => {
    for (const session of sessions) session.destroy();
    server.close();
  });
  const members = new Map([[2n, `127.0.0.1:${(server.address() as AddressInfo).port}`]]);
  const [calm, busy] = [one.group(3n, members), one.group(7n, members)];
  calm.transport.send([append(1n, 2n, 0n)]);
  const indexes = Array.from({ length: 12 }, (_, index) => index);
  for (const index of indexes) busy.transport.send([append(1n, 2n, BigInt(index), 200_000 - 15_000 * index)]);
  await expect.poll(() => arrived.length, { interval: 1 }).toBe(indexes.length);
  expect([arrived, mostAtOnce, busy.inbox.unreachable]).toEqual([indexes, 1, []]);
});
