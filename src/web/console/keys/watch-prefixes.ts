// Watches the keys below several prefixes on one connection. A watch covers one range, a token may have 64 prefixes, and a
// browser opens only six connections to a node.

import { type CallOptions, Code, ConnectError } from "@connectrpc/connect";
import type { WatchResponse } from "../../../gen/raftnode/kv_pb.js";
import { kv } from "../calls.js";
import { untilSilent } from "../parts/until-silent.js";
import { pause } from "../parts/use-polled.js";
import { peek } from "./listing.js";

/** By default, the node sends a progress notification every ten seconds. */
const SILENCE = { betweenMs: 25_000 };
/** The shortest interval that the node accepts. */
const QUICK_PROGRESS_MS = 100;

/** A batch means that all events up to `revision` have been delivered. */
type Batch = Pick<WatchResponse, "events" | "revision">;

/**
 * The events of different prefixes may arrive out of order.
 * @param prefixes must not overlap
 * @param fromRevision 0 starts at the current revision
 */
export function watchPrefixes(
  prefixes: readonly string[],
  fromRevision: bigint,
  signal: AbortSignal,
): AsyncIterable<Batch> {
  const [first = ""] = prefixes;
  return prefixes.length > 1
    ? watchInTurns(prefixes, fromRevision, signal)
    : watch(first, { fromRevision }, signal);
}

/** Polls the store's revision, and brings one prefix after the other up to it. */
async function* watchInTurns(
  prefixes: readonly string[],
  fromRevision: bigint,
  signal: AbortSignal,
): AsyncGenerator<Batch> {
  const [first = ""] = prefixes;
  for (let next = fromRevision; !signal.aborted; await pause(signal)) {
    const { revision } = await peek(first, signal);
    if (next === 0n) next = revision + 1n;
    if (revision >= next) {
      for (const prefix of prefixes) yield* changesBetween(prefix, next, revision, signal);
      next = revision + 1n;
    }
    yield { events: [], revision: next - 1n };
  }
}

/** Both revisions are inclusive. The batches do not advance the revision, because other prefixes may still be behind. */
async function* changesBetween(
  prefix: string,
  fromRevision: bigint,
  toRevision: bigint,
  signal: AbortSignal,
): AsyncGenerator<Batch> {
  const end = new AbortController();
  const options = { fromRevision, progressIntervalMs: QUICK_PROGRESS_MS };
  try {
    for await (const batch of watch(prefix, options, AbortSignal.any([signal, end.signal]))) {
      const events = batch.events.filter(
        ({ entry }) => entry !== undefined && entry.modRevision <= toRevision,
      );
      yield { events, revision: fromRevision - 1n };
      if (batch.revision >= toRevision) return;
    }
  } finally {
    // Leaving the loop does not cancel the call.
    end.abort();
  }
  throw new ConnectError("the node has ended the watch", Code.Unavailable);
}

function watch(
  prefix: string,
  options: { readonly fromRevision: bigint; readonly progressIntervalMs?: number },
  signal: AbortSignal,
): AsyncIterable<Batch> {
  const range = { range: { case: "prefix", value: prefix } } as const;
  return untilSilent((call: CallOptions) => kv.watch({ range, ...options }, call), signal, SILENCE);
}
