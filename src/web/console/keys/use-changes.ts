// Watches the store, for the list of live changes and for the tree of keys.

import { type CallOptions, Code, ConnectError } from "@connectrpc/connect";
import { useEffect, useRef, useState } from "preact/hooks";
import {
  type KeyValue,
  type WatchEvent,
  WatchEvent_Kind,
  type WatchResponse,
} from "../../../gen/raftnode/kv_pb.js";
import { kv, messageOf, reasonOf } from "../calls.js";
import { untilSilent } from "../parts/until-silent.js";
import { pause } from "../parts/use-polled.js";
import { peek } from "./listing.js";

/** These codes mean that the user has no access, so a retry does not help. */
const PERMANENT_CODES: readonly Code[] = [Code.PermissionDenied, Code.Unauthenticated];
const KEPT = 200;
/** By default, the node sends a progress notification every ten seconds. */
const SILENCE = { betweenMs: 25_000 };
/** The shortest interval that the node accepts. */
const QUICK_PROGRESS_MS = 100;

export interface Line {
  readonly id: string;
  /** The time of the write, as far as it is known. */
  readonly at: string;
  readonly isDeleted: boolean;
  readonly entry: KeyValue;
}

export interface KeysChange {
  /** The keys that were created or deleted. */
  readonly keys: readonly string[];
  /** Those of them that do not exist after this change. */
  readonly deleted: ReadonlySet<string>;
  /** Set when the watch begins. It does not report the changes up to this revision. */
  readonly missedUpTo: bigint | undefined;
}

export type KeysListener = (change: KeysChange) => void;

export interface Changes {
  /** Newest first. A new change causes no render. */
  readonly newest: { readonly current: readonly Line[] };
  readonly isOpen: boolean;
  readonly problem: string | undefined;
  /** The time at which changes were missed. Undefined if none were. */
  readonly gapAt: string | undefined;
  readonly listeners: Set<KeysListener>;
}

/** Watches the changes below some prefixes, and reconnects when the stream ends. */
export function useChanges(prefixes: readonly string[]): Changes {
  const [problem, setProblem] = useState<string>();
  const [isOpen, setOpen] = useState(false);
  const [gapAt, setGapAt] = useState<string>();
  const newest = useRef<readonly Line[]>([]);
  const [listeners] = useState(() => new Set<KeysListener>());
  useEffect(() => {
    const end = new AbortController();
    const { signal } = end;
    /** The next revision to watch. 0 starts at the current one. */
    let next = 0n;
    const listen = async () => {
      // Drop the events of a partly received revision, because the node sends all of them again.
      if (next > 0n) newest.current = newest.current.filter(({ entry }) => entry.modRevision < next);
      const missedUpTo = next > 0n ? (await peek(prefixes[0] ?? "", signal)).revision : 0n;
      for await (const { events, revision } of watchPrefixes(prefixes, next, signal)) {
        setOpen(true);
        setProblem(undefined);
        newest.current = [...linesOf(events, missedUpTo).reverse(), ...newest.current]
          .sort((a, b) => Number(b.entry.modRevision - a.entry.modRevision))
          .slice(0, KEPT);
        const change = {
          keys: createdOrDeleted(events),
          deleted: deletedBy(events),
          missedUpTo: next === 0n ? revision : undefined,
        };
        for (const listener of listeners) listener(change);
        next = revision + 1n;
      }
    };
    const follow = async () => {
      while (!signal.aborted) {
        try {
          await listen();
        } catch (error) {
          if (signal.aborted) return;
          setOpen(false);
          setProblem(messageOf(error));
          if (PERMANENT_CODES.includes(ConnectError.from(error).code)) return;
          if (reasonOf(error) === "compacted") {
            next = 0n;
            setGapAt(new Date().toLocaleTimeString());
          }
        }
        // The node may have been stopped, and may come back.
        setOpen(false);
        await pause(signal);
      }
    };
    void follow();
    return () => end.abort();
  }, [prefixes.join("\0")]);
  return { newest, isOpen, problem, gapAt, listeners };
}

function createdOrDeleted(events: readonly WatchEvent[]): string[] {
  return events.flatMap(({ kind, entry }) =>
    entry !== undefined && (kind === WatchEvent_Kind.DELETE || entry.version === 1n) ? [entry.key] : [],
  );
}

function deletedBy(events: readonly WatchEvent[]): Set<string> {
  const deleted = new Set<string>();
  for (const { kind, entry } of events) {
    if (entry === undefined) continue;
    if (kind === WatchEvent_Kind.DELETE) deleted.add(entry.key);
    else deleted.delete(entry.key);
  }
  return deleted;
}

/** @param missedUpTo changes up to and including this revision were written while the console was disconnected */
function linesOf(events: readonly WatchEvent[], missedUpTo: bigint): Line[] {
  const now = new Date().toLocaleTimeString();
  return events.flatMap(({ kind, entry }) => {
    if (entry === undefined) return [];
    const { modRevision, key } = entry;
    const at = modRevision <= missedUpTo ? `before ${now}` : now;
    return [{ id: `${modRevision} ${key}`, at, isDeleted: kind === WatchEvent_Kind.DELETE, entry }];
  });
}

/** A batch means that all events up to `revision` have been delivered. */
type Batch = Pick<WatchResponse, "events" | "revision">;

/**
 * Watches the keys below several prefixes on one connection. A watch covers one range, a token may have 64 prefixes, and a browser opens
 * only six connections to a node.
 *
 * The events of different prefixes may arrive out of order.
 * @param prefixes must not overlap
 * @param fromRevision 0 starts at the current revision
 */
function watchPrefixes(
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
