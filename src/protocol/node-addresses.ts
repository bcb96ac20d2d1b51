// Shows people the addresses of nodes that have random ids. It works on finished text, so no message needs to know them.

import type { MetricsResponse } from "../gen/raftnode/metrics_pb.js";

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

/** Returns the addresses of these nodes, and of the members that they know. The newest membership takes precedence. */
export function addressesOf(
  nodes: readonly Pick<MetricsResponse, "id" | "membership" | "addressList">[],
): NodeAddresses {
  const members = nodes
    .flatMap(({ membership }) => membership ?? [])
    .sort((one, other) => Number(one.index - other.index))
    .flatMap((membership) => membership.members);
  const own = nodes.flatMap(({ id, addressList }) =>
    addressList ? { id, address: addressList.advertise } : [],
  );
  return new Map([...own, ...members].map(({ id, address }) => [id, address]));
}
