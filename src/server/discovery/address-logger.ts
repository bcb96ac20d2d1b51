// Adds addresses to the log lines of a node with `addresses`, because the random ids of its peers mean little to people.

import { type NodeAddresses, withAddresses } from "../../protocol/node-addresses.js";
import type { RaftNode } from "../../raft/runtime/raft-node.js";
import type { Logger } from "../../util/logger.js";

/** Maps each field that holds the ids of nodes to the field that gets their addresses. */
const ADDRESS_FIELDS: ReadonlyMap<string, string> = new Map([
  ["peer", "peerAddress"],
  ["leaderId", "leaderAddress"],
  ["from", "fromAddress"],
  ["to", "toAddress"],
  ["voters", "voterAddresses"],
]);

export class AddressLogger implements Logger {
  #node: Pick<RaftNode, "membership"> | undefined;

  constructor(private readonly logger: Logger) {}

  /** Takes the addresses from this node's membership from now on. */
  follow(node: Pick<RaftNode, "membership">): void {
    this.#node = node;
  }

  debug(fields: object, message: string): void {
    this.logger.debug(fields, message);
  }

  info(fields: object, message: string): void {
    this.#log("info", fields, message);
  }

  warn(fields: object, message: string): void {
    this.#log("warn", fields, message);
  }

  error(fields: object, message: string): void {
    this.#log("error", fields, message);
  }

  #log(level: keyof Logger, fields: object, message: string): void {
    const addresses = this.#node?.membership.addresses ?? new Map();
    this.logger[level]({ ...fields, ...addressFields(fields, addresses) }, withAddresses(message, addresses));
  }
}

function addressFields(fields: object, addresses: NodeAddresses): object {
  const addressOf = (value: unknown): string | undefined =>
    [...addresses].find(([id]) => value === id || value === `${id}`)?.[1];
  const added = Object.entries(fields).flatMap(([name, value]) => {
    const field = ADDRESS_FIELDS.get(name);
    if (field === undefined) return [];
    const address = Array.isArray(value) ? value.map(addressOf) : addressOf(value);
    return address === undefined || Object.values(fields).includes(address) ? [] : [[field, address]];
  });
  return Object.fromEntries(added);
}
