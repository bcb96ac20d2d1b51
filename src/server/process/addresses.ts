// The addresses at which a process is reached.

import { hostname } from "node:os";
import { invalid } from "../../raft/runtime/errors.js";
import type { AdvertisedAddress } from "../../raft/runtime/status/own-address.js";
import { formatAddress, type HostAndPort, splitAddress } from "../../rpc/dialing/address.js";
import { isSameAddress } from "../../util/same-address.js";
import { isLoopbackHost } from "../security/tls.js";
import type { CheckedHostOptions } from "./host-options.js";

type AddressOptions = Pick<CheckedHostOptions, "advertise" | "listen" | "http" | "clients">;

export function advertisedAddress({ advertise, listen }: AddressOptions): string {
  if (advertise !== undefined) return advertise;
  if (listen === undefined) {
    throw invalid("with `listen: false`, advertise must be the host:port at which peers reach your server");
  }
  return formatAddress({ host: isWildcard(listen.host) ? hostname() : listen.host, port: listen.port });
}

/** Returns undefined if the address is not known before the listener is open. */
export function advertisedOf(options: CheckedHostOptions): AdvertisedAddress | undefined {
  const { advertise, listen, isAdvertiseFromMembers = false } = options;
  if (advertise === undefined)
    return listen?.port ? { address: advertisedAddress(options), isDerived: true } : undefined;
  // `members` is for the first start, so it keeps the old address of a node that has moved.
  const listensThere = listen !== undefined && isSameAddress(formatAddress(listen), advertise);
  return { address: advertise, isDerived: isAdvertiseFromMembers && !listensThere };
}

/** Returns the client address for callers that reach the process at `address`, or undefined if there is none that they can reach. */
export function clientsAddressAt(
  address: string,
  { clients, advertiseClients }: Pick<CheckedHostOptions, "clients" | "advertiseClients">,
): string | undefined {
  return advertiseClients ?? listenerAddressAt(address, clients);
}

/** Returns the address of a listener for callers that reach the process at `address`, or undefined if they cannot reach it. */
export function listenerAddressAt(address: string, listener: HostAndPort | undefined): string | undefined {
  const reached = splitAddress(address);
  if (listener === undefined || "problem" in reached) return undefined;
  if (isLoopbackHost(listener.host) && !isLoopbackHost(reached.host)) return undefined;
  const host = isWildcard(listener.host) ? reached.host : listener.host;
  return formatAddress({ host, port: listener.port });
}

function isWildcard(host: string): boolean {
  return host === "0.0.0.0" || host === "::";
}

/** Returns all addresses of the process, by option name. */
export function addressesOf(options: AddressOptions): Readonly<Record<string, HostAndPort | undefined>> {
  const { listen, http, clients } = options;
  const advertised = splitAddress(advertisedAddress(options));
  return { listen, http, clients, advertise: "problem" in advertised ? undefined : advertised };
}
