// Binding an address, with errors that say what to do.

import { createServer, type Server } from "node:net";

export interface ListenAddress {
  readonly host: string;
  readonly port: number;
}

export interface ListenTarget extends ListenAddress {
  /** Holds the address until a server listens there, and hands its socket over; see `reserveAddress`. */
  readonly reservation?: Server | undefined;
}

/**
 * Binds an address before there is anything to serve: until then connections are reset, as if the port were closed. Port 0: any
 * free one. @throws ListenError
 */
export async function reserveAddress({
  host,
  port,
}: ListenAddress): Promise<ListenTarget & { readonly reservation: Server }> {
  const reservation = createServer((socket) => socket.resetAndDestroy());
  const address = await listenOn(reservation, { host, port });
  // With too many files open, for example. Accepted connections would only be reset: nothing is lost.
  reservation.on("error", () => {});
  return { host, port: address.port, reservation };
}

/** The address could not be listened on. Nothing was started. */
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

/** Listens where it is told to, on the socket that was reserved if there is one. @throws ListenError */
export async function listenOn(
  server: Server,
  { host, port, reservation }: ListenTarget,
): Promise<ListenAddress> {
  await new Promise<void>((resolve, reject) => {
    const onError = (error: Error): void => reject(listenError(error, host, port));
    server.once("error", onError);
    try {
      server.listen(reservation ?? { host, port }, () => {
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
      return new ListenError(
        "addressInUse",
        `${where} is in use by another process: stop it (perhaps this node is running already) or choose another port`,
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
        `${host} is not an address of this machine: listen on 0.0.0.0, 127.0.0.1 or an address of its own`,
        error,
      );
    default:
      return new ListenError("failed", `could not listen on ${where}: ${String(error)}`, error);
  }
}
