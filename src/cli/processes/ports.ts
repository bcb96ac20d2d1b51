// Checks that TCP ports are free before processes are started, so that the user gets a clear message instead of a dead child.

import { createServer } from "node:net";

/** Tries to listen on a port. Returns the error code, such as `EADDRINUSE`, or undefined if the port is free. */
export function listenProblem(host: string, port: number): Promise<string | undefined> {
  return new Promise((resolve) => {
    const probe = createServer();
    probe.once("error", (error: NodeJS.ErrnoException) => resolve(error.code ?? error.message));
    probe.listen({ host, port, exclusive: true }, () => probe.close(() => resolve(undefined)));
  });
}

/** This range is below the ephemeral ports, so that an outgoing connection cannot take a port before the node binds it. */
const FIRST = 12_000;
const END = 32_000;

/**
 * Returns distinct ports that were free a moment ago.
 * @throws Error if listening fails for any reason other than a port in use
 */
export async function findFreePorts(host: string, count: number): Promise<number[]> {
  const ports = new Set<number>();
  while (ports.size < count) {
    const port = FIRST + Math.floor(Math.random() * (END - FIRST));
    const problem = await listenProblem(host, port);
    if (problem === undefined) ports.add(port);
    else if (problem !== "EADDRINUSE") throw new Error(`cannot listen on ${host}:${port}: ${problem}`);
  }
  return [...ports];
}
