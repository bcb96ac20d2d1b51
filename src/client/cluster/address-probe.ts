// Probes one address, and gets past a broken node if that address is a load balancer's, as any may be that no member has. A client
// cannot choose its node there, but the balancer chooses again for a new connection, or for a new request.

import type { LeaderResponse } from "../../gen/service_pb.js";
import { type Backoff, backoffMs } from "../../util/backoff.js";
import type { Cancel } from "../../util/clock.js";
import { waitsFor } from "../../util/delay.js";
import { backgroundClock } from "../../util/system-clock.js";
import type { KnownNodes } from "../known-nodes.js";
import type { NodeWatch } from "./node-watch.js";

const PROBE_TIMEOUT_MS = 10_000;
/** The pauses between the extra probes that accompany a late one. */
const EXTRA_PROBES: Backoff = { firstMs: 250, longestMs: 1_000 };
/** An extra probe times out after this long. The dialer then replaces the stream that calls share, if all of it was silent. */
const HUNG_MS = 1_500;
/** An ordinary election is over within this time. */
const ELECTION_MS = 2_000;
const RECONNECTS: Backoff = { firstMs: 1_000, longestMs: 1_000 };

/** What the probes of the client's other addresses have found. */
interface OtherAddresses {
  readonly anyResponds: () => boolean;
  readonly allHaveFailed: () => boolean;
  readonly probe: () => void;
}

export class AddressProbe {
  /** It lengthens the pauses, so that a slow link gets no extra probes. */
  #roundTripMs = 0;
  #leaderlessSinceMs: number | undefined;
  #nextReconnectMs = Number.NEGATIVE_INFINITY;
  /** Moves the attempts that were sent before the client last left a node. */
  #moveAttempts: (() => void) | undefined;

  constructor(
    private readonly endpoint: string,
    private readonly nodes: KnownNodes,
    private readonly watch: NodeWatch,
    private readonly others: OtherAddresses,
  ) {}

  /** Resolves with the response of the node that new calls will reach. */
  async run(): Promise<LeaderResponse> {
    if (this.nodes.isMember(this.endpoint)) return this.nodes.askForLeader(this.endpoint, PROBE_TIMEOUT_MS);
    let response = await this.#firstResponse();
    if (!isHealthy(response) && this.#leaveIfDue(response)) response = await this.#firstResponse();
    if (isHealthy(response)) {
      this.#leaderlessSinceMs = undefined;
      this.#moveAttempts?.();
      this.#moveAttempts = undefined;
    }
    return response;
  }

  #leaveIfDue({ stuck }: LeaderResponse): boolean {
    const { endpoint, nodes } = this;
    const nowMs = backgroundClock.nowMs();
    this.#leaderlessSinceMs ??= nowMs;
    this.others.probe();
    const isLasting = stuck || nowMs - this.#leaderlessSinceMs >= ELECTION_MS;
    if (!isLasting || nowMs < this.#nextReconnectMs || !this.others.allHaveFailed()) return false;
    this.#nextReconnectMs = nowMs + backoffMs(RECONNECTS, 0, nodes.random);
    // A page has no control of its connections, so its streams may be on any node.
    this.#moveAttempts = this.watch.prepareMove(endpoint, stuck ? "stuck" : "leaderless", nodes.canReconnect);
    nodes.reconnect(endpoint);
    return true;
  }

  /** Sends extra probes while the first is late and calls have no other address. On a slow link, the first still wins. */
  #firstResponse(): Promise<LeaderResponse> {
    const { endpoint, nodes } = this;
    const startedMs = backgroundClock.nowMs();
    const ending = new AbortController();
    const first = nodes.askForLeader(endpoint, PROBE_TIMEOUT_MS, ending.signal);
    return new Promise((resolve, reject) => {
      let cancelExtra: Cancel;
      const scheduleExtra = (sent: number): void => {
        const pauseMs = backoffMs(EXTRA_PROBES, sent, nodes.random) + this.#roundTripMs;
        cancelExtra = backgroundClock.after(pauseMs, () => {
          scheduleExtra(sent + 1);
          if (!this.others.anyResponds())
            nodes.askForLeader(endpoint, HUNG_MS, ending.signal).then(overtake, () => {});
        });
      };
      const overtake = async (response: LeaderResponse): Promise<void> => {
        cancelExtra();
        const moveAttempts = this.watch.prepareMove(endpoint, "silent", false);
        resolve(response);
        // Only a node that stays silent while another responds is left.
        if (!(await waitsFor(first, backgroundClock)(HUNG_MS)) && isHealthy(response)) moveAttempts();
        ending.abort();
      };
      const respond = (response: LeaderResponse): void => {
        this.#roundTripMs = Math.min(backgroundClock.nowMs() - startedMs, EXTRA_PROBES.longestMs);
        resolve(response);
      };
      scheduleExtra(0);
      void first.then(respond, reject).finally(() => cancelExtra());
    });
  }
}

/** Whether the node knows a leader and makes progress. */
export function isHealthy({ isLeader, leaderId, stuck }: LeaderResponse): boolean {
  return !stuck && (isLeader || leaderId !== 0n);
}
