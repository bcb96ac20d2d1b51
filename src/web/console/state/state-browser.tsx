// Shows the state of a typed machine, one level and one page at a time.

import { useState } from "preact/hooks";
import type { ReadStateResponse } from "../../../gen/service_pb.js";
import { admin, toGroup } from "../calls.js";
import { count } from "../parts/format.js";
import { useLoaded } from "../parts/use-loaded.js";

export interface StateBrowserProps {
  readonly path: readonly string[];
  readonly linkOf: (path: readonly string[]) => string;
  /** It is absent on a node with a single group. */
  readonly groupId?: bigint;
}

/** Give it a `key` that changes with the path, so that each level begins at its first page. */
export function StateBrowser({ path, linkOf, groupId }: StateBrowserProps) {
  /** The start of each page that was opened after the first. */
  const [starts, setStarts] = useState<readonly string[]>([]);
  const loaded = useLoaded(
    (signal) =>
      admin.readState(
        { path: [...path], start: starts.at(-1) ?? "" },
        { signal, ...(groupId !== undefined && toGroup(groupId)) },
      ),
    [starts],
  );
  const { value: page } = loaded;
  const next = loaded.kind === "ready" ? loaded.value.next : "";
  const openAt = (start: string): void => setStarts([...starts, start]);
  return (
    <section class="panel state">
      <header>
        <nav aria-label="Path">
          {["State", ...path].map((key, depth) => (
            <a key={depth} href={linkOf(path.slice(0, depth))}>
              <bdi>{key}</bdi>
            </a>
          ))}
        </nav>
        {page?.type === "table" && <KeySearch onSearch={openAt} />}
        <button type="button" onClick={() => setStarts([...starts])}>
          Reload
        </button>
      </header>
      {loaded.kind === "failed" && <p class="notice bad">{loaded.why}</p>}
      {loaded.kind === "loading" && page === undefined && <p class="loading">Loading …</p>}
      {page !== undefined && <Contents page={page} linkOf={(key) => linkOf([...path, key])} />}
      <footer>
        <span class="hint">{page && `This node's replica at index ${count(page.appliedIndex)}`}</span>
        <button type="button" disabled={starts.length === 0} onClick={() => setStarts(starts.slice(0, -1))}>
          Previous
        </button>
        <button type="button" disabled={next === ""} onClick={() => openAt(next)}>
          Next
        </button>
      </footer>
    </section>
  );
}

function KeySearch({ onSearch }: { readonly onSearch: (key: string) => void }) {
  const [text, setText] = useState("");
  const submit = (event: Event): void => {
    event.preventDefault();
    onSearch(text);
  };
  return (
    <form onSubmit={submit}>
      <input
        type="search"
        placeholder="Start at key"
        aria-label="Start at key"
        value={text}
        onInput={(event) => setText(event.currentTarget.value)}
      />
    </form>
  );
}

interface ContentsProps {
  readonly page: ReadStateResponse;
  readonly linkOf: (key: string) => string;
}

function Contents({ page: { value, rows }, linkOf }: ContentsProps) {
  if (value !== undefined) return <pre>{value}</pre>;
  if (rows.length === 0) return <p class="loading">There are no entries.</p>;
  return (
    <table>
      <thead>
        <tr>
          <th>Key</th>
          <th>Type</th>
          <th>Value</th>
        </tr>
      </thead>
      <tbody>
        {rows.map(({ key, type, preview }) => (
          <tr key={key}>
            <td class="mono">
              <a href={linkOf(key)}>{key}</a>
            </td>
            <td class="muted">{type}</td>
            <td class="mono">{preview}</td>
          </tr>
        ))}
      </tbody>
    </table>
  );
}
