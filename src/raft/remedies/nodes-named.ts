// Names nodes in messages.

/** Formats ids as `node 1` or `nodes 1, 2`. */
export function nodesNamed(ids: readonly (bigint | string)[]): string {
  return `${ids.length === 1 ? "node" : "nodes"} ${ids.join(", ")}`;
}

/** The addresses of nodes, by id. */
export type NodeAddresses = ReadonlyMap<bigint, string>;

/** Matches `node 482915736`, or a list such as `voters 482915736, 905127384`. Ids that people choose are shorter. */
const RANDOM_IDS =
  /\b(?:node|member|voter|learner|leader|peer)s?(?: is)? \d{9}\b(?:(?:, | and )\d{9}\b)*(?! at | \()/gi;

/** Adds the address to the first mention of each node that has a random id, which means little to people. */
export function withAddresses(text: string, addresses: NodeAddresses): string {
  const mentioned = new Set<string>();
  return text.replace(RANDOM_IDS, (mention) =>
    mention.replace(/\d+/g, (id) => {
      const address = mentioned.has(id) ? undefined : addresses.get(BigInt(id));
      mentioned.add(id);
      return address ? `${id} (${address})` : id;
    }),
  );
}
