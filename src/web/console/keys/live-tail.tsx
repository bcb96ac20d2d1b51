// Shows changes as they happen, newest first.

import { type CallOptions, Code, ConnectError } from "@connectrpc/connect";
import { useEffect, useRef, useState } from "preact/hooks";
import { type KeyValue, type WatchEvent, WatchEvent_Kind } from "../../../gen/service_pb.js";
import { kv, messageOf, reasonOf } from "../calls.js";
import { count } from "../parts/format.js";
import { untilSilent } from "../parts/until-silent.js";
import { pause } from "../parts/use-polled.js";
import { linkTo } from "../router.js";
import { visibleName } from "./key-names.js";
import { readFresh } from "./read-fresh.js";
import { preview } from "./value-forms.js";

/** These codes mean that the user has no access, so a retry does not help. */
const PERMANENT_CODES: readonly Code[] = [Code.PermissionDenied, Code.Unauthenticated];
const KEPT = 200;
const SHOWN_EVERY_MS = 250;
/** The node sends a progress notification every ten seconds. */
const SILENCE = { betweenMs: 25_000 };

interface Line {
  readonly id: string;
  /** The time of the write, as far as it is known. */
  readonly at: string;
  readonly isDeleted: boolean;
  readonly entry: KeyValue;
}

/** Watches the changes below a prefix, and reconnects when the stream ends. */
function useChanges(prefix: string) {
  const [problem, setProblem] = useState<string>();
  const [isOpen, setOpen] = useState(false);
  /** The time at which changes were missed. Undefined if none were. */
  const [gapAt, setGapAt] = useState<string>();
  const newest = useRef<readonly Line[]>([]);
  useEffect(() => {
    const end = new AbortController();
    const { signal } = end;
    /** The next revision to watch. 0 starts at the current one. */
    let next = 0n;
    const listen = async () => {
      const range = { range: { case: "prefix", value: prefix } } as const;
      // Drop the events of a partly received revision, because the node sends all of them again.
      if (next > 0n) newest.current = newest.current.filter(({ entry }) => entry.modRevision < next);
      const missedUpTo = next > 0n ? await revisionNow(prefix, signal) : 0n;
      const watch = (call: CallOptions) => kv.watch({ range, fromRevision: next }, call);
      for await (const { events, revision } of untilSilent(watch, signal, SILENCE)) {
        setOpen(true);
        setProblem(undefined);
        newest.current = [...linesOf(events, missedUpTo).reverse(), ...newest.current].slice(0, KEPT);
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
  }, [prefix]);
  return { newest, isOpen, problem, gapAt };
}

export function LiveTail({ prefix }: { readonly prefix: string }) {
  const { newest, isOpen, problem, gapAt } = useChanges(prefix);
  const [lines, setLines] = useState<readonly Line[]>([]);
  const [isPaused, setPaused] = useState(false);
  useEffect(() => {
    if (isPaused) return;
    // Limit the render rate, because users can read only a few changes however many arrive.
    const timer = setInterval(() => setLines(newest.current), SHOWN_EVERY_MS);
    return () => clearInterval(timer);
  }, [isPaused, newest]);
  return (
    <section class="panel tail" aria-label="Live changes">
      <header>
        <h2>
          Live <span class={isOpen ? "badge good" : "badge"}>{isOpen ? "listening" : "not connected"}</span>
        </h2>
        {lines.length > 0 && (
          <button type="button" class="quiet" aria-pressed={isPaused} onClick={() => setPaused(!isPaused)}>
            {isPaused ? "Resume" : "Pause"}
          </button>
        )}
      </header>
      {problem !== undefined && <p class="notice bad">{problem}</p>}
      {gapAt !== undefined && (
        <p class="notice">Some changes before {gapAt} are missing, because they were compacted.</p>
      )}
      {lines.length === 0 && problem === undefined && (
        <p class="muted">
          Every change {prefix === "" ? "to the store" : `below ${visibleName(prefix)}`} is shown here from
          now on.
        </p>
      )}
      <ol>
        {lines.map(({ id, at, isDeleted, entry }) => (
          <li key={id}>
            <span class="muted">
              {at} · {count(entry.modRevision)}
            </span>
            <span class={isDeleted ? "badge bad" : "badge"}>{isDeleted ? "deleted" : "set"}</span>
            <a class="mono" href={linkTo("keys", entry.key)}>
              <bdi>{visibleName(entry.key)}</bdi>
            </a>
            {!isDeleted && <code>{preview(entry.value)}</code>}
          </li>
        ))}
      </ol>
    </section>
  );
}

async function revisionNow(prefix: string, signal: AbortSignal): Promise<bigint> {
  const range = { range: { case: "prefix", value: prefix } } as const;
  const { revision } = await readFresh((consistency, timeoutMs) =>
    kv.range({ range, limit: 1, keysOnly: true, consistency }, { signal, timeoutMs }),
  );
  return revision;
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
