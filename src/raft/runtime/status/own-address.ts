// Notices that this node may run on a copy of another cluster's folder, as in a staging cluster made from volumes. The recorded
// addresses then lead to the original, which accepts the copy's clients as its own. A node that has moved looks the same, so it
// keeps running. Its clients are not given those addresses, and `Readiness` may report it.

import { isSameAddress } from "../../../util/same-address.js";
import type { NodeId } from "../../core/types.js";
import type { Peers } from "../membership/peers.js";
import type { NodeContext } from "../node-context.js";
import type { EventHub } from "./events.js";

/** The address at which a process expects to be reached. */
export interface AdvertisedAddress {
  readonly address: string;
  /** True if it was derived from other options, so that the recorded address may be the better one. */
  readonly isDerived: boolean;
}

interface OwnAddressContext extends Pick<NodeContext, "leaderId"> {
  readonly options: { readonly id: NodeId; readonly advertised?: AdvertisedAddress | undefined };
  readonly peers: Pick<Peers, "membership" | "isActive">;
  readonly events: Pick<EventHub, "on">;
}

/** Whether a node that no member has reached runs at another address than the recorded one. */
export function isDisplaced(
  { address, isDerived }: AdvertisedAddress,
  recorded: string | undefined,
  isLeader: boolean,
): boolean {
  return recorded !== undefined && !(isLeader && isDerived) && !isSameAddress(recorded, address);
}

export function copyWarning(advertised: string, recorded: string | undefined): string {
  return (
    `this node advertises ${advertised}, but its folder records ${recorded}. If it runs on a copy of another cluster's folder, stop ` +
    "it, and keep the folder, which may have writes of its own. Deploy no data folder with a program, and make copies with " +
    "`snapshot restore --rehearsal`. If the recorded address leads to this very node, set advertise to it. If the node has moved, " +
    "run `member update`, with the endpoint of another voter if there is one (--endpoints; docs/operate/members.md, Move a node)"
  );
}

export class OwnAddress {
  /** A member has reached this node, so the recorded address leads here. */
  #wasReached = false;

  constructor(private readonly context: OwnAddressContext) {
    if (context.options.advertised !== undefined) context.events.on("leader", () => this.#noteContact());
  }

  /** The advertised address, if the recorded ones may lead to another cluster. */
  get unconfirmed(): string | undefined {
    const { options, leaderId } = this.context;
    const { id, advertised } = options;
    if (this.#wasReached || advertised === undefined) return undefined;
    if (!isDisplaced(advertised, this.#recorded, leaderId === id)) return undefined;
    this.#noteContact();
    return this.#wasReached ? undefined : advertised.address;
  }

  get copyWarning(): string | undefined {
    const { unconfirmed } = this;
    return unconfirmed && copyWarning(unconfirmed, this.#recorded);
  }

  get #recorded(): string | undefined {
    const { peers, options } = this.context;
    return peers.membership.addresses.get(options.id);
  }

  /** A sole voter leads wherever it runs, which proves nothing. */
  #noteContact(): void {
    const { options, peers, leaderId } = this.context;
    if (leaderId === undefined) return;
    const others = [...peers.membership.addresses.keys()].filter((id) => id !== options.id);
    this.#wasReached ||= leaderId !== options.id || others.some((id) => peers.isActive(id));
  }
}
