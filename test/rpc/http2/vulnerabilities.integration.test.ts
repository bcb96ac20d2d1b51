// Sends a real listener the input of each HTTP/2 vulnerability that SECURITY.md lists. After each, the listener must serve other
// clients, and hold no memory for the connection.

import { once } from "node:events";
import { connect as connectHttp2, constants } from "node:http2";
import { connect } from "node:net";
import { connect as connectTls } from "node:tls";
import { expect, onTestFinished, test } from "vitest";
import { createMemoryBudget, listenHttp2 } from "../../../src/raft/transport/listeners.js";
import { encodeTrailers } from "../../../src/rpc/http2/header-encoder.js";
import { createAuthority, type Identity } from "../../raft/transport/support/certificates.js";
import { Topics } from "../../server/services/own-service.js";
import { onLoopback } from "../support/loopback.js";
import { body, settings, windowUpdate } from "./in-memory-connection.js";
import {
  clientOn,
  END_HEADERS,
  END_STREAM,
  frame,
  literal,
  PREFACE,
  REQUEST,
  SETTINGS,
  Type,
  uint32,
} from "./raw-client.js";

const KIB = 1024;
const BUDGET_BYTES = 4 * KIB * KIB;
const RESET_BURST = 300;
const MAX_WINDOW = 0x7fff_ffff;
const LIMITS = {
  maxCallMemoryBytes: BUDGET_BYTES,
  maxMessageBytes: 256 * KIB,
  maxEnvelopeBytes: KIB,
  streamResetBurst: RESET_BURST,
  streamResetsPerSecond: 1,
};
const LARGE_RESPONSE = { value: "x".repeat(200 * KIB) };
const { NGHTTP2_ENHANCE_YOUR_CALM: ENHANCE_YOUR_CALM } = constants;

/** The headers of a call, which begin with `:method POST` and `:scheme http`. */
function callOf(method: string, type: string): Buffer {
  const path = literal(":path", `/topics.Topics/${method}`);
  return Buffer.concat([REQUEST.subarray(0, 2), path, literal("content-type", type)]);
}

/** A complete call with a large response. */
const download = (id: number) =>
  frame(Type.headers, END_HEADERS | END_STREAM, id, callOf("Create", "application/proto"));
/** The start of a call whose handler reads nothing, and waits until it is cancelled. */
const upload = (id: number, more: Uint8Array = Buffer.alloc(0)) =>
  frame(Type.headers, END_HEADERS, id, Buffer.concat([callOf("Upload", "application/grpc"), more]));
const cancel = (id: number) => frame(Type.rstStream, 0, id, uint32(constants.NGHTTP2_CANCEL));
const PING = frame(Type.ping, 0, 0, Buffer.alloc(8));
const UNFINISHED_HEADERS = frame(Type.headers, 0, 3, REQUEST);

/** @param frames gets the ids of the streams 1, 3, 5 and so on */
function repeated(count: number, frames: (id: number) => Buffer | readonly Buffer[]): Buffer {
  return Buffer.concat(Array.from({ length: count }, (_, nth) => frames(2 * nth + 1)).flat());
}

async function connected(tls?: Identity) {
  const options = { ...onLoopback(), limits: LIMITS };
  const budget = createMemoryBudget(options);
  let uploads = 0;
  const listener = await listenHttp2({
    ...options,
    budget,
    tls,
    routes: (router) =>
      router.service(Topics, {
        create: () => LARGE_RESPONSE,
        upload: async (_, { signal }) => {
          uploads += 1;
          await once(signal, "abort");
          return {};
        },
      }),
  });
  onTestFinished(() => listener.close());
  const { port } = listener.address;
  // The client never closes its side by itself, so the server must not wait for that.
  const plain = connect({ host: "127.0.0.1", port, allowHalfOpen: true }).on("error", () => undefined);
  const trust = { host: "127.0.0.1", ca: tls?.ca, ALPNProtocols: ["h2"] };
  const client = clientOn(tls === undefined ? plain : connectTls({ ...trust, socket: plain }));
  onTestFinished(() => void plain.destroy());
  client.send(PREFACE, SETTINGS);
  await client.next(Type.settings);

  const isServing = async (): Promise<boolean> => {
    const session = connectHttp2(`http${tls === undefined ? "" : "s"}://127.0.0.1:${port}`, trust);
    const [headers] = await once(session.request({ ":path": "/" }).resume(), "response");
    session.close();
    return headers[":status"] === 404;
  };
  return {
    ...client,
    budget,
    uploads: (): number => uploads,
    reset: (): void => void plain.resetAndDestroy(),
    /** Sends the frames, and resolves when the server has handled them. */
    deliver: async (...frames: readonly Buffer[]): Promise<void> => {
      client.send(...frames, PING);
      expect(await client.next(Type.ping)).toBeDefined();
    },
    goawayCode: async () => (await client.next(Type.goaway))?.payload.readUInt32BE(4),
    expectRecovery: async (): Promise<void> => {
      expect(await isServing()).toBe(true);
      await expect.poll(() => budget.usedBytes, { interval: 5, timeout: 60_000 }).toBe(0);
    },
  };
}

test.each<[string, number, () => Buffer | readonly Buffer[]]>([
  [
    "CVE-2019-9514: a flood of malformed requests",
    ENHANCE_YOUR_CALM,
    () => repeated(2 * RESET_BURST, (id) => frame(Type.headers, END_HEADERS | END_STREAM, id)),
  ],
  ["CVE-2019-9515: a flood of SETTINGS", ENHANCE_YOUR_CALM, () => repeated(2 * RESET_BURST, () => SETTINGS)],
  [
    "CVE-2019-9515: fewer SETTINGS that each resize many streams",
    ENHANCE_YOUR_CALM,
    () => [repeated(300, (id) => upload(id)), repeated(RESET_BURST - 10, (id) => settings([4, id]))],
  ],
  [
    "CVE-2019-9516: a flood of headers with empty names",
    ENHANCE_YOUR_CALM,
    () => repeated(2 * RESET_BURST, (id) => upload(id, Buffer.alloc(300))),
  ],
  [
    "CVE-2023-44487: a flood of requests that are cancelled at once",
    ENHANCE_YOUR_CALM,
    () => repeated(2 * RESET_BURST, (id) => [upload(id), cancel(id)]),
  ],
  [
    "CVE-2023-44487: a flood of requests that the server is made to reset",
    ENHANCE_YOUR_CALM,
    () => repeated(2 * RESET_BURST, (id) => [upload(id), windowUpdate(id, 0)]),
  ],
  [
    "CVE-2024-28182: a header block without an end",
    ENHANCE_YOUR_CALM,
    () => [UNFINISHED_HEADERS, repeated(7_500, () => frame(Type.continuation, 0, 3))],
  ],
  [
    "CVE-2026-21714: an overflow of the connection's window",
    constants.NGHTTP2_FLOW_CONTROL_ERROR,
    () => [upload(1), windowUpdate(0, MAX_WINDOW)],
  ],
])("%s ends the connection", async (_, code, frames) => {
  const { send, goawayCode, expectRecovery } = await connected();
  send(...[frames()].flat());
  expect(await goawayCode()).toBe(code);
  await expectRecovery();
});

test.each<[string, (id: number) => Buffer]>([
  ["CVE-2019-9513: PRIORITY frames", (id) => frame(Type.priority, 0, id, [...uint32(id + 2), 255])],
  ["CVE-2019-9518: empty DATA frames", () => body(1, 0)],
  ["CVE-2026-123828: ALTSVC and ORIGIN frames", (id) => frame(id % 4 === 1 ? 0xa : 0xc, 0, 0, [255, 255, 0])],
])("%s leave nothing behind", async (_, frameOf) => {
  const { budget, deliver } = await connected();
  await deliver(upload(1));
  const before = budget.usedBytes;
  await deliver(repeated(10_000, frameOf));
  expect(budget.usedBytes - before).toBeLessThan(10_000);
});

test("CVE-2020-11080: the largest SETTINGS frame resizes the streams once", async () => {
  const { deliver, send, next } = await connected();
  await deliver(settings([4, 0]), download(1));
  const windows = Array.from({ length: 2_730 }, (_, nth) => [4, 2_730 - nth] as const);
  send(settings(...windows));
  expect((await next(Type.data))?.payload).toHaveLength(1);
});

test.each<[string, () => readonly Buffer[]]>([
  [
    "CVE-2019-9511: responses that are read byte by byte",
    () => [settings([4, 1]), repeated(60, download), repeated(6_000, (id) => windowUpdate(id % 120, 1))],
  ],
  [
    "CVE-2026-56846: the headers of open calls",
    () => [repeated(600, (id) => upload(id, encodeTrailers([["x-large", "x".repeat(15 * KIB)]])))],
  ],
  [
    "CVE-2026-123868: data that no handler reads, from a client that ignores the shrunk windows",
    () => [repeated(12, (id) => [upload(id), repeated(64, () => body(id, 16 * KIB))])],
  ],
])("%s stay within the budget", async (_, frames) => {
  const { budget, send, next, reset, expectRecovery } = await connected();
  send(...frames(), PING);
  // The server may also evict the whole connection.
  await next(Type.ping);
  await expect.poll(() => budget.evictions.get("client"), { timeout: 60_000 }).toBeGreaterThan(0);
  expect(budget.usedBytes).toBeLessThan(BUDGET_BYTES);
  reset();
  await expectRecovery();
});

test("CVE-2019-9517: responses for a socket that is not read stay within the budget", async () => {
  const { budget, socket, send, reset, expectRecovery } = await connected();
  socket.pause();
  send(settings([4, MAX_WINDOW]), windowUpdate(0, MAX_WINDOW - 65_535), repeated(200, download));
  await expect.poll(() => budget.evictions.get("client"), { timeout: 60_000 }).toBeGreaterThan(0);
  expect(budget.usedBytes).toBeLessThan(BUDGET_BYTES);
  reset();
  await expectRecovery();
});

test("CVE-2019-9512: a client that does not read the replies to its PINGs is disconnected", async () => {
  const { socket, expectRecovery } = await connected();
  socket.pause();
  const pings = repeated(1_000, () => PING);
  while (!socket.destroyed) await new Promise((resolve) => socket.write(pings, resolve));
  await expectRecovery();
});

test("CVE-2021-22883: a client of TLS that names no protocol loses its socket", async () => {
  const tls = createAuthority("test authority").issue("node");
  const listener = await listenHttp2({ ...onLoopback(), tls, routes: () => undefined });
  onTestFinished(() => listener.close());
  const plain = connect({ host: "127.0.0.1", port: listener.address.port, allowHalfOpen: true });
  const socket = connectTls({ host: "127.0.0.1", ca: tls.ca, socket: plain });
  await once(socket, "secureConnect");
  socket.on("error", () => undefined);
  while (!socket.destroyed) await new Promise((resolve) => socket.write(PREFACE, resolve));
});

test("CVE-2021-22930: calls that are cancelled during their responses release everything", async () => {
  const { budget, deliver, send, next } = await connected();
  send(download(1), download(3));
  await next(Type.data);
  await deliver(cancel(1), cancel(3), windowUpdate(0, 1_000_000), windowUpdate(1, 1_000_000));
  await expect.poll(() => budget.usedBytes, { interval: 5, timeout: 60_000 }).toBe(0);
});

test.each<[string, Buffer]>([
  ["CVE-2023-35945: after its GOAWAY", frame(Type.goaway, 0, 0, Buffer.alloc(8))],
  ["CVE-2024-27983: in a header block", Buffer.concat([UNFINISHED_HEADERS, frame(Type.continuation, 0, 3)])],
  ["CVE-2025-23085: without a GOAWAY", body(1, 1_000)],
])("%s, a client that vanishes leaves nothing behind", async (_, last) => {
  const { send, next, reset, expectRecovery } = await connected();
  send(upload(1), PING, last);
  await next(Type.ping);
  reset();
  await expectRecovery();
});

test("CVE-2025-59465: a reset of TLS after an invalid header block does no harm", async () => {
  const { socket, reset, expectRecovery } = await connected(createAuthority("test authority").issue("node"));
  const invalid = frame(Type.headers, END_HEADERS, 1, Buffer.alloc(16 * KIB, 0xff));
  await new Promise((resolve) => socket.write(invalid, resolve));
  reset();
  await expectRecovery();
});

test("CVE-2026-27135: nothing is read after a connection error", async () => {
  const { send, goawayCode, uploads, expectRecovery } = await connected();
  send(frame(Type.data, 0, 0), frame(Type.ping, 0, 0, [0]), upload(1));
  expect(await goawayCode()).toBe(constants.NGHTTP2_PROTOCOL_ERROR);
  await expectRecovery();
  expect(uploads()).toBe(0);
});

test("CVE-2026-48937: a client that keeps sending after a connection error loses its socket", async () => {
  const { socket, send, goawayCode } = await connected();
  send(frame(Type.data, 0, 0));
  await goawayCode();
  while (!socket.destroyed) await new Promise((resolve) => socket.write(PING, resolve));
});
