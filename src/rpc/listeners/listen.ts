// Binds an address, with errors that say what to do.

import cluster from "node:cluster";
import { createServer, type Server } from "node:net";

export interface ListenAddress {
  /** The name or IP address to listen on. */
  readonly host: string;
  /** Port 0 selects a free port. */
  readonly port: number;
}

export interface ListenTarget extends ListenAddress {
  /** Holds the address until a server listens on its socket. See `reserveAddress`. @hidden */
  readonly reservation?: Server | undefined;
}

/**
 * Binds an address before there is anything to serve. Until then, connections are reset as if the port were closed. Port 0 picks a
 * free port. @throws ListenError
 */
export async function reserveAddress({
  host,
  port,
}: ListenAddress): Promise<ListenTarget & { readonly reservation: Server }> {
  const reservation = createServer((socket) => socket.resetAndDestroy());
  const address = await listenOn(reservation, { host, port });
  // Errors such as EMFILE are harmless here, because accepted connections would only be reset.
  reservation.on("error", () => {});
  return { host, port: address.port, reservation };
}

/** The address could not be bound. Nothing was started. */
export class ListenError extends Error {
  override readonly name = "ListenError";
  constructor(
    readonly code: "addressInUse" | "notPermitted" | "addressNotAvailable" | "failed",
    message: string,
    cause: unknown,
  ) {
    super(message, { cause });
  }
}

/** Listens on the address, or on its reserved socket if there is one. @throws ListenError */
export async function listenOn(
  server: Server,
  { host, port, reservation }: ListenTarget,
): Promise<ListenAddress> {
  // Bun and the workers of node:cluster cannot take over the socket of another server, so the address is released and bound again.
  const handle = "bun" in process.versions || cluster.isWorker ? undefined : reservation;
  if (handle !== reservation) await new Promise((resolve) => reservation?.close(resolve));
  await new Promise<void>((resolve, reject) => {
    const onError = (error: Error): void => reject(listenError(error, host, port));
    server.once("error", onError);
    try {
      // Otherwise node:cluster would share the port among its workers, and each of them is a different node.
      server.listen(handle ?? { host, port, exclusive: true }, () => {
        server.off("error", onError);
        resolve();
      });
    } catch (error) {
      reject(listenError(error, host, port));
    }
  });
  const address = server.address();
  if (address === null || typeof address === "string") return { host, port };
  return { host: address.address, port: address.port };
}

function listenError(error: unknown, host: string, port: number): ListenError {
  const code = error instanceof Error && "code" in error ? error.code : undefined;
  const where = `${host}:${port}`;
  switch (code) {
    case "EADDRINUSE":
      // The system does not say who has the port. It may be another thread, or another copy of this module.
      return new ListenError(
        "addressInUse",
        `${where} is in use: if this node is running already, perhaps in this process from before a hot reload, reuse or stop it; otherwise free the port or choose another port`,
        error,
      );
    case "EACCES":
      return new ListenError(
        "notPermitted",
        `no permission to listen on ${where}: choose a port above 1023`,
        error,
      );
    case "EADDRNOTAVAIL":
    case "ENOTFOUND":
      return new ListenError(
        "addressNotAvailable",
        `${host} is not an address of this host: listen on 0.0.0.0, 127.0.0.1 or an address of its own`,
        error,
      );
    default:
      return new ListenError("failed", `could not listen on ${where}: ${String(error)}`, error);
  }
}
