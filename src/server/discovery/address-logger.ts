// Adds addresses to the log lines of a node with `addresses`, because the random ids of its peers mean little to people.

import { type NodeAddresses, withAddresses } from "../../raft/remedies/nodes-named.js";
import type { Logger } from "../../raft/runtime/ports.js";
import type { RaftNode } from "../../raft/runtime/raft-node.js";

/** The fields that hold the id of a node. `peer` gets a field `peerAddress`, and so on. */
const NODE_FIELDS = ["peer", "leader", "leaderId", "from", "to"];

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

function addressFields(fields: object, addresses: NodeAddresses): Record<string, string> {
  const added: Record<string, string> = {};
  for (const [id, address] of addresses) {
    if (Object.values(fields).includes(address)) continue;
    for (const name of NODE_FIELDS)
      if ([id, `${id}`].includes(Reflect.get(fields, name)))
        added[name.replace(/(Id)?$/, "Address")] = address;
  }
  return added;
}
