// Finds out whether other processes share the founder's address, as the replicas of a scaled service do. Each of them would
// otherwise form a cluster of its own.

import type { NodeDescription } from "../../gen/raftnode/discovery_pb.js";
import type { Clock } from "../../util/clock.js";
import { isSameAddress } from "../../util/same-address.js";
import type { DiscoveringNode, Visit } from "./ports.js";

/** Some calls to a shared address reach this node itself, so another process counts as gone only when it is unseen for this long. */
const ELECTION_TIMEOUTS_TO_FORGET = 5;

export interface SharedAddressOptions {
  readonly node: Pick<DiscoveringNode, "id" | "electionTimeoutMs">;
  readonly address: string;
  readonly clock: Pick<Clock, "nowMs">;
}

export class SharedAddress {
  #isCalling = false;
  #sharedAtMs = Number.NEGATIVE_INFINITY;

  constructor(
    private readonly options: SharedAddressOptions,
    private readonly visit: Visit,
  ) {}

  /** Whether another node has recently responded at this address, or advertised it. */
  get isDetected(): boolean {
    const { node, clock } = this.options;
    return clock.nowMs() - this.#sharedAtMs < ELECTION_TIMEOUTS_TO_FORGET * node.electionTimeoutMs;
  }

  /** Checks whether a node that has called or responded advertises this node's address. */
  meet(other: NodeDescription): void {
    if (isSameAddress(other.address, this.options.address)) this.#found(other);
  }

  /** Calls this node's own address to see who responds. It does not wait, because in many networks such a call only times out. */
  call(): void {
    if (this.#isCalling) return;
    this.#isCalling = true;
    void this.visit(this.options.address).then(({ responder }) => {
      this.#isCalling = false;
      if (responder !== undefined) this.#found(responder);
    });
  }

  #found({ id }: NodeDescription): void {
    const { node, clock } = this.options;
    if (id !== node.id) this.#sharedAtMs = clock.nowMs();
  }
}
