// Runs a watch that has a stream to itself. It delivers the changes of a span of keys from a revision on, in order and exactly once.

import { create } from "@bufbuild/protobuf";
import { type WatchResponse, WatchResponseSchema } from "../../../gen/raftnode/kv_pb.js";
import type { NodeId } from "../../../raft/core/types.js";
import { RaftNodeError } from "../../../raft/runtime/errors.js";
import { type ResponseMemory, UNLIMITED_MEMORY } from "../../../rpc/memory/reservation.js";
import { Wakeup } from "../../../util/wakeup.js";
import { MemoryShortage } from "../ranges/read-memory.js";
import { WatchCursor, type WatchCursorOptions } from "./watch-cursor.js";

export interface WatchOptions extends Omit<WatchCursorOptions, "memory" | "endsWhenSlow"> {
  readonly signal: AbortSignal;
  /** Default: unlimited. */
  readonly memory?: ResponseMemory | undefined;
}

/**
 * Yields the responses of a watch, beginning with a progress mark. When `signal` fires, it ends with another one, from which a
 * client can resume on another node.
 * @throws the errors of `WatchCursor.step`
 */
export async function* watchChanges(options: WatchOptions): AsyncGenerator<WatchResponse> {
  const { history, signal, memory = UNLIMITED_MEMORY } = options;
  options.requireServing();
  if (options.fromRevision > 0n) history.requireNotCompacted(options.fromRevision);
  const wakeup = new Wakeup();
  const cursor = new WatchCursor({ ...options, memory, endsWhenSlow: true }, () => wakeup.wake());
  // A cancelled watch may be suspended at a `yield` and never resume, so it cannot wait for `finally`.
  const close = (): void => {
    cursor.close();
    wakeup.wake();
  };
  signal.addEventListener("abort", close, { once: true });
  try {
    yield create(WatchResponseSchema, { revision: cursor.next - 1n });
    while (!signal.aborted) {
      if (!cursor.isReady) {
        memory.release();
        await wakeup.wait();
        continue;
      }
      const slice = history.scheduler.next();
      if (slice !== undefined) await slice;
      const step = signal.aborted ? undefined : cursor.step();
      if (step instanceof MemoryShortage) await memory.reserve(step.bytes, signal);
      else if (step !== undefined) yield step;
    }
  } finally {
    signal.removeEventListener("abort", close);
    close();
  }
  const revision = cursor.unreported;
  if (revision === undefined) return;
  options.requireServing();
  yield create(WatchResponseSchema, { revision });
}

/** Yields the responses that a watch has built together. Their memory stays reserved until the last one is sent. */
export function* withReservation<T>(responses: readonly T[], memory: ResponseMemory): Generator<T> {
  let left = responses.length;
  for (const response of responses) {
    left -= 1;
    memory.keep(left > 0);
    yield response;
  }
}

/**
 * Returns an `interruption` for a node that gets no changes, so that its watches would wait forever. It fires if the node has no
 * leader, or is impaired, at two progress marks in a row.
 */
export function detectIsolation(node: {
  readonly leaderId: NodeId | undefined;
  readonly impairment?: { readonly message: string } | undefined;
}): () => Error | undefined {
  let wasCutOff = false;
  return () => {
    const { leaderId, impairment } = node;
    const isCutOff = leaderId === undefined || impairment !== undefined;
    const isIsolated = wasCutOff && isCutOff;
    wasCutOff = isCutOff;
    if (!isIsolated) return undefined;
    const problem = impairment?.message ?? "this node has had no leader for a while";
    return new RaftNodeError("noLeader", `${problem}: watch another one`);
  };
}
