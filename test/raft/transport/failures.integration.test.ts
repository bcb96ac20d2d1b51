// Produces every failure in the table of transport-errors.ts on real sockets. Checks its classification, that the runtime is
// notified, that queues stay bounded, and that delivery resumes.

import dns from "node:dns";
import { createServer, type ServerHttp2Stream } from "node:http2";
import type { AddressInfo } from "node:net";
import { fromBinary } from "@bufbuild/protobuf";
import { describe, expect, it, onTestFinished, vi } from "vitest";
import { type Message, MessageType } from "../../../src/gen/eraftpb_pb.js";
import { SendRaftMessageRequestSchema } from "../../../src/gen/service_pb.js";
import type { TransportLimits } from "../../../src/raft/transport/limits.js";
import { freePorts } from "../../support/ports.js";
import { rawServer } from "../../support/raw-server.js";
import { relayTo } from "../../support/relay.js";
import { append, heartbeat } from "./support/doubles.js";
import { startTestHost } from "./support/hosts.js";
import { startTestNode, type TestNode, type TestNodeOptions } from "./support/pair.js";

// These timeouts are far longer than any test, so that a busy machine cannot trigger them.
const LIMITS: Partial<TransportLimits> = {
  connectTimeoutMs: 20_000,
  pingIntervalMs: 20_000,
  pingTimeoutMs: 20_000,
  backoffMinMs: 5,
  backoffMaxMs: 10,
  envelopeDeadlineMs: 20_000,
  closeGraceMs: 50,
};
const SHORT_TIMEOUTS: Partial<TransportLimits> = {
  connectTimeoutMs: 100,
  pingIntervalMs: 40,
  pingTimeoutMs: 60,
};

function start(options: TestNodeOptions): Promise<TestNode> {
  return startTestNode({ ...options, limits: { ...LIMITS, ...options.limits } });
}

function pointAt(node: TestNode, port: number): void {
  node.transport.setMembers(new Map([[2n, `127.0.0.1:${port}`]]));
}

/** Sends one append, waits until the peer is reported unreachable, and returns the failure classes. */
async function classAfterSending(node: TestNode, message: Message = append(1n, 2n, 1n)): Promise<string[]> {
  const before = node.inbox.unreachable.length;
  node.transport.send([message]);
  await node.inbox.until((inbox) => inbox.unreachable.length > before);
  return Object.keys(node.transport.metrics().peers[0]?.failures ?? {});
}

/** Resends an append until the peer has it, as Raft does. */
async function sendUntilTaken(from: TestNode, to: TestNode, index: bigint): Promise<void> {
  while (to.inbox.stepped.every((message) => message.index !== index)) {
    from.transport.send([append(from.id, to.id, index)]);
    await new Promise((resolve) => setTimeout(resolve, 5));
  }
}

/** Starts an HTTP/2 server that passes each stream to `treat`. */
async function serverThat(treat: (stream: ServerHttp2Stream, contentType?: string) => void): Promise<number> {
  const server = createServer();
  const sessions = new Set<{ destroy(): void }>();
  server.on("session", (session) => {
    sessions.add(session);
    session.on("error", () => {});
  });
  server.on("stream", (stream: ServerHttp2Stream, headers) => {
    stream.on("error", () => {});
    treat(stream, headers["content-type"]);
  });
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  onTestFinished(async () => {
    for (const session of sessions) session.destroy();
    await new Promise<void>((resolve) => server.close(() => resolve()));
  });
  return (server.address() as AddressInfo).port;
}

/** Starts a Connect server without streams, which passes each call to `treat`. */
function unaryServerThat(treat: (call: ServerHttp2Stream) => void): Promise<number> {
  return serverThat((stream, contentType) => {
    if (contentType === "application/proto") treat(stream);
    else stream.resume().respond({ ":status": 404 }, { endStream: true });
  });
}

/** Accepts the envelope of a call. @param onEnvelope receives its number of groups */
function accept(call: ServerHttp2Stream, onEnvelope?: (groups: number) => void): void {
  const pieces: Buffer[] = [];
  call.on("data", (piece: Buffer) => pieces.push(piece));
  call.on("end", () => {
    if (call.closed) return;
    onEnvelope?.(fromBinary(SendRaftMessageRequestSchema, Buffer.concat(pieces)).groups.length);
    call.respond({ ":status": 200, "content-type": "application/proto" }, { endStream: true });
  });
}

describe("classification of failed envelopes", () => {
  it("refused: the name cannot be resolved", async () => {
    const one = await start({ id: 1n });
    const lookup = vi.spyOn(dns, "lookup").mockImplementation((...parameters: unknown[]) => {
      const done = parameters.at(-1) as (error: Error) => void;
      process.nextTick(done, Object.assign(new Error("getaddrinfo ENOTFOUND"), { code: "ENOTFOUND" }));
    });
    onTestFinished(() => lookup.mockRestore());
    one.transport.setMembers(new Map([[2n, "no-such-host.invalid:4000"]]));
    expect(await classAfterSending(one)).toEqual(["refused"]);
    expect(lookup).toHaveBeenCalled();
  });

  it("killed: the peer dies while the call is open", async () => {
    const one = await start({ id: 1n });
    pointAt(one, await unaryServerThat((stream) => stream.session?.destroy()));
    expect(await classAfterSending(one)).toEqual(["killed"]);
  });

  it("reset: the connection is reset during the call", async () => {
    const one = await start({ id: 1n });
    const wire = await relayTo(await unaryServerThat(() => wire.cut()));
    pointAt(one, wire.port);
    const [failure] = await classAfterSending(one);
    // A reset that the kernel delivers as an end of stream counts as killed.
    expect(["reset", "killed"]).toContain(failure);
  });

  it("reset: the peer resets the stream", async () => {
    const one = await start({ id: 1n });
    pointAt(one, await serverThat((stream) => stream.close(2)));
    expect(await classAfterSending(one)).toEqual(["reset"]);
  });

  it("closing: the peer refuses the stream", async () => {
    const one = await start({ id: 1n });
    pointAt(one, await serverThat((stream) => stream.close(7)));
    expect(await classAfterSending(one)).toEqual(["closing"]);
  });

  it("frozen: the peer stalls during a call, and delivery resumes when it recovers", async () => {
    const one = await start({ id: 1n, limits: SHORT_TIMEOUTS });
    const two = await start({ id: 2n });
    const wire = await relayTo(two.listener.address.port);
    pointAt(one, wire.port);
    await sendUntilTaken(one, two, 1n);
    wire.freeze();
    expect(await classAfterSending(one)).toEqual(["frozen"]);
    wire.resume();
    await sendUntilTaken(one, two, 2n);
    expect(one.transport.metrics().peers[0]?.connected).toBe(true);
  });

  it("frozen: a half-open connection is replaced by a new one", async () => {
    const one = await start({ id: 1n, limits: SHORT_TIMEOUTS });
    const two = await start({ id: 2n });
    const wire = await relayTo(two.listener.address.port);
    pointAt(one, wire.port);
    await sendUntilTaken(one, two, 1n);
    const before = wire.accepted();
    wire.loseFarEnds();
    expect(await classAfterSending(one)).toEqual(["frozen"]);
    await sendUntilTaken(one, two, 2n);
    expect(wire.accepted()).toBeGreaterThan(before);
  });

  it("deadline: the peer reads too slowly, and later envelopes are unaffected", async () => {
    const one = await start({ id: 1n, limits: { envelopeDeadlineMs: 100 } });
    let reads = false;
    const port = await unaryServerThat((stream) => {
      if (reads) accept(stream);
      else stream.pause();
    });
    pointAt(one, port);
    expect(await classAfterSending(one, append(1n, 2n, 1n, 1_000_000))).toEqual(["deadline"]);
    await expect
      .poll(() => one.transport.metrics().peers[0])
      .toMatchObject({ connected: true, queuedBytes: 0 });
    reads = true;
    const taken = () => one.transport.metrics().peers[0]?.sendRaftMessage.messages ?? 0;
    while (taken() === 0) {
      one.transport.send([append(1n, 2n, 2n)]);
      await new Promise((resolve) => setTimeout(resolve, 5));
    }
  });

  it("tooLarge: the message exceeds the peer's limit", async () => {
    const one = await start({ id: 1n });
    const two = await start({ id: 2n, limits: { maxMessageBytes: 10_000, maxEnvelopeBytes: 5_000 } });
    pointAt(one, two.listener.address.port);
    for (const bytes of [20_000, 200_000]) {
      expect(await classAfterSending(one, append(1n, 2n, 1n, bytes))).toEqual(["tooLarge"]);
    }
    expect(two.inbox.stepped).toEqual([]);
  });

  it("rejected: another service listens on the port", async () => {
    const one = await start({ id: 1n });
    pointAt(
      one,
      await serverThat((stream) => {
        stream.respond({ ":status": 404, "content-type": "text/html" });
        stream.end("<h1>Not found</h1>");
      }),
    );
    expect(await classAfterSending(one)).toEqual(["rejected"]);
    expect(one.transport.metrics().peers[0]?.lastError).toMatch(/HTTP 404/);
  });
});

it.each<[string, (stream: ServerHttp2Stream) => void]>([
  [
    "responds with 200 and a reset",
    (stream) => {
      stream.respond({ ":status": 200 });
      stream.close(8);
    },
  ],
  ["closes the connection", (stream) => stream.session?.destroy()],
  ["stays silent", () => {}],
])("a peer that %s when it sees an unknown stream receives calls", async (_, refuse) => {
  const one = await start({ id: 1n });
  let accepted = 0;
  const port = await serverThat((stream, contentType) => {
    if (contentType === "application/connect+proto") refuse(stream);
    else if (contentType === "application/proto") accept(stream, () => accepted++);
    else stream.resume().respond({ ":status": 415 }, { endStream: true });
  });
  pointAt(one, port);
  const beat = (): number => {
    one.transport.send([heartbeat(1n, 2n)]);
    return accepted;
  };
  await expect.poll(beat, { interval: 5 }).toBeGreaterThan(5);
});

describe("an unresponsive peer", () => {
  it("queued appends stay within the limit, and drops are reported", async () => {
    const one = await start({ id: 1n, limits: { maxQueuedAppendBytes: 50_000 } });
    const frozen = await rawServer();
    pointAt(one, frozen.port);
    for (let index = 0n; index < 1_000n; index += 1n) one.transport.send([append(1n, 2n, index, 1_000)]);
    const [stats] = one.transport.metrics().peers;
    expect(stats?.queuedBytes).toBeGreaterThan(40_000);
    expect(stats?.queuedBytes).toBeLessThanOrEqual(50_000);
    expect(stats?.droppedMessages).toBeGreaterThan(900);
    await one.inbox.until((inbox) => inbox.unreachable.length > 0);
  });

  it("only the newest heartbeats and control messages are kept", async () => {
    const limits = { maxQueuedHeartbeats: 3, maxQueuedControlMessages: 10 };
    const one = await start({ id: 1n, limits });
    const two = await start({ id: 2n });
    const wire = await relayTo(two.listener.address.port);
    wire.freeze();
    pointAt(one, wire.port);
    one.transport.send([heartbeat(1n, 2n, 0n)]);
    for (let commit = 1n; commit <= 20n; commit += 1n) one.transport.send([heartbeat(1n, 2n, commit)]);
    for (let index = 1n; index <= 20n; index += 1n) {
      one.transport.send([{ ...append(1n, 2n, index), msgType: MessageType.MsgAppendResponse, entries: [] }]);
    }
    const [stats] = one.transport.metrics().peers;
    expect(stats?.queued).toBe(10);
    expect(stats?.lostHeartbeats).toBe(17);
    expect(one.transport.metrics().lostHeartbeats).toBe(17);
    wire.resume();
    await two.inbox.until((inbox) => inbox.stepped.length === 11);
    const responses = two.inbox.stepped.filter(
      (message) => message.msgType === MessageType.MsgAppendResponse,
    );
    expect(responses.map((message) => message.index)).toEqual(
      Array.from({ length: 10 }, (_, nth) => BigInt(11 + nth)),
    );
    // The counter must outlive the peer, or it would appear to reset.
    pointAt(one, two.listener.address.port);
    expect(one.transport.metrics()).toMatchObject({ peers: [], lostHeartbeats: 17 });
  });

  it("appends behind a failed one are dropped, but forwarded proposals are kept", async () => {
    const one = await start({ id: 1n, limits: { maxEnvelopesInFlight: 1 } });
    let calls = 0;
    const port = await unaryServerThat((stream) => {
      calls += 1;
      if (calls === 1) stream.once("data", () => stream.close(2));
      else accept(stream);
    });
    pointAt(one, port);
    one.transport.send([append(1n, 2n, 1n)]);
    const proposal: Message = { ...append(1n, 2n, 9n), msgType: MessageType.MsgPropose, term: 0n };
    one.transport.send([append(1n, 2n, 2n), proposal, append(1n, 2n, 3n)]);
    await one.inbox.until((inbox) => inbox.unreachable.length === 1);
    while (one.transport.metrics().peers[0]?.sendRaftMessage.messages !== 1)
      await new Promise((resolve) => setTimeout(resolve, 1));
    expect(one.transport.metrics().peers[0]).toMatchObject({
      droppedMessages: 2,
      sendRaftMessage: { calls: 2, messages: 1, failures: { reset: 1 } },
    });
  });

  it("only the first failure of a kind is logged, and all are counted", async () => {
    const one = await start({ id: 1n, limits: { logIntervalMs: 60_000 } });
    pointAt(one, (await freePorts(1))[0] ?? 0);
    for (let round = 0; round < 20; round += 1) await classAfterSending(one);
    expect(one.logger.count("warn", "could not reach a peer")).toBe(1);
    expect(one.transport.metrics().peers[0]?.failures.refused).toBe(20);
  });

  it("heartbeats and liveness probes bypass a stalled append", async () => {
    const one = await startTestHost(1n, { limits: { closeGraceMs: 50, envelopeDeadlineMs: 600_000 } });
    const received: number[] = [];
    let isStuck = false;
    const port = await unaryServerThat((stream) => {
      accept(stream, (groups) => received.push(groups));
      stream.on("data", (piece: Buffer) => {
        if (piece.length <= 5_000) return;
        isStuck = true;
        stream.pause();
      });
    });
    const { transport } = one.group(7n, new Map([[2n, `127.0.0.1:${port}`]]));
    transport.send([append(1n, 2n, 1n, 1_000_000)]);
    await expect.poll(() => isStuck, { interval: 1 }).toBe(true);
    transport.send([heartbeat(1n, 2n)]);
    await expect.poll(() => received.length, { interval: 1 }).toBe(1);
    one.transport.liveness.watch(() => {});
    // A liveness probe carries no message.
    await expect.poll(() => received.at(-1), { interval: 1 }).toBe(0);
  });
});
