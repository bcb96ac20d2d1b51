// Searches key names for a text. Scans the whole store page by page until it has found enough keys.

import { useEffect, useState } from "preact/hooks";
import { isTransient, messageOf } from "../calls.js";
import { count } from "../parts/format.js";
import { pause } from "../parts/use-polled.js";
import { linkTo } from "../router.js";
import { visibleName } from "./key-names.js";
import { type Found, matches, search, withChanges } from "./listing.js";
import type { KeysListener } from "./use-changes.js";

const TYPING_MS = 250;
const NOTHING: Found = { keys: [], searched: 0, isDone: false, isCut: false };

export interface KeySearchProps {
  readonly text: string;
  readonly prefixes: readonly string[];
  readonly selected: string;
  /** Changes when keys were added or deleted. */
  readonly version: number;
  readonly listeners: Set<KeysListener>;
}

export function KeySearch({ text, prefixes, selected, version, listeners }: KeySearchProps) {
  const [found, setFound] = useState(NOTHING);
  const [problem, setProblem] = useState<string>();
  /** How often the watch has missed changes. */
  const [gaps, setGaps] = useState(0);
  useEffect(() => {
    const end = new AbortController();
    const { signal } = end;
    let scanned = NOTHING;
    // A scan reads the whole store, so changes are applied to its result instead of starting another.
    const changes = new Map<string, boolean>();
    let hasStoreChanged = false;
    const show = (result: Found) => {
      const searched = result.isDone && hasStoreChanged ? undefined : result.searched;
      scanned = withChanges({ ...result, searched }, changes);
      // A scan that is still running may yet report a key that has been deleted.
      if (result.isDone) changes.clear();
      setFound(scanned);
    };
    const listener: KeysListener = ({ keys, deleted, missedUpTo }) => {
      if (missedUpTo !== undefined) setGaps(gaps + 1);
      if (keys.length === 0) return;
      hasStoreChanged = true;
      for (const key of keys) if (matches(key, text)) changes.set(key, !deleted.has(key));
      if (scanned !== NOTHING) show(scanned);
    };
    listeners.add(listener);
    const run = async () => {
      const before: Found[] = [];
      changes.clear();
      hasStoreChanged = false;
      for (const [at, prefix] of prefixes.entries()) {
        for await (const part of search(prefix, text, signal)) {
          const all = [...before, part];
          setProblem(undefined);
          show({
            keys: all.flatMap(({ keys }) => keys),
            searched: all.reduce((sum, { searched = 0 }) => sum + searched, 0),
            isDone: part.isDone && at === prefixes.length - 1,
            isCut: all.some(({ isCut }) => isCut),
          });
          if (part.isDone) before.push(part);
        }
      }
    };
    const follow = async () => {
      while (!signal.aborted) {
        try {
          await run();
          return;
        } catch (error) {
          if (signal.aborted) return;
          scanned = NOTHING;
          setFound(NOTHING);
          setProblem(messageOf(error));
          if (!isTransient(error)) return;
        }
        await pause(signal);
      }
    };
    // The results for the previous text stay on display, marked as incomplete.
    setFound((before) => ({ ...before, isDone: false }));
    const timer = setTimeout(() => void follow(), TYPING_MS);
    return () => {
      clearTimeout(timer);
      listeners.delete(listener);
      end.abort();
    };
  }, [text, prefixes.join("\0"), version, listeners, gaps]);
  return (
    <>
      <p class="tree-note" role="status">
        {problem ?? describe(found)}
      </p>
      <ul class="tree">
        {found.keys.map((key) => (
          <li key={key}>
            <a href={linkTo("keys", key)} aria-current={key === selected ? "true" : undefined}>
              <bdi>{visibleName(key)}</bdi>
            </a>
          </li>
        ))}
      </ul>
    </>
  );
}

function describe({ keys, searched, isDone, isCut }: Found): string {
  if (searched === 0 && !isDone) return "Searching …";
  const among = searched === undefined ? "" : ` in ${count(searched)}`;
  const found = `${count(keys.length)} ${keys.length === 1 ? "key" : "keys"} found${among}`;
  if (!isDone) return `${found} …`;
  return isCut ? `${found}. There may be more: type more of the name.` : found;
}
