// Shows changes as they happen, newest first.

import { useEffect, useState } from "preact/hooks";
import { count } from "../parts/format.js";
import { linkTo } from "../router.js";
import { visibleName } from "./key-names.js";
import type { Changes } from "./use-changes.js";
import { preview } from "./value-forms.js";

const SHOWN_EVERY_MS = 250;

export interface LiveTailProps {
  readonly prefixes: readonly string[];
  readonly changes: Changes;
}

export function LiveTail({ prefixes, changes }: LiveTailProps) {
  const scope = prefixes.includes("") ? "to the store" : `below ${prefixes.map(visibleName).join(", ")}`;
  const { newest, isOpen, problem, gapAt } = changes;
  const [lines, setLines] = useState(newest.current);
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
        <p class="muted">Every change {scope} is shown here from now on.</p>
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
