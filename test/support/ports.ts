// Reserves ports for the lifetime of the test process, so that nodes can be restarted on them. The ports are below the ephemeral
// range. A UDP socket with the same number marks a port as taken for other tests, whether or not a node is listening.

import { createSocket, type Socket } from "node:dgram";
import { listenProblem } from "../../src/cli/processes/ports.js";

const HOST = "127.0.0.1";
const FIRST = 12_000;
const END = 32_000;

/** Reserves `count` consecutive ports. The first is a multiple of `step`. */
export async function freePorts(count: number, step = 1): Promise<number[]> {
  for (;;) {
    const first = Math.ceil((FIRST + Math.random() * (END - FIRST - count - step)) / step) * step;
    const ports = Array.from({ length: count }, (_, at) => first + at);
    const claims = await Promise.all(ports.map(claim));
    const problems = await Promise.all(ports.map((port) => listenProblem(HOST, port)));
    if (!claims.includes(undefined) && problems.every((problem) => problem === undefined)) return ports;
    for (const held of claims) held?.close();
  }
}

export function portOf(address: string): number {
  return Number(address.split(":").at(-1));
}

/** Resolves with undefined if another test has reserved the port. */
function claim(port: number): Promise<Socket | undefined> {
  return new Promise((resolve) => {
    const socket = createSocket("udp4").unref();
    socket.once("error", () => resolve(undefined));
    socket.bind({ address: HOST, port, exclusive: true }, () => resolve(socket));
  });
}
