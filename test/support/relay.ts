// A TCP relay on the loopback that a test can freeze or cut.

import { connect, type Socket } from "node:net";
import { portOf } from "./ports.js";
import { rawServer } from "./raw-server.js";

/** `near` leads to the caller, and `far` to the target. */
interface Connection {
  readonly near: Socket;
  readonly far: Socket;
}

interface RelayOptions {
  /** The relay's own port. Take it from `freePorts` if the test closes the relay, so that nobody else binds it. */
  readonly port?: number | undefined;
  /** Runs once a new connection is set up, for faults that the relay does not offer. */
  readonly onConnection?: (connection: Connection) => void;
}

export type Relay = Awaited<ReturnType<typeof relayTo>>;

/** Relays connections to a port or an address of the loopback, until the test ends. */
export async function relayTo(target: number | string, { port, onConnection }: RelayOptions = {}) {
  const connections = new Set<Connection>();
  let state: "open" | "frozen" | "rejecting" = "open";
  const server = await rawServer((near) => {
    if (state === "rejecting") return void near.destroy();
    const farPort = typeof target === "number" ? target : portOf(target);
    const far = connect({ port: farPort, host: "127.0.0.1", noDelay: true });
    const connection = { near, far };
    connections.add(connection);
    far.on("error", () => {}).on("close", () => near.destroy());
    near.on("close", () => {
      connections.delete(connection);
      far.destroy();
    });
    if (state === "open") forward(connection);
    onConnection?.(connection);
  }, port);
  return {
    ...server,
    connections,
    /** Stops the bytes in both directions, also on new connections. They all stay open. */
    freeze(): void {
      state = "frozen";
      for (const connection of connections) hold(connection);
    },
    /** Closes new connections as soon as it has accepted them. */
    reject(): void {
      state = "rejecting";
    },
    /** Undoes `freeze` or `reject`. */
    resume(): void {
      if (state === "frozen") for (const connection of connections) forward(connection);
      state = "open";
    },
    /** Silences all existing connections, as after a power failure at the far end. New ones are served. */
    loseFarEnds(): void {
      for (const connection of connections) hold(connection);
      connections.clear();
    },
    /** Ends every connection with a TCP reset. */
    cut(): void {
      for (const { near } of connections) near.resetAndDestroy();
    },
  };
}

function forward({ near, far }: Connection): void {
  near.pipe(far).pipe(near);
}

function hold({ near, far }: Connection): void {
  near.unpipe(far).pause();
  far.unpipe(near).pause();
}
