import { once } from "node:events";
import { type ConnectionOptions, connect, type TLSSocket } from "node:tls";
import { expect, onTestFinished, test } from "vitest";
import { http1OnSharedPort, listenHttp2 } from "../../../src/raft/transport/listeners.js";
import { createAuthority } from "../../raft/transport/support/certificates.js";
import { RecordingLogger } from "../../raft/transport/support/doubles.js";

const authority = createAuthority("test authority");
const tls = authority.issue("node");
const SETTINGS_FRAME = 4;

async function listen(speaksHttp1: boolean): Promise<number> {
  const options = { routes: () => undefined, logger: new RecordingLogger(), shutdownGraceMs: 20 };
  const http1 = speaksHttp1 ? http1OnSharedPort(options) : undefined;
  const listener = await listenHttp2({ ...options, host: "127.0.0.1", port: 0, tls, http1 });
  onTestFinished(() => listener.close());
  return listener.address.port;
}

function open(port: number, options: ConnectionOptions): TLSSocket {
  const socket = connect({ host: "127.0.0.1", port, ca: authority.certificate, ...options });
  onTestFinished(() => void socket.destroy());
  return socket.on("error", () => undefined);
}

/** Offers these protocols, sends a request at once, and returns the protocol of the response. */
async function responseFor(port: number, ALPNProtocols: string[] | undefined): Promise<string> {
  const socket = open(port, ALPNProtocols === undefined ? {} : { ALPNProtocols });
  socket.write("GET / HTTP/1.1\r\nHost: x\r\n\r\n");
  const first = await new Promise<Buffer | undefined>((resolve) => {
    socket.once("data", resolve);
    socket.once("close", () => resolve(undefined));
  });
  if (first === undefined) return "nothing";
  return first[3] === SETTINGS_FRAME ? "HTTP/2" : first.subarray(0, 8).toString();
}

test.each([
  [undefined, "HTTP/1.1", "nothing"],
  [["h2"], "HTTP/2", "HTTP/2"],
  [["http/1.1"], "HTTP/1.1", "nothing"],
  [["http/1.1", "h2"], "HTTP/2", "HTTP/2"],
  [["spdy/3"], "nothing", "nothing"],
])(
  "a client that offers %j gets %s, or %s from an HTTP/2-only listener",
  async (offered, onBoth, onHttp2) => {
    expect(await responseFor(await listen(true), offered)).toBe(onBoth);
    expect(await responseFor(await listen(false), offered)).toBe(onHttp2);
  },
);

test("a client that renegotiates TLS is disconnected", async () => {
  const socket = open(await listen(true), { ALPNProtocols: ["http/1.1"], maxVersion: "TLSv1.2" });
  await once(socket.resume(), "secureConnect");
  const outcome = await new Promise((resolve) => {
    socket.once("close", () => resolve("cut off"));
    socket.renegotiate({}, () => socket.write("GET / HTTP/1.1\r\nHost: x\r\n\r\n"));
    socket.once("data", () => resolve("served"));
  });
  expect(outcome).toBe("cut off");
});
