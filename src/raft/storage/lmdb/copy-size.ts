// Estimates the size of a tree after its rows have been copied to a new file. Scattered deletes free no page, because LMDB merges
// only pages that are less than a quarter full.

import type { LmdbFile, TreeInfo } from "./lmdb-file.js";
import { childPage, nodeBytes, nodeCount, nodeOffset, PAGE_HEADER_BYTES } from "./lmdb-page.js";

/** The pages are read synchronously, so only this many leaves are sampled, at even distances. */
const SAMPLES = 64;
/** Each node also has an offset in the page's header. */
const OFFSET_BYTES = 2;

/** The tree's pages must not be overwritten meanwhile. */
export function estimateCopyBytes(file: LmdbFile, tree: TreeInfo): number {
  const { root, depth, leafPages, branchPages, overflowPages } = tree;
  if (root === undefined) return 0;
  const page = Buffer.allocUnsafe(file.meta.pageBytes);
  const samples = Math.min(SAMPLES, Number(leafPages));
  let leavesNow = 0;
  let leavesInCopy = 0;
  for (let sample = 0; sample < samples; sample += 1) {
    let position = (sample + 0.5) / samples;
    // A leaf stands for more leaves the more siblings it and its ancestors have.
    let weight = 1;
    file.readPages(root, 1, page);
    for (let level = 1; level < depth; level += 1) {
      const children = nodeCount(page);
      const child = Math.floor(position * children);
      position = position * children - child;
      weight *= children;
      file.readPages(childPage(page, nodeOffset(page, child)), 1, page);
    }
    leavesNow += weight;
    leavesInCopy += weight * pagesInCopy(page);
  }
  const pages = (Number(leafPages) * leavesInCopy) / leavesNow + Number(branchPages + overflowPages);
  return pages * file.meta.pageBytes;
}

/** Returns the pages that the rows of a leaf take in a copy, usually a fraction of one. */
function pagesInCopy(leaf: Buffer): number {
  const rows = nodeCount(leaf);
  let bytes = 0;
  for (let at = 0; at < rows; at += 1) bytes += nodeBytes(leaf, nodeOffset(leaf, at)) + OFFSET_BYTES;
  const rowsThatFit = Math.floor(((leaf.length - PAGE_HEADER_BYTES) * rows) / bytes);
  // When LMDB splits a full page to append a row, it also moves the last row to the new page.
  return rows / Math.max(1, rowsThatFit - 1);
}
