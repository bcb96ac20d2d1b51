// Searches key names for a text. Scans the whole store page by page until it has found enough keys.

import { useEffect, useState } from "preact/hooks";
import { isTransient, messageOf } from "../calls.js";
import { count } from "../parts/format.js";
import { pause } from "../parts/use-polled.js";
import { linkTo } from "../router.js";
import { visibleName } from "./key-names.js";
import { type Found, matches, search } from "./listing.js";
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
    // A scan reads the whole store, so deletions are subtracted from its result instead of starting another.
    const gone = new Set<string>();
    const show = (result: Found) => {
      scanned = result;
      setFound({ ...result, keys: result.keys.filter((key) => !gone.has(key)) });
    };
    const listener: KeysListener = ({ keys, deleted, missedUpTo }) => {
      if (missedUpTo !== undefined) setGaps(gaps + 1);
      const relevant = keys.filter((key) =>
        scanned.isDone ? scanned.keys.includes(key) : matches(key, text),
      );
      for (const key of relevant) {
        if (deleted.has(key)) gone.add(key);
        else gone.delete(key);
      }
      if (relevant.length > 0) show(scanned);
    };
    listeners.add(listener);
    const run = async () => {
      const before: Found[] = [];
      for (const [at, prefix] of prefixes.entries()) {
        for await (const part of search(prefix, text, signal)) {
          const all = [...before, part];
          setProblem(undefined);
          show({
            keys: all.flatMap(({ keys }) => keys),
            searched: all.reduce((sum, { searched }) => sum + searched, 0),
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
          show(NOTHING);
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
  const found = `${count(keys.length)} ${keys.length === 1 ? "key" : "keys"} found in ${count(searched)}`;
  if (!isDone) return `${found} …`;
  return isCut ? `${found}. There may be more: type more of the name.` : found;
}
