// Validates the option `addresses`, with which a node takes its id from its data folder and finds its cluster by itself.

import { randomInt } from "node:crypto";
import type { NodeId } from "../../raft/core/types.js";
import { MAX_MEMBERS } from "../../raft/runtime/bootstrap/initialize.js";
import {
  type CreateError,
  formatAddress,
  readAddress,
  requireDialable,
  trimAddresses,
} from "../../rpc/dialing/address.js";
import { isSameAddress } from "../../util/same-address.js";
import { shown } from "../../util/shown.js";

/** The options with which a node forms or joins its cluster by itself. They take the place of `id` and `members`. */
export interface AddressListOptions {
  /**
   * The `host:port` of every node, including this one. Empty nodes form a cluster once all of them respond with the same list. An
   * empty node joins a cluster that exists, and replaces the member that had its address. So the addresses must be stable.
   */
  readonly addresses: readonly string[];
  /** The `host:port` at which the others reach this node, as it is written in `addresses`. */
  readonly advertise: string;
  readonly id?: undefined;
  readonly members?: undefined;
}

/** The options `Options` with `addresses` in place of `id` and `members`. */
export type WithAddresses<Options> = Omit<Options, keyof AddressListOptions> & AddressListOptions;

export type AddressList = Pick<AddressListOptions, "addresses" | "advertise">;

/** Nine digits are easy to read, and two folders get the same id once in 900 million times. Their peers then reject the newer. */
const NEW_IDS = { from: 100_000_000, below: 1_000_000_000 };

/** Returns an id for an empty folder. */
export function newNodeId(): NodeId {
  return BigInt(randomInt(NEW_IDS.from, NEW_IDS.below));
}

/** Beside an `id`, `addresses` is not even read: a program may pass its whole configuration, with a property of that name. */
export function usesAddresses<Options extends { readonly id?: unknown }>(
  options: Options,
): options is Extract<Options, AddressListOptions> {
  return options.id === undefined && Reflect.get(options, "addresses") !== undefined;
}

/** Accepts `unknown` values, because callers may be plain JavaScript. */
export function readAddressList(
  { addresses: given, advertise, members }: Partial<Record<"addresses" | "advertise" | "members", unknown>>,
  createError: CreateError,
): AddressList {
  if (members !== undefined)
    throw createError("addresses and members are alternatives: pass only one of them");
  if (!Array.isArray(given) || given.length === 0 || !given.every(isText)) {
    throw createError(
      `addresses must list the host:port of every node, as in ["127.0.0.1:7001"], got ${shown(given)}`,
    );
  }
  const addresses = trimAddresses(given);
  if (addresses.length > MAX_MEMBERS)
    throw createError(`addresses lists ${addresses.length} nodes, at most ${MAX_MEMBERS} are allowed`);
  for (const [at, address] of addresses.entries()) {
    requireDialable(address, "addresses:", createError);
    if (addresses.slice(0, at).some((earlier) => isSameAddress(earlier, address)))
      throw createError(`addresses lists ${address} twice`);
  }
  if (!isText(advertise) || !addresses.some((address) => isSameAddress(address, advertise.trim()))) {
    throw createError(
      `advertise must be the one of addresses (${addresses.join(", ")}) that leads to this node, got ${shown(advertise)}`,
    );
  }
  const dialable = (address: string): string =>
    formatAddress(readAddress(address, "addresses:", createError));
  return { addresses: addresses.map(dialable), advertise: dialable(advertise.trim()) };
}

function isText(value: unknown): value is string {
  return typeof value === "string";
}
