// Where clients reach each member: nodes that have a listener for clients alone say so when they are asked.

import type { NodeId } from "../../core/types.js";
import { RaftMetricsService } from "../../gen/service_pb.js";
import type { Membership } from "../../node/membership/membership.js";
import type { Clock } from "../../node/ports.js";
import type { PeerDialer } from "../leader/forwarding.js";
import { callUnary } from "../unary.js";

export interface ClientsAddressesOptions {
  /** A RaftNode fits. */
  readonly node: { readonly id: NodeId; readonly membership: Membership };
  /** Of this node, for clients that reach it at its address in the membership; undefined: clients come there. */
  readonly ownAt: (address: string) => string | undefined;
  readonly dialer: PeerDialer;
  readonly clock: Clock;
}

type Addresses = ReadonlyMap<string, string>;

const KEPT_MS = 5_000;
/** Clients wait for it. */
const RESPONSE_TIMEOUT_MS = 500;

export class ClientsAddresses {
  readonly #options: ClientsAddressesOptions;
  #known: Addresses = new Map();
  #asked:
    | { readonly membership: Membership; readonly atMs: number; readonly found: Promise<Addresses> }
    | undefined;

  constructor(options: ClientsAddressesOptions) {
    this.#options = options;
  }

  /**
   * By the address in the membership. Never fails: a node that does not answer keeps its last address, or the one in the
   * membership.
   */
  async list(): Promise<ReadonlyMap<string, string>> {
    const { node, clock } = this.#options;
    const { membership } = node;
    const nowMs = clock.nowMs();
    if (this.#asked?.membership !== membership || nowMs - this.#asked.atMs >= KEPT_MS) {
      this.#asked = { membership, atMs: nowMs, found: this.#ask(membership) };
    }
    return this.#asked.found;
  }

  async #ask(membership: Membership): Promise<Addresses> {
    const found = [...membership.addresses].map(async ([id, address]): Promise<[string, string]> => {
      return [address, (await this.#askOne(id, address)) ?? this.#known.get(address) ?? address];
    });
    const addresses = new Map(await Promise.all(found));
    // Newer members may have been asked meanwhile, and have answered sooner.
    if (this.#asked?.membership === membership) this.#known = addresses;
    return addresses;
  }

  /** Undefined: it did not answer. */
  async #askOne(id: NodeId, address: string): Promise<string | undefined> {
    const { node, ownAt, dialer } = this.#options;
    if (id === node.id) return ownAt(address) ?? address;
    try {
      const call = { timeoutMs: RESPONSE_TIMEOUT_MS };
      const answer = await callUnary(dialer.dial(address), RaftMetricsService.method.metrics, {}, call);
      return answer.id === id ? answer.clientsAddress || address : undefined;
    } catch {
      return undefined;
    }
  }
}
