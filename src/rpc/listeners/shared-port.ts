// HTTP/1.1 and HTTP/2 on one port, without TLS: the first bytes of a connection tell which of them it speaks.

import type { Server, Socket } from "node:net";

/** Every connection of HTTP/2 begins so, and no request of HTTP/1.1. */
const PREFACE = Buffer.from("PRI ");

/** @param server of HTTP/2, without listeners yet */
export function divideByProtocol(server: Server, speakHttp1: (socket: Socket) => void): void {
  const speakHttp2 = server.listeners("connection");
  server.removeAllListeners("connection");
  const detectProtocol = (socket: Socket, held: Buffer): void => {
    const piece: Buffer | null = socket.read();
    const first = piece === null ? held : Buffer.concat([held, piece]);
    const known = Math.min(first.length, PREFACE.length);
    const isHttp2 = first.subarray(0, known).equals(PREFACE.subarray(0, known));
    if (isHttp2 && known < PREFACE.length) {
      // Kept here: given back now, it would be read again at once, and for ever.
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
