// The Keys page: a key tree on one side and the open key on the other.

import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { linkTo } from "../router.js";
import type { Rights } from "../session.js";
import { KeyEditor } from "./key-editor.js";
import { folderOf, outermost, visibleName } from "./key-names.js";
import { KeySearch } from "./key-search.js";
import { Branch } from "./key-tree.js";
import { KeyView } from "./key-view.js";
import { LiveTail } from "./live-tail.js";
import { useChanges } from "./use-changes.js";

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
