// Names nodes in messages.

/** Formats ids as `node 1` or `nodes 1, 2`. */
export function nodesNamed(ids: readonly (bigint | string)[]): string {
  return `${ids.length === 1 ? "node" : "nodes"} ${ids.join(", ")}`;
}
