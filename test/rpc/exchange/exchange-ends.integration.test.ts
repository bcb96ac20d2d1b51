// However a shared stream ends, each call learns its outcome at once, and unsent calls move to another stream. A fake peer ends
// streams as proxies, earlier versions and power failures do.

import { EventEmitter, once } from "node:events";
import { createServer, type ServerHttp2Session, type ServerHttp2Stream } from "node:http2";
import { type AddressInfo, createServer as createTcpServer, type Socket } from "node:net";
import { endStreamFlag } from "@connectrpc/connect/protocol-connect";
import { expect, onTestFinished, test } from "vitest";
import { failureOf } from "../../../src/client/error.js";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { ConnectDialer } from "../../../src/protocol/connect-dialer.js";
import { callUnary } from "../../../src/rpc/dialing/unary.js";
import { EXCHANGE_PATH, encodeResponse, readRequest } from "../../../src/rpc/exchange/exchange-codec.js";
import { FRAME_PREFIX_BYTES, FrameReader, framed } from "../../../src/rpc/wire/message-frames.js";
import type { Clock } from "../../../src/util/clock.js";
import { systemClock } from "../../raft/transport/support/doubles.js";
import { dialerOf } from "../../support/client.js";
import { exchangeOn, sessionTo } from "../support/loopback.js";

/** Too large to be batched, but small enough to be buffered for a peer that does not read. */
const SOME_BYTES = 66_000;
/** Too large to be buffered for such a peer. */
const MANY_BYTES = 500_000;
const DEADLINE_MS = 60_000;
/** Limits under which only the deadline ends a call, however busy the machine is. */
const DEADLINE_ONLY = { closeGraceMs: 1, connectTimeoutMs: 600_000, pingTimeoutMs: 600_000 };
const TOO_LARGE = '{"error":{"code":"resource_exhausted","message":"too large"}}';
const CONNECT = { ":status": 200, "content-type": "application/connect+proto" };

const turn = () => new Promise<void>((resolve) => setImmediate(resolve));

interface Fixture {
  readonly dialer: ConnectDialer;
  /** The stream of the first calls. The peer has stopped reading it. */
  readonly stream: ServerHttp2Stream;
  /** Responds to the call that has started. */
  readonly respond: () => void;
  /** Expires the deadline of the call that is being written. */
  readonly passDeadline: () => void;
}

/** Builds an end-of-stream message. */
const lastFrame = (json: string): Buffer => framed(Buffer.from(json), endStreamFlag);

/** Calls `onCall` for each call that arrives completely. */
function readCalls(stream: ServerHttp2Stream, onCall: (respond: () => void) => void): void {
  const reader = new FrameReader(Number.POSITIVE_INFINITY);
  stream.on("data", (piece: Buffer) => {
    for (const { body } of reader.push(piece)) {
      for (const { id } of readRequest(body)) {
        onCall(() => stream.write(encodeResponse([{ id, failed: false, body: new Uint8Array() }])));
      }
    }
  });
}

function refuseExchange(stream: ServerHttp2Stream): void {
  stream.respond({ ":status": 404 }, { endStream: true });
}

function respondSingly(stream: ServerHttp2Stream, bytes: number): void {
  const respond = framed(Buffer.alloc(bytes));
  stream.respond({ ":status": 200, "content-type": "application/grpc+proto" }, { waitForTrailers: true });
  stream.once("wantTrailers", () => stream.sendTrailers({ "grpc-status": "0" }));
  stream.resume().once("end", () => stream.end(respond));
}

/**
 * Starts a peer that passes its first stream to `serveFirst` and serves later ones normally. `serveSingle` handles calls outside
 * an exchange. Resolves with the peer's address.
 */
async function peer(
  serveFirst: (stream: ServerHttp2Stream) => void,
  serveSingle = (stream: ServerHttp2Stream) => respondSingly(stream, 0),
): Promise<string> {
  const server = createServer();
  const sessions = new Set<ServerHttp2Session>();
  server.on("session", (session) => sessions.add(session.on("error", () => undefined)));
  let serve = serveFirst;
  server.on("stream", (stream: ServerHttp2Stream, { ":path": path }) => {
    stream.on("error", () => undefined);
    if (path === EXCHANGE_PATH) serve(stream);
    else serveSingle(stream);
    serve = (next) => {
      next.respond(CONNECT);
      readCalls(next, (respond) => respond());
    };
  });
  server.listen(0, "127.0.0.1");
  await once(server, "listening");
  onTestFinished(() => {
    for (const session of sessions) session.destroy();
    server.close();
  });
  return `127.0.0.1:${(server.address() as AddressInfo).port}`;
}

/** `refused` means that the write was not applied and a retry would fail too. */
type Outcome = "responded" | "refused" | "notApplied" | "unknown";

async function write(dialer: ConnectDialer, address: string, bytes: number, timeoutMs = 0): Promise<Outcome> {
  const request = { key: "k", value: new Uint8Array(bytes) };
  try {
    await callUnary(dialer.dial(address), KvService.method.set, request, { timeoutMs });
    return "responded";
  } catch (error) {
    const failure = failureOf(error, address, true, (failed) => dialer.neverSent(failed));
    if (failure.outcome !== "notApplied") return "unknown";
    return failure.isTransient ? "notApplied" : "refused";
  }
}

interface Ending {
  readonly how: string;
  readonly end: (fixture: Fixture) => void;
  readonly started: Outcome;
  readonly beingWritten: Outcome;
  /** By default, the call succeeds on another stream. */
  readonly waiting?: Outcome;
}

const ENDINGS: readonly Ending[] = [
  {
    how: "the peer resets it",
    end: ({ stream }) => stream.close(11),
    started: "unknown",
    beingWritten: "unknown",
  },
  {
    how: "the connection dies",
    end: ({ stream }) => stream.session?.destroy(),
    started: "unknown",
    beingWritten: "unknown",
    // The outcome depends on what the kernel reports, because the client briefly stops dialling after a reset.
    waiting: expect.stringMatching(/responded|notApplied/),
  },
  {
    how: "the peer ends it gracefully",
    end: ({ stream, respond }) => {
      stream.respond(CONNECT);
      respond();
      stream.end(lastFrame("{}"));
    },
    started: "responded",
    beingWritten: "notApplied",
  },
  {
    how: "the peer rejects an oversized message without waiting for started calls",
    end: ({ stream }) => {
      stream.respond(CONNECT);
      stream.end(lastFrame(TOO_LARGE));
    },
    started: "unknown",
    beingWritten: "refused",
  },
  {
    how: "the responses are truncated",
    end: ({ stream }) => {
      stream.respond(CONNECT);
      stream.end();
    },
    started: "unknown",
    beingWritten: "unknown",
  },
  {
    how: "the responses cannot be decoded",
    end: ({ stream }) => {
      stream.respond(CONNECT);
      stream.write(Buffer.alloc(FRAME_PREFIX_BYTES, 0xff));
    },
    started: "unknown",
    beingWritten: "unknown",
  },
  {
    how: "the error in a response cannot be decoded",
    end: ({ stream }) => {
      stream.respond(CONNECT);
      stream.write(encodeResponse([{ id: 1, failed: true, body: Uint8Array.of(0xff) }]));
    },
    started: "unknown",
    beingWritten: "unknown",
  },
  {
    how: "a proxy has lost the peer",
    end: ({ stream }) => {
      stream.respond({ ":status": 503 });
      stream.end();
    },
    started: "unknown",
    beingWritten: "unknown",
  },
  {
    how: "nothing is received until a deadline passes",
    end: ({ passDeadline, respond, stream }) => {
      passDeadline();
      stream.respond(CONNECT);
      respond();
    },
    started: "responded",
    beingWritten: "unknown",
  },
  {
    how: "this side closes it",
    end: ({ dialer, stream, respond }) => {
      void dialer.close();
      stream.respond(CONNECT);
      respond();
      stream.resume();
    },
    started: "responded",
    beingWritten: "responded",
    waiting: "notApplied",
  },
];

/** Creates a clock on which `DEADLINE_MS` expires only when the test calls `passDeadline`. */
function heldDeadline(): { readonly clock: Clock; readonly passDeadline: () => void } {
  let passDeadline = (): void => undefined;
  const clock: Clock = {
    ...systemClock,
    after: (delayMs, run) => {
      if (delayMs !== DEADLINE_MS) return systemClock.after(delayMs, run);
      passDeadline = run;
      return () => undefined;
    },
  };
  return { clock, passDeadline: () => passDeadline() };
}

test.each(ENDINGS)("every call gets the correct outcome when $how", async ({ end, ...expected }) => {
  const { clock, passDeadline } = heldDeadline();
  const dialer = dialerOf({ clock, limits: { closeGraceMs: 60_000 } });
  let begin = (_: Pick<Fixture, "stream" | "respond">): void => undefined;
  const started = new Promise<Pick<Fixture, "stream" | "respond">>((resolve) => {
    begin = resolve;
  });
  let calls = 0;
  const address = await peer((first) =>
    readCalls(first, (respondToCall) => {
      calls += 1;
      if (calls > 1) respondToCall();
      else begin({ stream: first.pause(), respond: respondToCall });
    }),
  );
  const first = write(dialer, address, SOME_BYTES);
  const { stream, respond } = await started;
  const second = write(dialer, address, MANY_BYTES, DEADLINE_MS);
  await turn();
  const third = write(dialer, address, SOME_BYTES);
  await turn();
  end({ dialer, stream, respond, passDeadline });
  const [whenStarted, whenBeingWritten, whenWaiting] = await Promise.all([first, second, third]);
  expect({ started: whenStarted, beingWritten: whenBeingWritten, waiting: whenWaiting }).toEqual({
    started: expected.started,
    beingWritten: expected.beingWritten,
    waiting: expected.waiting ?? "responded",
  });
});

test("a write that times out while connecting is not applied", async () => {
  const { clock, passDeadline } = heldDeadline();
  const dialer = new ConnectDialer({ clock, limits: DEADLINE_ONLY });
  // Like a frozen process, this server accepts the connection but never responds.
  const server = createTcpServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const address = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  const call = callUnary(
    dialer.dial(address),
    KvService.method.set,
    { key: "k" },
    { timeoutMs: DEADLINE_MS },
  );
  const [socket] = (await once(server, "connection")) as [Socket];
  onTestFinished(async () => {
    socket.destroy();
    server.close();
    await dialer.close();
  });
  passDeadline();
  const error = await call.catch((thrown: unknown) => thrown);
  expect(failureOf(error, address, true, (failed) => dialer.neverSent(failed))).toMatchObject({
    reason: "deadlineExceeded",
    outcome: "notApplied",
    isTransient: true,
  });
});

test("a write that times out under backpressure is not applied", async () => {
  const { clock, passDeadline } = heldDeadline();
  const dialer = dialerOf({ clock, limits: DEADLINE_ONLY });
  const opened = new EventEmitter();
  const address = await peer((stream) => void opened.emit("stream", stream.pause()));
  void write(dialer, address, MANY_BYTES);
  await once(opened, "stream");
  const waiting = write(dialer, address, SOME_BYTES, DEADLINE_MS);
  await turn();
  passDeadline();
  expect(await waiting).toBe("notApplied");
});

test("a timed-out write to a peer without exchanges has an unknown outcome", async () => {
  const { clock, passDeadline } = heldDeadline();
  const dialer = dialerOf({ clock, limits: DEADLINE_ONLY });
  const calls = new EventEmitter();
  const address = await peer(refuseExchange, (stream) => {
    if (!calls.emit("call")) respondSingly(stream, 0);
  });
  expect(await write(dialer, address, 1)).toBe("responded");
  const call = write(dialer, address, 1, DEADLINE_MS);
  await once(calls, "call");
  passDeadline();
  expect(await call).toBe("unknown");
});

test.each<[string, number, readonly Outcome[]]>([
  ["one oversized message", SOME_BYTES + 1, ["unknown", "refused", "notApplied"]],
  // Otherwise the peer would not have read past the first message.
  ["the first of several oversized messages", SOME_BYTES, ["refused", "notApplied", "notApplied"]],
])("only %s is reported as refused", async (_, secondBytes, expected) => {
  const dialer = dialerOf();
  let calls = 0;
  // Earlier versions end the stream at once, without waiting for calls in flight.
  const address = await peer((stream) => {
    stream.respond(CONNECT);
    readCalls(stream, () => {
      calls += 1;
      if (calls === 3) stream.end(lastFrame(TOO_LARGE));
    });
  });
  const sizes = [SOME_BYTES, secondBytes, SOME_BYTES];
  const outcomes = await Promise.all(sizes.map((bytes) => write(dialer, address, bytes)));
  expect(outcomes).toEqual(expected);
});

test("a write with an oversized response has an unknown outcome", async () => {
  const dialer = dialerOf({ limits: { maxMessageBytes: 1_000, maxEnvelopeBytes: 1_000 } });
  const address = await peer(refuseExchange, (stream) => respondSingly(stream, 100_000));
  expect(await write(dialer, address, 1)).toBe("unknown");
});

test("queued calls move to a new stream as soon as their stream is closed", async () => {
  const opened = new EventEmitter();
  const hasStarted = once(opened, "stream");
  const address = await peer((stream) => void opened.emit("stream", stream.pause()));
  const exchange = exchangeOn(sessionTo(`http://${address}`));
  const call = (bytes: number) =>
    exchange.call({
      path: "/a.Service/Call",
      headers: {},
      body: new Uint8Array(bytes),
      deadlineMs: undefined,
    });
  call(MANY_BYTES).catch(() => undefined);
  await hasStarted;
  const waiting = call(1);
  await turn();
  exchange.close();
  expect(await waiting).toHaveLength(0);
});
