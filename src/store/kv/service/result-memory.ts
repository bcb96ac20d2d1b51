// Reserves memory for the entries that a write returns, before it is proposed: once it is in the log, its result is built whether
// or not there is memory for it. The size is estimated from the current state.

import { RaftNodeError } from "../../../raft/runtime/errors.js";
import type { ResponseMemory } from "../../../rpc/memory/reservation.js";
import type { Clock } from "../../../util/clock.js";
import type { Cancellable, Work } from "../../../util/work.js";
import type { KvReadView } from "../kv-state.js";
import type { KvStateMachine } from "../kv-state-machine.js";
import type { RangeQuery } from "../ranges/kv-range.js";
import { messageBytes, readWithin, waitForMemory } from "../ranges/read-memory.js";

/** Keys whose entries are part of a result. */
export type Returned = Pick<RangeQuery, "span" | "limit" | "keysOnly">;

export interface ResultOptions {
  readonly machine: Pick<KvStateMachine, "get" | "read">;
  readonly clock: Pick<Clock, "nowMs" | "soon">;
  readonly memory: ResponseMemory;
  readonly call: Cancellable;
  /** The size limit of the result. */
  readonly maxBytes: number;
}

/** A result is encoded by the state machine and decoded again, before it becomes a response. */
const RESULT_FACTOR = 2;
/** The smallest overhead that any API counts for an entry. */
const ENTRY_BYTES = 40;
const FEW_KEYS = 4;

/** Runs `write` once the memory is reserved. @throws RaftNodeError `aborted`, or the errors of `write` */
export function withResultMemory<T>(
  returned: readonly Returned[],
  options: ResultOptions,
  write: () => Promise<T>,
): Promise<T> {
  return reservesAtOnce(returned, options) ? write() : reserve(returned, options).then(write);
}

/** Most transactions return at most a few small values, which take neither a scan nor a wait. */
function reservesAtOnce(returned: readonly Returned[], { machine, memory }: ResultOptions): boolean {
  let bytes = 0;
  try {
    for (const { span } of returned) {
      if (span.key === undefined || returned.length > FEW_KEYS) return false;
      bytes += machine.get(span.key)?.value.length ?? 0;
    }
  } catch (error) {
    if (!isStateReplaced(error)) throw error;
  }
  return memory.tryReserve(RESULT_FACTOR * messageBytes(bytes, returned.length));
}

/** A follower forwards writes even while a snapshot replaces its state. */
function isStateReplaced(error: unknown): boolean {
  return error instanceof RaftNodeError && error.code === "readDropped";
}

async function reserve(returned: readonly Returned[], options: ResultOptions): Promise<void> {
  const { machine, clock, memory, call, maxBytes } = options;
  try {
    const bytes = await readWithin(memory, call, (meter) =>
      meter.run(
        machine.read((view) => estimate(view, returned, maxBytes)),
        clock,
        call,
      ),
    );
    if (!memory.tryReserve(bytes)) await waitForMemory(memory, bytes, call);
  } catch (error) {
    if (!isStateReplaced(error)) throw error;
  }
}

function* estimate({ reader }: KvReadView, returned: readonly Returned[], maxBytes: number): Work<number> {
  let bytes = 0;
  let entries = 0;
  for (const { span, limit, keysOnly } of returned) {
    const end = entries + limit;
    for (const chunk of reader.scanBinary(span, { expected: limit })) {
      for (const { key, record } of chunk.slice(0, end - entries)) {
        bytes += ENTRY_BYTES + key.length + (keysOnly ? 0 : record.value.length);
        entries += 1;
      }
      if (bytes >= maxBytes) return RESULT_FACTOR * messageBytes(maxBytes, entries);
      if (entries === end) break;
      yield;
    }
  }
  return RESULT_FACTOR * messageBytes(bytes, entries);
}
