// Measures how much of an LMDB file holds data. Unused pages stay in the file for later writes.

import { META_PAGES } from "./lmdb-file.js";

export interface FileUsage {
  /** Size of the file, which shrinks only when the file is rewritten. */
  readonly fileBytes: number;
  /** Bytes in pages that hold data. */
  readonly usedBytes: number;
  /** Bytes in free pages, which later writes reuse. */
  readonly freeBytes: number;
}

interface WithStats {
  getStats(): object;
}

/** @param databases all databases in the file, including the root if it holds records of its own */
export function fileUsage(root: WithStats, databases: readonly WithStats[], pageBytes: number): FileUsage {
  const used = databases.reduce((pages, database) => pages + pagesOf(database.getStats()), META_PAGES);
  const total = numberIn(root.getStats(), "lastPageNumber") + 1;
  return {
    fileBytes: total * pageBytes,
    usedBytes: used * pageBytes,
    freeBytes: Math.max(0, total - used) * pageBytes,
  };
}

function pagesOf(stats: object): number {
  return (
    numberIn(stats, "treeBranchPageCount") +
    numberIn(stats, "treeLeafPageCount") +
    numberIn(stats, "overflowPages")
  );
}

function numberIn(stats: object, name: string): number {
  const value: unknown = Reflect.get(stats, name);
  return typeof value === "number" ? value : 0;
}
