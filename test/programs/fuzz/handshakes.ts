// Fuzzers of TLS: invalid and partial handshakes, many of them left open; complete handshakes with invalid certificates; and
// hostile bytes from a client with a valid certificate.

import { once } from "node:events";
import { connect as connectTcp, createServer } from "node:net";
import { type ConnectionOptions, connect as connectTls } from "node:tls";
import { PREFACE } from "../../../src/rpc/http2/protocol.js";
import type { Random } from "../../../src/testing/time/random.js";
import { createAuthority, type Identity } from "../../raft/transport/support/certificates.js";
import { hostileFrames } from "./frames.js";
import { type Fuzzer, QUIET_MS, sendBytes, shown } from "./fuzzer.js";
import { damaged, randomBytes } from "./hostile.js";
import { NODE_NAME } from "./target.js";

/** The CA of the fuzzed node that requires client certificates. */
export const AUTHORITY = createAuthority("fuzz");
export const CLIENT: Identity = AUTHORITY.issue("a-client");
const UNTRUSTED_IDENTITIES: readonly Partial<Identity>[] = [
  {},
  createAuthority("fuzz").issue(NODE_NAME),
  AUTHORITY.issue(NODE_NAME, { until: "210101" }),
  AUTHORITY.issue(NODE_NAME, { from: "480101" }),
  AUTHORITY.issue(NODE_NAME, { isForServersOnly: true }),
];
const NO_TLS = [
  "GET /livez HTTP/1.1\r\nhost: x\r\n\r\n",
  "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
  // An alert, and a ClientHello of SSL 2.
  "\x15\x03\x03\x00\x02\x02\x28",
  "\x80\x2e\x01\x00\x02",
];
const PROTOCOLS = [["h2"], [], ["http/1.1"], ["http/1.1", "h2"], ["h2c", "x"], ["x".repeat(255)]];
const LEFT_OPEN = 500;
const GET =
  "POST /raftnode.v1.KvService/Get HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n";

export const tlsBytesFuzzer: Fuzzer = {
  name: "bytes before TLS",
  source: "unauthorized",
  async sendInput(random, { listenPort, httpPort }) {
    const port = random.pick([listenPort, httpPort]);
    const hello = await clientHello();
    if (random.chance(0.02)) leaveOpen(port, hello.subarray(0, random.int(0, hello.length)));
    const bytes = random.pick([
      () => randomBytes(random, 3_000),
      () => Buffer.from(random.pick(NO_TLS), "latin1"),
      () => damaged(random, hello),
      () => Buffer.concat([hello, ...someRecords(random)]),
      () => Buffer.concat(someRecords(random)),
    ])();
    await sendBytes(port, [bytes]);
    return { description: shown(bytes), accepted: false };
  },
};

/** Without a valid certificate, the HTTP/2 listener must send nothing and the HTTP/1.1 listener must serve no route. */
export const wrongCertificateFuzzer: Fuzzer = {
  name: "wrong certificates",
  source: "unauthorized",
  async sendInput(random, { listenPort, httpPort }) {
    const isHttp2 = random.chance(0.7);
    const at = random.int(0, UNTRUSTED_IDENTITIES.length);
    const options = handshake(random, UNTRUSTED_IDENTITIES[at] ?? {});
    const request = isHttp2 ? Buffer.concat([PREFACE, ...hostileFrames(random)]) : Buffer.from(`${GET}\r\n`);
    const fields = await overTls(isHttp2 ? listenPort : httpPort, options, request);
    return {
      description: `certificate ${at}, ${options.ALPNProtocols}, ${options.maxVersion}: ${fields.slice(0, 100)}`,
      accepted: isHttp2 ? fields !== "" : fields.startsWith("HTTP/1.1 200"),
    };
  },
};

export const tlsClientFuzzer: Fuzzer = {
  name: "bytes within TLS",
  source: "client",
  async sendInput(random, { listenPort }) {
    const options = handshake(random, CLIENT);
    const bytes = Buffer.concat([PREFACE, ...hostileFrames(random)]);
    const fields = await overTls(listenPort, options, bytes, random.chance(0.2) ? 5 : 0);
    return {
      description: `${options.ALPNProtocols}, ${options.maxVersion}: ${shown(bytes)}`,
      accepted: fields !== "",
    };
  },
};

function handshake(random: Random, identity: Partial<Identity>): ConnectionOptions {
  return {
    ...identity,
    ca: AUTHORITY.certificate,
    ALPNProtocols: [...random.pick(PROTOCOLS)],
    maxVersion: random.pick(["TLSv1.2", "TLSv1.3"]),
  };
}

/** Returns the bytes received until the connection is closed or idle. */
function overTls(
  port: number,
  options: ConnectionOptions,
  bytes: Uint8Array,
  renegotiations = 0,
): Promise<string> {
  return new Promise((resolve) => {
    let fields = "";
    const socket = connectTls({ host: "127.0.0.1", port, ...options });
    socket.setTimeout(QUIET_MS, () => socket.destroy());
    // A reset or an alert is expected.
    socket.on("error", () => undefined);
    socket.on("data", (piece: Buffer) => {
      fields += piece.toString("latin1");
    });
    socket.once("close", () => resolve(fields));
    socket.once("secureConnect", () => {
      for (let left = renegotiations; left > 0; left -= 1) socket.renegotiate({}, () => undefined);
      socket.write(bytes);
    });
  });
}

/** Opens connections that send a prefix and then stall. The node has to close them. */
function leaveOpen(port: number, beginning: Uint8Array): void {
  for (let opened = 0; opened < LEFT_OPEN; opened += 1) {
    const socket = connectTcp({ host: "127.0.0.1", port });
    socket.on("error", () => undefined);
    socket.unref().resume().write(beginning);
  }
}

/** Returns TLS records of any type, some with wrong lengths. */
function someRecords(random: Random): readonly Buffer[] {
  return Array.from({ length: random.pick([1, 2, 300]) }, () => {
    const payload = randomBytes(random, 200);
    const head = Buffer.from([random.pick([20, 21, 22, 23, 24, 0, 255]), 3, random.int(0, 5), 0, 0]);
    head.writeUInt16BE(random.chance(0.8) ? payload.length : random.pick([0, 16_384, 16_641, 65_535]), 3);
    return Buffer.concat([head, payload]);
  });
}

let hello: Promise<Buffer> | undefined;

/** Captures a ClientHello from Node.js. */
function clientHello(): Promise<Buffer> {
  hello ??= (async () => {
    const server = createServer().listen(0, "127.0.0.1");
    await once(server, "listening");
    const address = server.address();
    const port = address !== null && typeof address === "object" ? address.port : 0;
    const client = connectTls({ host: "127.0.0.1", port, ...CLIENT, ALPNProtocols: ["h2"] });
    client.on("error", () => undefined);
    const [socket] = await once(server, "connection");
    const [bytes] = await once(socket, "data");
    client.destroy();
    server.close();
    return bytes;
  })();
  return hello;
}
