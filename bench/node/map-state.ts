// A map that keeps each command under its first four bytes. The Go nodes in bench/libraries have the same state.

import type { MemoryState } from "../../src/raft/runtime/memory-state-machine.js";

/** The size of the values that the writes of one load replace in turn. */
const STATE_BYTES = 4_000_000;
const LENGTH_BYTES = 4;

/** Returns a copy of `value` that begins with the key of the `nth` write. */
export function mapCommand(nth: number, value: Uint8Array): Uint8Array {
  const command = Buffer.from(value);
  command.writeUInt32BE(nth % Math.floor(STATE_BYTES / value.length));
  return command;
}

export class MapState implements MemoryState {
  readonly #values = new Map<number, Buffer>();

  apply(command: Buffer): undefined {
    this.#values.set(command.readUInt32BE(), command);
  }

  snapshot(): Uint8Array {
    const values = [...this.#values.values()];
    const snapshot = Buffer.allocUnsafe(values.reduce((sum, { length }) => sum + LENGTH_BYTES + length, 0));
    let at = 0;
    for (const value of values) {
      at = snapshot.writeUInt32BE(value.length, at);
      at += value.copy(snapshot, at);
    }
    return snapshot;
  }

  restore(snapshot: Buffer): void {
    this.#values.clear();
    for (let at = 0; at < snapshot.length;) {
      const end = at + LENGTH_BYTES + snapshot.readUInt32BE(at);
      this.apply(snapshot.subarray(at + LENGTH_BYTES, end));
      at = end;
    }
  }
}
