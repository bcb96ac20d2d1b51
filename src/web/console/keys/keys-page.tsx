// The Keys page: a key tree on one side and the open key on the other.

import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { count } from "../parts/format.js";
import { linkTo, useRoute } from "../router.js";
import type { Rights } from "../session.js";
import { NEW_KEY_QUERY } from "./drafts.js";
import { KeyEditor } from "./key-editor.js";
import { folderOf, outermost, visibleName } from "./key-names.js";
import { KeySearch } from "./key-search.js";
import { Branch } from "./key-tree.js";
import { KeyView } from "./key-view.js";
import { useLeaderProbe } from "./read-fresh.js";
import { type Changes, useChanges } from "./use-changes.js";
import { preview } from "./value-forms.js";

const SHOWN_EVERY_MS = 250;

export interface KeysPageProps {
  readonly selected: string;
  readonly rights: Rights;
  /** True if the node no longer responds. The watch takes longer to notice that. */
  readonly isDown: boolean;
}

export function KeysPage({ selected, rights: { prefixes, writesKeys }, isDown }: KeysPageProps) {
  const [text, setText] = useState("");
  const [version, setVersion] = useState(0);
  /** The key that was open when the user started a new one. Undefined unless a new key is being created. */
  const [before, setBefore] = useState<string>();
  const isNew = before !== undefined;
  const roots = prefixes.length === 0 ? [""] : outermost(prefixes);
  const changes = useChanges(roots);
  useLeaderProbe(roots[0] ?? "");
  const show = (key: string) => {
    setBefore(undefined);
    location.hash = linkTo("keys", key);
  };
  const beginNew = () => {
    setBefore(selected);
    // Clear the selection, so that a click on the previously open key opens it again.
    location.hash = linkTo("keys");
  };
  useEffect(() => {
    if (selected !== "") setBefore(undefined);
  }, [selected]);
  const asksForNew = useRoute().query === NEW_KEY_QUERY;
  useEffect(() => {
    if (!asksForNew) return;
    if (writesKeys) setBefore((known) => known ?? "");
    location.replace(linkTo("keys"));
  }, [asksForNew]);
  const list = useRef<HTMLElement>(null);
  const opened = useRef("");
  useLayoutEffect(() => {
    // On a phone, the open key hid the list, which would otherwise reappear scrolled to the top.
    const link = selected === "" && opened.current !== "" ? linkTo("keys", opened.current) : undefined;
    if (link !== undefined)
      list.current?.querySelector(`a[href="${link}"]`)?.scrollIntoView({ block: "nearest" });
    opened.current = selected;
  }, [selected]);
  const loadAgain = () => setVersion((before) => before + 1);
  const open = (key: string, isSeen = true) => {
    loadAgain();
    if (isSeen) show(key);
  };
  return (
    <div class={selected === "" && !isNew ? "keys" : "keys has-open"}>
      <aside ref={list} class="panel browser">
        <div class="browser-tools">
          <input
            type="search"
            placeholder="Search keys"
            aria-label="Search keys"
            value={text}
            onInput={(event) => setText(event.currentTarget.value)}
          />
          <button
            type="button"
            class="quiet icon"
            title="Reload the keys"
            aria-label="Reload the keys"
            onClick={loadAgain}
          >
            ↻
          </button>
          {writesKeys && (
            <button type="button" onClick={beginNew}>
              New
            </button>
          )}
        </div>
        {text.trim() === "" ? (
          roots.map((root) => (
            <div key={root}>
              {/* The prefix may itself be a key, and the only one that the user may access. */}
              {root !== "" && (
                <p class="tree-note mono">
                  <a href={linkTo("keys", root)}>{visibleName(root)}</a>
                </p>
              )}
              <Branch prefix={root} selected={selected} version={version} listeners={changes.listeners} />
            </div>
          ))
        ) : (
          <KeySearch
            text={text.trim()}
            prefixes={roots}
            selected={selected}
            version={version}
            listeners={changes.listeners}
          />
        )}
      </aside>
      <div class="opened" tabIndex={-1}>
        {(selected !== "" || isNew) && (
          <a class="back" href={linkTo("keys")} onClick={() => setBefore(undefined)}>
            ← All keys
          </a>
        )}
        {isNew ? (
          <KeyEditor
            entry={undefined}
            name={folderOf(before) || (roots[0] ?? "")}
            onSaved={open}
            onCancel={() => show(before)}
          />
        ) : selected === "" ? (
          <LiveTail prefixes={roots} changes={{ ...changes, isOpen: changes.isOpen && !isDown }} />
        ) : (
          <KeyView key={selected} name={selected} mayWrite={writesKeys} onDeleted={() => open("")} />
        )}
      </div>
    </div>
  );
}

interface LiveTailProps {
  readonly prefixes: readonly string[];
  readonly changes: Changes;
}

/** Shows changes as they happen, newest first. */
function LiveTail({ prefixes, changes }: LiveTailProps) {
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
