// Shows the state of a typed machine, one level and one page at a time.

import { useLayoutEffect, useRef, useState } from "preact/hooks";
import type { ReadStateRequest, ReadStateResponse } from "../../../gen/raftnode/admin_pb.js";
import { admin, toGroup } from "../calls.js";
import { count } from "../parts/format.js";
import { useLoaded } from "../parts/use-loaded.js";

export interface StateBrowserProps {
  readonly path: readonly string[];
  readonly linkOf: (path: readonly string[]) => string;
  /** It is absent on a node with a single group. */
  readonly groupId?: bigint;
}

/** The start of a page: the `next` of the page before it, or a key that the user has typed. */
type PageStart = Pick<ReadStateRequest, "start" | "search">;

/** Where the user is, or last was, in one level. */
interface Place {
  /** The key that leads to this level. */
  readonly key: string | undefined;
  /** The start of each page that was opened after the first. */
  readonly starts: readonly PageStart[];
}

/** Remembers the page of each level on the path, so that going back from a row returns to its page. */
export function StateBrowser(props: StateBrowserProps) {
  const { path } = props;
  const [known, setKnown] = useState<readonly Place[]>([]);
  const keys = [undefined, ...path];
  const fork = keys.findIndex((key, depth) => known[depth]?.key !== key);
  const places = keys.map((key, depth) => ({
    key,
    starts: fork < 0 || depth < fork ? (known[depth]?.starts ?? []) : [],
  }));
  const setStarts = (starts: readonly PageStart[]) => setKnown(places.with(-1, { key: path.at(-1), starts }));
  return (
    <Level key={JSON.stringify(path)} {...props} starts={places.at(-1)?.starts ?? []} setStarts={setStarts} />
  );
}

interface LevelProps extends StateBrowserProps {
  readonly starts: readonly PageStart[];
  readonly setStarts: (starts: readonly PageStart[]) => void;
}

function Level({ path, linkOf, groupId, starts, setStarts }: LevelProps) {
  const [reloads, setReloads] = useState(0);
  const start = starts.at(-1);
  const loaded = useLoaded(
    (signal) =>
      admin.readState(
        { path: [...path], ...start },
        { signal, ...(groupId !== undefined && toGroup(groupId)) },
      ),
    [start, reloads],
  );
  const { value: page } = loaded;
  const next = loaded.kind === "ready" ? loaded.value.next : "";
  // A search that fails leaves no page, but must be corrected.
  const isTable = useRef(start?.search === true);
  isTable.current ||= page?.type === "table";
  const search = (text: string): void => {
    if (text !== "") setStarts([...starts, { start: text, search: true }]);
    else if (starts.some((each) => each.search)) setStarts([]);
  };
  const section = useRef<HTMLElement>(null);
  // The buttons are below the rows, and the pressed one may be disabled on the new page.
  const turnPage = (pages: readonly PageStart[]): void => {
    setStarts(pages);
    section.current?.focus({ preventScroll: true });
    section.current?.scrollIntoView({ block: "start" });
  };
  return (
    <section ref={section} class="panel state" tabIndex={-1}>
      <header>
        <nav aria-label="Path">
          {["State", ...path].map((key, depth) => (
            <a key={depth} href={linkOf(path.slice(0, depth))}>
              <bdi>{key}</bdi>
            </a>
          ))}
        </nav>
        {isTable.current && <KeySearch start={start} onSearch={search} />}
        <button type="button" onClick={() => setReloads(reloads + 1)}>
          Reload
        </button>
      </header>
      {loaded.kind === "failed" && <p class="notice bad">{loaded.why}</p>}
      {loaded.kind === "loading" && page === undefined && <p class="loading">Loading …</p>}
      {loaded.kind === "ready" && loaded.value.noSuchKey && (
        <p class="notice" role="status">
          There is no such key.{loaded.value.rows.length > 0 && " These rows follow where it would be."} Type
          a key as the table shows it, such as <code>ada</code>, <code>7</code> or <code>["ada",7n]</code>.
        </p>
      )}
      {page !== undefined && <Contents page={page} linkOf={(key) => linkOf([...path, key])} />}
      <footer>
        <span class="hint">{page && `This node's replica at index ${count(page.appliedIndex)}`}</span>
        <button type="button" disabled={starts.length === 0} onClick={() => turnPage(starts.slice(0, -1))}>
          Previous
        </button>
        <button
          type="button"
          disabled={next === ""}
          onClick={() => turnPage([...starts, { start: next, search: false }])}
        >
          Next
        </button>
      </footer>
    </section>
  );
}

interface KeySearchProps {
  /** The box shows a key only while the page that was found by it is open. */
  readonly start: PageStart | undefined;
  readonly onSearch: (key: string) => void;
}

function KeySearch({ start, onSearch }: KeySearchProps) {
  const [text, setText] = useState("");
  useLayoutEffect(() => setText(start?.search ? start.start : ""), [start]);
  const submit = (event: Event): void => {
    event.preventDefault();
    onSearch(text);
  };
  const type = (typed: string): void => {
    setText(typed);
    if (typed === "") onSearch("");
  };
  return (
    <form onSubmit={submit}>
      <input
        type="search"
        placeholder="Find a key"
        aria-label="Find a key"
        value={text}
        onInput={(event) => type(event.currentTarget.value)}
      />
    </form>
  );
}

interface ContentsProps {
  readonly page: ReadStateResponse;
  readonly linkOf: (key: string) => string;
}

function Contents({ page: { value, rows, noSuchKey }, linkOf }: ContentsProps) {
  if (value !== undefined) return <pre>{value}</pre>;
  if (rows.length === 0) return noSuchKey ? null : <p class="loading">There are no entries.</p>;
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
