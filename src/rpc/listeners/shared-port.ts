// Serves HTTP/1.1 and HTTP/2 on one port without TLS. The first bytes of a connection identify its protocol.

import type { Server, Socket } from "node:net";

/** Every HTTP/2 connection starts with these bytes, and no HTTP/1.1 request does. */
const PREFACE = Buffer.from("PRI ");

/** @param server a server whose connection listeners speak HTTP/2 */
export function divideByProtocol(server: Server, speakHttp1: (socket: Socket) => void): void {
  const speakHttp2 = server.listeners("connection");
  server.removeAllListeners("connection");
  const detectProtocol = (socket: Socket, held: Buffer): void => {
    const piece: Buffer | null = socket.read();
    const first = piece === null ? held : Buffer.concat([held, piece]);
    const known = Math.min(first.length, PREFACE.length);
    const isHttp2 = first.subarray(0, known).equals(PREFACE.subarray(0, known));
    if (isHttp2 && known < PREFACE.length) {
      // The bytes are kept here. After `unshift`, they would be read again at once, in an endless loop.
      socket.once("readable", () => detectProtocol(socket, first));
      return;
    }
    socket.unshift(first);
    if (!isHttp2) speakHttp1(socket);
    else for (const speak of speakHttp2) speak.call(server, socket);
  };
  server.on("connection", (socket: Socket) => {
    // There is no other listener yet, and an unhandled error event ends the process.
    socket.on("error", () => {});
    socket.once("readable", () => detectProtocol(socket, Buffer.alloc(0)));
  });
}
