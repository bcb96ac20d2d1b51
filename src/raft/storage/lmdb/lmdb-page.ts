// The layout of an LMDB page: page flags, node flags, and the offsets of a node's fields.

export const PAGE_HEADER_BYTES = 24;
/** Page types. */
export const BRANCH_FLAG = 0x01;
export const LEAF_FLAG = 0x02;
export const OVERFLOW_FLAG = 0x04;
export const META_FLAG = 0x08;

export const NODE_HEADER_BYTES = 8;
/** Node types: the value is on overflow pages, or describes another tree. */
export const BIG_DATA_FLAG = 0x01;
export const SUB_TREE_FLAG = 0x02;
/** An overflow reference holds a page number, a transaction and a page count. */
const OVERFLOW_REFERENCE_BYTES = 24;
/** Deeper than any tree of 2^64 pages. */
export const MAX_TREE_DEPTH = 32;

export function isLeaf(page: Buffer): boolean {
  return page.readUInt16LE(18) === LEAF_FLAG;
}

export function nodeCount(page: Buffer): number {
  return page.readUInt16LE(20) >> 1;
}

/** Returns the offset of node number `at` in a page. */
export function nodeOffset(page: Buffer, at: number): number {
  return page.readUInt16LE(PAGE_HEADER_BYTES + 2 * at) + PAGE_HEADER_BYTES;
}

export function nodeKeyBytes(page: Buffer, node: number): number {
  return page.readUInt16LE(node + 6);
}

export function nodeKey(page: Buffer, node: number): Buffer {
  const start = node + NODE_HEADER_BYTES;
  return page.subarray(start, start + nodeKeyBytes(page, node));
}

/** Returns the size of a node within its page. */
export function nodeBytes(page: Buffer, node: number): number {
  const headBytes = NODE_HEADER_BYTES + nodeKeyBytes(page, node);
  if (!isLeaf(page)) return headBytes;
  const isBig = (nodeFlags(page, node) & BIG_DATA_FLAG) !== 0;
  return headBytes + (isBig ? OVERFLOW_REFERENCE_BYTES : nodeValueBytes(page, node));
}

/** Returns the flags of a leaf node. */
export function nodeFlags(page: Buffer, node: number): number {
  return page.readUInt16LE(node + 4);
}

/** Returns the size of a leaf node's value, whether it is inline or on overflow pages. */
export function nodeValueBytes(page: Buffer, node: number): number {
  return page.readUInt16LE(node) + page.readUInt16LE(node + 2) * 0x1_0000;
}

/** Returns the page that a branch node points to. */
export function childPage(page: Buffer, node: number): number {
  return nodeValueBytes(page, node) + page.readUInt16LE(node + 4) * 0x1_0000_0000;
}

/** Returns the number of overflow pages for a value that does not fit into a leaf. */
export function overflowPageCount(valueBytes: number, pageBytes: number): number {
  return Math.floor((PAGE_HEADER_BYTES - 1 + valueBytes) / pageBytes) + 1;
}

/** Returns the transaction that has written the page that begins at `at`. */
export function pageTransaction(bytes: Buffer, at = 0): bigint {
  return bytes.readBigUInt64LE(at + 8);
}
