// Tests what is known about a connection's remote end, and which addresses are local. Local peers and clients may omit TLS.

import { once } from "node:events";
import { Socket } from "node:net";
import { TLSSocket } from "node:tls";
import { expect, onTestFinished, test, vi } from "vitest";
import { connectionOf, isLoopback } from "../../src/rpc/connection.js";

test.each([
  // A dual-stack socket reports IPv4 addresses with the prefix `::ffff:`.
  { isLocal: true, addresses: ["127.0.0.1", "127.9.9.9", "::1", "::ffff:127.0.0.1", "::FFFF:127.0.0.1"] },
  {
    isLocal: false,
    addresses: [
      "10.0.0.1",
      "1.127.0.0",
      "1270::1",
      "::ffff:1.127.0.0",
      "::ffff:10.0.0.1",
      "::",
      "fe80::1",
      "::1:1",
      "",
    ],
  },
])("isLoopback returns $isLocal for $addresses", ({ isLocal, addresses }) => {
  expect(addresses.filter((address) => isLoopback(address) !== isLocal)).toEqual([]);
});

const UNKNOWN = { remoteAddress: "", isEncrypted: false, isCertified: false, certificateNames: [] };
const raw = Buffer.from("a certificate");

test.each([
  [
    "a common name and alternative names",
    true,
    { raw, subject: { CN: "a" }, subjectaltname: "DNS:b, email:c, DNS:d" },
    ["a", "b", "d"],
  ],
  ["only a common name", true, { raw, subject: { CN: "a" } }, ["a"]],
  ["no subject", true, { raw, subjectaltname: "DNS:b" }, ["b"]],
  ["several common names, which are ignored", true, { raw, subject: { CN: ["a", "b"] } }, []],
  ["an untrusted signature", false, { raw, subject: { CN: "a" } }, undefined],
  ["no certificate on a resumed session", true, {}, undefined],
])("identifies a TLS client that presents %s", (_, authorized, certificate, names) => {
  const socket = Object.assign(new TLSSocket(new Socket()), {
    authorized,
    getPeerCertificate: () => certificate,
  });
  onTestFinished(() => void socket.destroy());
  expect(connectionOf({}, () => socket)).toMatchObject({
    ...UNKNOWN,
    isEncrypted: true,
    isCertified: names !== undefined,
    certificateNames: names ?? [],
  });
});

test("a closed connection is untrusted unless it was identified earlier", () => {
  const gone = (): never => {
    throw new Error("the socket is unbound");
  };
  for (const socketOf of [gone, () => undefined, () => new Socket()])
    expect(connectionOf({}, socketOf)).toMatchObject(UNKNOWN);
  const socket = Object.defineProperty(new Socket(), "remoteAddress", { value: "192.0.2.1" });
  const known = connectionOf(socket, () => socket);
  expect(connectionOf(socket, gone)).toBe(known);
});

test("a connection closes with its session, not with the stream of its first request", async () => {
  const [session, streamSocket] = [new Socket(), new Socket()];
  const closed = vi.fn();
  const connection = connectionOf(session, () => streamSocket);
  connection.onClose?.(closed);
  await once(streamSocket.destroy(), "close");
  expect(closed).not.toHaveBeenCalled();
  await once(session.destroy(), "close");
  connection.onClose?.(closed);
  await vi.waitFor(() => expect(closed).toHaveBeenCalledTimes(2));
});
