// A TCP server on the loopback, for peers that misbehave below HTTP.

import { once } from "node:events";
import { type AddressInfo, createServer, type Socket } from "node:net";
import { onTestFinished } from "vitest";

/** Passes connections to `onConnection` until the test ends. By default it never responds. */
export async function rawServer(onConnection: (socket: Socket) => void = () => {}, ownPort = 0) {
  const sockets = new Set<Socket>();
  let accepted = 0;
  const server = createServer({ noDelay: true }, (socket) => {
    accepted += 1;
    sockets.add(socket);
    socket.on("error", () => {});
    socket.on("close", () => sockets.delete(socket));
    onConnection(socket);
  });
  const listen = (at: number) => once(server.listen(at, "127.0.0.1"), "listening");
  await listen(ownPort);
  const { port } = server.address() as AddressInfo;
  const close = async (): Promise<void> => {
    for (const socket of sockets) socket.destroy();
    await new Promise((resolve) => server.close(resolve));
  };
  onTestFinished(close);
  return {
    port,
    address: `127.0.0.1:${port}`,
    /** Counts the connections so far. */
    accepted: (): number => accepted,
    /** Ends all connections, and refuses new ones until `reopen`. */
    close,
    reopen: () => listen(port),
  };
}
