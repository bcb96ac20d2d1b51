// A fuzzer sends one input at a time and waits for it to finish, whatever the outcome.

import { connect, type Socket } from "node:net";
import type { Random } from "../../../src/testing/time/random.js";
import type { Target } from "./target.js";

export interface Fuzzer {
  readonly name: string;
  /**
   * The source of the input. An `unauthorized` caller has no valid credentials and may change nothing. A `client` may only write keys. A `peer` is
   * trusted as a member, and the node must survive its messages. A `file` is passed to the commands by a person or a bad disk.
   */
  readonly source: "unauthorized" | "client" | "peer" | "file";
  /** Sends one input. Rejects only if the node or a command misbehaved. */
  sendInput(random: Random, target: Target): Promise<FuzzInput>;
}

export interface FuzzInput {
  /** A description of the input, for the report. */
  readonly description: string;
  /** Whether the input appears to have been accepted. Inputs that never reach a service test only the guard. */
  readonly accepted: boolean;
}

/** How long a connection may be idle before it is closed. */
export const QUIET_MS = 250;

/** Writes the pieces to a new connection, and waits until it is closed or idle. */
export function sendBytes(port: number, pieces: readonly Uint8Array[]): Promise<void> {
  return new Promise((resolve) => {
    const socket: Socket = connect({ host: "127.0.0.1", port });
    socket.setTimeout(QUIET_MS, () => socket.destroy());
    // A reset is expected.
    socket.on("error", () => undefined);
    socket.once("close", () => resolve());
    socket.resume();
    for (const piece of pieces) socket.write(piece);
  });
}

export function shown(bytes: Uint8Array): string {
  return Buffer.from(bytes.subarray(0, 2_000)).toString("hex");
}
