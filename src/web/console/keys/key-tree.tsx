// A tree of folders and keys. Each level is loaded when it is expanded, and again when its keys change.

import { useEffect, useMemo, useState } from "preact/hooks";
import { revealOnMount } from "../parts/focus.js";
import { type Loaded, useLoaded } from "../parts/use-loaded.js";
import { pause } from "../parts/use-polled.js";
import { linkTo } from "../router.js";
import { sortsBefore, visibleName } from "./key-names.js";
import { type Level, listLevel, peek, ROWS_PER_PAGE, type Row, rowOf } from "./listing.js";
import type { KeysChange, KeysListener } from "./use-changes.js";

/** Collects the changes of a busy store between two loads of a level. */
const RELOAD_PAUSE_MS = 500;

export interface BranchProps {
  readonly prefix: string;
  /** The key that is open. */
  readonly selected: string;
  /** Changes when the user has added or deleted a key, or reloads the tree. */
  readonly version: number;
  readonly listeners: Set<KeysListener>;
}

export function Branch(branch: BranchProps) {
  const { prefix, selected } = branch;
  const [maxRows, setMaxRows] = useState(ROWS_PER_PAGE);
  const loaded = useLevel(branch, prefix, maxRows);
  const level = loaded.value;
  const failure = loaded.kind === "failed" && <p class="tree-note bad-text">{loaded.why}</p>;
  if (level === undefined) return failure || <p class="tree-note">Loading …</p>;
  const { rows, next } = level;
  if (rows.length === 0)
    return failure || <p class="tree-note">{prefix === "" ? "The store is empty." : "No keys."}</p>;
  const isGrowing = rows.length < maxRows;
  const open = selected !== "" && selected.startsWith(prefix) ? rowOf(selected, prefix).name : undefined;
  const isBeyond = open !== undefined && !rows.some(({ name }) => name === open);
  return (
    <>
      {failure}
      <Rows rows={rows} branch={branch} />
      {next !== undefined && (
        <>
          <button
            type="button"
            class="quiet more"
            disabled={isGrowing}
            onClick={() => setMaxRows(maxRows + ROWS_PER_PAGE)}
          >
            {isGrowing ? "Loading …" : "Show more"}
          </button>
          {isBeyond && <DistantRow name={open} branch={branch} />}
        </>
      )}
    </>
  );
}

/** Loads rows of a level, and keeps them current. A change never cancels a load, or a busy store would show nothing. */
function useLevel(
  { prefix, version, listeners }: BranchProps,
  start: string,
  maxRows: number,
): Loaded<Level> {
  const [reloads, setReloads] = useState(0);
  const [isOutdated, setOutdated] = useState(false);
  const loader = useMemo(() => new LevelLoader(prefix, start), [prefix, start, version]);
  const loaded = useLoaded((signal) => loader.load(maxRows, signal), [loader, maxRows, reloads]);
  useEffect(() => {
    const listener: KeysListener = (change) => {
      if (loader.note(change)) setOutdated(true);
    };
    listeners.add(listener);
    return () => void listeners.delete(listener);
  }, [loader, listeners]);
  const isDue = isOutdated && loaded.kind === "ready";
  useEffect(() => {
    if (!isDue) return;
    const end = new AbortController();
    void pause(end.signal, RELOAD_PAUSE_MS).then(() => {
      if (end.signal.aborted) return;
      setOutdated(false);
      setReloads(reloads + 1);
    });
    return () => end.abort();
  }, [isDue, reloads]);
  return loaded;
}

/** Shows the row of the open key, if it exists, without the rows before it. There may be millions of those. */
function DistantRow({ name, branch }: { readonly name: string; readonly branch: BranchProps }) {
  const rows = useLevel(branch, name, 1).value?.rows ?? [];
  return <Rows rows={rows.filter((row) => row.name === name)} branch={branch} />;
}

function Rows({ rows, branch }: { readonly rows: readonly Row[]; readonly branch: BranchProps }) {
  const { prefix, selected } = branch;
  return (
    <ul class="tree">
      {rows.map(({ kind, name }) =>
        kind === "folder" ? (
          <Folder key={`/${name}`} name={name} branch={branch} />
        ) : (
          <li key={name}>
            <a
              href={linkTo("keys", name)}
              aria-current={name === selected ? "true" : undefined}
              ref={name === selected ? revealOnMount : null}
            >
              <bdi>{visibleName(name.slice(prefix.length)) || "(no name)"}</bdi>
            </a>
          </li>
        ),
      )}
    </ul>
  );
}

function Folder({ name, branch }: { readonly name: string; readonly branch: BranchProps }) {
  const holdsSelected = branch.selected.startsWith(name);
  const [isOpen, setOpen] = useState(holdsSelected);
  useEffect(() => {
    if (holdsSelected) setOpen(true);
  }, [holdsSelected]);
  return (
    <li>
      <button type="button" class="folder" aria-expanded={isOpen} onClick={() => setOpen(!isOpen)}>
        <bdi>{visibleName(name.slice(branch.prefix.length))}</bdi>
      </button>
      {isOpen && <Branch {...branch} prefix={name} />}
    </li>
  );
}

/** Loads one level of the tree. Listing it can take a request for each folder, so rows are kept until a change affects them. */
class LevelLoader {
  #level: Level | undefined;
  /** The rows in which keys were created or deleted since the last load began. */
  readonly #changed = new Set<string>();
  #missedUpTo = 0n;

  /** @param start the first key of the level */
  constructor(
    private readonly prefix: string,
    private readonly start: string,
  ) {}

  /** Records a change for the next load, and returns whether it can affect this level. */
  note({ keys, missedUpTo }: Omit<KeysChange, "deleted">): boolean {
    const own = keys.filter((key) => key.startsWith(this.prefix));
    for (const key of own) this.#changed.add(rowOf(key, this.prefix).name);
    this.#missedUpTo = missedUpTo ?? this.#missedUpTo;
    return own.length > 0 || missedUpTo !== undefined;
  }

  async load(maxRows: number, signal: AbortSignal): Promise<Level> {
    const [known, changed] = [this.#level, [...this.#changed]];
    // If this load fails, the next one lists everything.
    this.#level = undefined;
    this.#changed.clear();
    const isCurrent =
      known !== undefined &&
      known.revision >= this.#missedUpTo &&
      (await this.#keeps(known, changed, signal));
    const level = isCurrent
      ? await this.#extend(known, maxRows, signal)
      : await listLevel(this.prefix, this.start, signal, maxRows);
    signal.throwIfAborted();
    this.#level = level;
    return level;
  }

  /** Returns true if all changes are beyond the listed rows, or within listed folders that still exist. */
  async #keeps({ rows, next }: Level, names: readonly string[], signal: AbortSignal): Promise<boolean> {
    const changed = names.filter((name) => next === undefined || !sortsBefore(next, name));
    const folders = new Set(rows.flatMap(({ kind, name }) => (kind === "folder" ? name : [])));
    if (!changed.every((name) => folders.has(name))) return false;
    for (const name of changed) if ((await peek(name, signal)).isEmpty) return false;
    return true;
  }

  async #extend(known: Level, maxRows: number, signal: AbortSignal): Promise<Level> {
    const missing = maxRows - known.rows.length;
    if (known.next === undefined || missing <= 0) return known;
    const { rows, next } = await listLevel(this.prefix, known.next, signal, missing);
    return { ...known, rows: [...known.rows, ...rows], next };
  }
}
