// Keeps reads within the memory for responses. A read reserves memory as it collects entries. If there is none, it drops them and
// waits, and then starts over: a read that waited with half of its response could block all others.

import { RaftNodeError } from "../../../raft/runtime/errors.js";
import type { ResponseMemory } from "../../../rpc/memory/reservation.js";
import type { Clock } from "../../../util/clock.js";
import { Lane } from "../../../util/lane.js";
import { type Cancellable, runInSlices, type Work } from "../../../util/work.js";

/** A value is in memory as it was read and as it is sent, which is a third larger in JSON. */
export const MESSAGE_COPIES = 2.5;
/** The objects of one entry of a message. */
const ENTRY_OBJECT_BYTES = 600;
/** The rows that a paused scan holds, whether or not they become part of the response. */
const SCAN_BYTES = 1024 * 1024;
/** A read of unknown size asks for this many times what it had. It starts over at most three times. */
const GROWTH_FACTOR = 8;

/** Work has stopped, and needs a reservation of `bytes` to start over. */
export class MemoryShortage {
  constructor(readonly bytes: number) {}

  /** Returns a shortage for work whose size is only known to exceed `bytes`. */
  static beyond(bytes: number): MemoryShortage {
    return new MemoryShortage(GROWTH_FACTOR * Math.max(bytes, SCAN_BYTES / 2));
  }
}

/** Returns the memory of a message with entries of this total size. */
export function messageBytes(bytes: number, entries: number): number {
  return MESSAGE_COPIES * bytes + ENTRY_OBJECT_BYTES * entries;
}

/** Counts what one attempt of a read holds. Its methods end the attempt by throwing. */
export class ReadMeter {
  #bytes = 0;

  constructor(private readonly memory: ResponseMemory) {}

  /** @param bytes negative for what the read has dropped again */
  add(bytes: number): void {
    this.#bytes += bytes;
    this.#require(this.#bytes);
  }

  /** Counts a single value, whose size is all that the read needs. */
  addValue(value: Uint8Array | undefined): void {
    const bytes = messageBytes(value?.length ?? 0, 1);
    if (!this.memory.tryReserve(bytes)) throw new MemoryShortage(bytes);
  }

  /** Like `runInTurns`. */
  run<T>(work: Work<T>, clock: Pick<Clock, "nowMs" | "soon">, call: Cancellable): T | Promise<T> {
    const lane = Lane.of(clock, "responses");
    const pause = async (): Promise<void> => {
      this.#require(SCAN_BYTES);
      await lane.next();
      call.signal.throwIfAborted();
    };
    return runInSlices(work, { lane, pause });
  }

  #require(bytes: number): void {
    const { memory } = this;
    if (memory.tryReserve(bytes)) return;
    if (bytes <= memory.maxBytes) throw MemoryShortage.beyond(bytes);
    throw new RaftNodeError(
      "tooLarge",
      "the response does not fit into this node's memory: read it in parts, with a limit",
    );
  }
}

/**
 * Runs `attempt` until it gets the memory that it needs.
 * @throws the errors of `attempt`, or RaftNodeError `aborted`, or `tooLarge` if no reservation is large enough
 */
export function readWithin<T>(
  memory: ResponseMemory,
  call: Cancellable,
  attempt: (meter: ReadMeter) => T | Promise<T>,
): T | Promise<T> {
  const retry = async (error: unknown): Promise<T> => {
    if (!(error instanceof MemoryShortage)) throw error;
    await waitForMemory(memory, error.bytes, call);
    return readWithin(memory, call, attempt);
  };
  try {
    const result = attempt(new ReadMeter(memory));
    return result instanceof Promise ? result.catch(retry) : result;
  } catch (error) {
    return retry(error);
  }
}

/** @throws RaftNodeError `aborted` */
export async function waitForMemory(
  memory: ResponseMemory,
  bytes: number,
  { signal }: Cancellable,
): Promise<void> {
  await memory.reserve(bytes, signal);
  if (signal.aborted)
    throw new RaftNodeError("aborted", "the call ended while it waited for memory", {
      outcome: "notApplied",
    });
}
