// A tree of folders and keys. Each level is loaded when it is expanded.

import { useEffect, useState } from "preact/hooks";
import { messageOf } from "../calls.js";
import { useLoaded } from "../parts/use-loaded.js";
import { linkTo } from "../router.js";
import { visibleName } from "./key-names.js";
import { type Level, listLevel, type Row } from "./listing.js";

export interface BranchProps {
  readonly prefix: string;
  /** The key that is open. */
  readonly selected: string;
  /** Changes when keys were added or deleted. */
  readonly version: number;
}

export function Branch({ prefix, selected, version }: BranchProps) {
  const first = useLoaded((signal) => listLevel(prefix, prefix, signal), [prefix, version]);
  const [more, setMore] = useState<{ readonly after: Level | undefined; readonly pages: readonly Level[] }>();
  const [problem, setProblem] = useState<string>();
  const [isBusy, setBusy] = useState(false);
  const level = first.value;
  const failure = first.kind === "failed" && <p class="tree-note bad-text">{first.why}</p>;
  if (level === undefined) return failure || <p class="tree-note">Loading …</p>;
  if (level.rows.length === 0)
    return failure || <p class="tree-note">{prefix === "" ? "The store is empty." : "No keys."}</p>;
  // Ignore pages that were loaded after an earlier first page, because they are stale.
  const pages = more?.after === level ? more.pages : [];
  const { next } = pages.at(-1) ?? level;
  const loadMore = async (start: string) => {
    setProblem(undefined);
    setBusy(true);
    try {
      const page = await listLevel(prefix, start, AbortSignal.timeout(10_000));
      setMore({ after: level, pages: [...pages, page] });
    } catch (error) {
      setProblem(messageOf(error));
    }
    setBusy(false);
  };
  return (
    <>
      {failure}
      <ul class="tree">
        {[level, ...pages]
          .flatMap(({ rows }) => rows)
          .map((row) =>
            row.kind === "folder" ? (
              <Folder key={`/${row.name}`} row={row} prefix={prefix} selected={selected} version={version} />
            ) : (
              <li key={row.name}>
                <a href={linkTo("keys", row.name)} aria-current={row.name === selected ? "true" : undefined}>
                  <bdi>{visibleName(row.name.slice(prefix.length)) || "(no name)"}</bdi>
                </a>
              </li>
            ),
          )}
      </ul>
      {problem !== undefined && <p class="tree-note bad-text">{problem}</p>}
      {next !== undefined && (
        <button type="button" class="quiet more" disabled={isBusy} onClick={() => void loadMore(next)}>
          {isBusy ? "Loading …" : "Show more"}
        </button>
      )}
    </>
  );
}

interface FolderProps extends BranchProps {
  readonly row: Row;
}

function Folder({ row: { name }, prefix, selected, version }: FolderProps) {
  const holdsSelected = selected.startsWith(name);
  const [isOpen, setOpen] = useState(holdsSelected);
  useEffect(() => {
    if (holdsSelected) setOpen(true);
  }, [holdsSelected]);
  return (
    <li>
      <button type="button" class="folder" aria-expanded={isOpen} onClick={() => setOpen(!isOpen)}>
        <bdi>{visibleName(name.slice(prefix.length))}</bdi>
      </button>
      {isOpen && <Branch prefix={name} selected={selected} version={version} />}
    </li>
  );
}
