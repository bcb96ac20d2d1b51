// Tests protocol detection, however the first bytes of a connection are split.

import { once } from "node:events";
import { createServer, type Socket } from "node:net";
import { PassThrough } from "node:stream";
import { expect, test, vi } from "vitest";
import { divideByProtocol } from "../../../src/rpc/listeners/http2-server.js";

test.each([
  [["GET / HTTP/1.1"], "HTTP/1.1"],
  [["P", "OST / HTTP/1.1"], "HTTP/1.1"],
  [["PRI", "NT / HTTP/1.1"], "HTTP/1.1"],
  [["PRI * HTTP/2.0"], "HTTP/2"],
  [["P", "R", "I * HTTP/2.0"], "HTTP/2"],
  [["PR"], undefined],
])("%j is detected as %s without losing bytes", async (pieces, protocol) => {
  const server = createServer();
  const received: (readonly [string, string])[] = [];
  const listen = (name: string) => (socket: Socket) => received.push([name, String(socket.read())]);
  server.on("connection", listen("HTTP/2"));
  divideByProtocol(server, listen("HTTP/1.1"));
  const socket = new PassThrough();
  let checks = 0;
  socket.on("readable", () => {
    checks += 1;
  });
  server.emit("connection", socket);
  for (const piece of pieces) {
    socket.write(piece);
    for (let turn = 0; turn < 5; turn += 1) await new Promise((resolve) => setImmediate(resolve));
  }
  expect(received).toEqual(protocol === undefined ? [] : [[protocol, pieces.join("")]]);
  expect(checks).toBeLessThanOrEqual(pieces.length + 1);
});

test.each(["", "PR"])("a client that disconnects after %j is passed to neither server", async (text) => {
  const server = createServer();
  const speak = vi.fn();
  divideByProtocol(server.on("connection", speak), speak);
  const socket = new PassThrough();
  server.emit("connection", socket);
  socket.write(text);
  await new Promise((resolve) => setImmediate(resolve));
  await once(socket.end(), "end");
  expect(speak).not.toHaveBeenCalled();
});
