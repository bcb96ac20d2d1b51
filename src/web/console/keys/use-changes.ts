// Watches the store, for the list of live changes and for the tree of keys.

import { Code, ConnectError } from "@connectrpc/connect";
import { useEffect, useRef, useState } from "preact/hooks";
import { type KeyValue, type WatchEvent, WatchEvent_Kind } from "../../../gen/raftnode/kv_pb.js";
import { messageOf, reasonOf } from "../calls.js";
import { pause } from "../parts/use-polled.js";
import { peek } from "./listing.js";
import { watchPrefixes } from "./watch-prefixes.js";

/** These codes mean that the user has no access, so a retry does not help. */
const PERMANENT_CODES: readonly Code[] = [Code.PermissionDenied, Code.Unauthenticated];
const KEPT = 200;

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
