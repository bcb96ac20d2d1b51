// What every fuzzer has: it sends one input at a time, and waits until that has ended, whatever becomes of it.

import { connect, type Socket } from "node:net";
import type { Random } from "../../src/testing/time/random.js";
import type { Target } from "./target.js";

export interface Fuzzer {
  readonly name: string;
  /**
   * - `stranger`: a caller without credentials, who may change nothing at all.
   * - `client`: a caller that may write keys, and nothing else.
   * - `peer`: a caller that the node takes for a member: the node must survive what it sends.
   * - `file`: what a person, or a bad disk, hands to the commands.
   */
  readonly who: "stranger" | "client" | "peer" | "file";
  /** Sends one input. Rejects only when the node, or a command, was wrong. */
  sendInput(random: Random, target: Target): Promise<FuzzInput>;
}

export interface FuzzInput {
  /** What was sent, for the report. */
  readonly what: string;
  /** It was taken in, as far as one can see: inputs that are all rejected before they reach a service test only the guard. */
  readonly accepted: boolean;
}

/** Of a connection that is given up then. */
export const QUIET_MS = 250;

/** Writes the pieces to a fresh connection, and waits until it is closed, or nothing comes for a moment. */
export function sendBytes(port: number, pieces: readonly Uint8Array[]): Promise<void> {
  return new Promise((resolve) => {
    const socket: Socket = connect({ host: "127.0.0.1", port });
    socket.setTimeout(QUIET_MS, () => socket.destroy());
    // A reset is the least that it deserves.
    socket.on("error", () => undefined);
    socket.once("close", () => resolve());
    socket.resume();
    for (const piece of pieces) socket.write(piece);
  });
}

export function shown(bytes: Uint8Array): string {
  return Buffer.from(bytes.subarray(0, 2_000)).toString("hex");
}
