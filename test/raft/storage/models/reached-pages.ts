// Lists the pages that an LMDB file's newest commit needs.

import assert from "node:assert/strict";
import { type LmdbFile, META_PAGES, type TreeInfo } from "../../../../src/raft/storage/lmdb/lmdb-file.js";
import { readTree, type TreeAuditor } from "../../../../src/raft/storage/lmdb/lmdb-tree.js";
import { PageSet } from "../../../../src/raft/storage/lmdb/page-set.js";

/** Includes the pages that hold the list of free pages. */
export function reachedPages(file: LmdbFile): number[] {
  const { lastPage, freeTree, mainTree } = file.meta;
  const used = new PageSet(lastPage);
  const auditor: TreeAuditor = {
    used,
    buffer: (_level, bytes) => Buffer.allocUnsafe(bytes),
    checkPage() {},
    checkOverflow() {},
  };
  const walk = (tree: TreeInfo): void => {
    for (const item of readTree(file, tree, undefined, auditor)) {
      if (item.kind === "damage") assert.fail(`${item.place} is damaged: ${item.problem}`);
      if (item.kind === "tree") walk(item.info);
    }
  };
  walk(freeTree);
  walk(mainTree);
  return Array.from({ length: lastPage + 1 - META_PAGES }, (_, at) => META_PAGES + at).filter((page) =>
    used.has(page),
  );
}
