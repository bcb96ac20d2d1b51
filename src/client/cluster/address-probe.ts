// Probes one address, and gets past a broken node if that address is a load balancer's, as any may be that no member has. A client
// cannot choose its node there, but the balancer chooses again for a new connection, or for a new request.

import type { Transport } from "@connectrpc/connect";
import type { LeaderResponse } from "../../gen/raftnode/metrics_pb.js";
import type { CandidateConnection } from "../../rpc/dialing/peer-dialer.js";
import { type Backoff, backoffMs } from "../../util/backoff.js";
import type { Cancel } from "../../util/clock.js";
import { waitsFor } from "../../util/delay.js";
import { backgroundClock } from "../../util/system-clock.js";
import type { KnownNodes } from "../known-nodes.js";
import type { NodeTrouble, NodeWatch } from "./node-watch.js";

const PROBE_TIMEOUT_MS = 10_000;
/** The pauses between the extra probes that accompany a late one. */
const EXTRA_PROBES: Backoff = { firstMs: 250, longestMs: 1_000 };
/** An extra probe times out after this long. The dialer then replaces the stream that calls share, if all of it was silent. */
const HUNG_MS = 1_500;
/** An ordinary election is over within this time. */
const ELECTION_MS = 2_000;
/** The pauses between the searches for a healthy node. They begin to grow after `EAGER_MS`, because every client pays a handshake. */
const SEARCHES: Backoff = { firstMs: 1_000, longestMs: 5_000 };
const EAGER_MS = 10_000;

/** What the probes of the client's other addresses have found. */
export interface OtherAddresses {
  readonly anyResponds: () => boolean;
  readonly allHaveFailed: () => boolean;
  readonly probe: () => void;
}

export class AddressProbe {
  /** It lengthens the pauses, so that a slow link gets no extra probes. */
  #roundTripMs = 0;
  #leaderlessSinceMs: number | undefined;
  #searchingSinceMs: number | undefined;
  /** When the last search began, and the jitter of the pause after it. */
  #lastSearch = { atMs: Number.NEGATIVE_INFINITY, random: 0 };
  #hasCandidate = false;
  /** Moves the attempts that were sent before the last search. */
  #moveAttempts: (() => void) | undefined;

  /** @param onMove is called when the address leads to another node than that of its last probe */
  constructor(
    private readonly endpoint: string,
    private readonly nodes: KnownNodes,
    private readonly watch: NodeWatch,
    private readonly others: OtherAddresses,
    private readonly onMove: () => void,
  ) {}

  /** Resolves with the response of the node that new calls will reach. */
  async run(): Promise<LeaderResponse> {
    if (this.nodes.isMember(this.endpoint)) return this.#ask(PROBE_TIMEOUT_MS);
    let response = await this.#firstResponse();
    if (!isHealthy(response) && this.#beginSearchIfDue(response)) {
      const trouble = response.stuck ? "stuck" : "leaderless";
      // A proxy may balance each request, so streams may be on any node, and the next probe may reach a healthy one.
      this.#moveAttempts = this.watch.prepareMove(this.endpoint, trouble, false);
      const candidate = this.nodes.dialCandidate(this.endpoint);
      if (candidate === undefined) response = await this.#firstResponse();
      else void this.#try(candidate, trouble);
    }
    if (isHealthy(response)) this.#noteHealthy();
    return response;
  }

  #noteHealthy(): void {
    this.#leaderlessSinceMs = undefined;
    this.#searchingSinceMs = undefined;
    this.#moveAttempts?.();
    this.#moveAttempts = undefined;
  }

  #beginSearchIfDue({ stuck }: LeaderResponse): boolean {
    const nowMs = backgroundClock.nowMs();
    this.#leaderlessSinceMs ??= nowMs;
    this.others.probe();
    const isLasting = stuck || nowMs - this.#leaderlessSinceMs >= ELECTION_MS;
    if (!isLasting || this.#hasCandidate || !this.others.allHaveFailed()) return false;
    // A client without calls sends no probes, so it may have missed the end of the last outage.
    if (nowMs - this.#lastSearch.atMs > EAGER_MS) this.#searchingSinceMs = undefined;
    // A page's search costs no connection, so its pauses stay short.
    const searchingMs = this.nodes.canReconnect ? nowMs - (this.#searchingSinceMs ?? nowMs) : 0;
    const doublings = Math.max(0, searchingMs - EAGER_MS) / SEARCHES.longestMs;
    const { atMs, random } = this.#lastSearch;
    if (nowMs - atMs < backoffMs(SEARCHES, doublings, () => random)) return false;
    this.#searchingSinceMs ??= nowMs;
    this.#lastSearch = { atMs: nowMs, random: this.nodes.random() };
    return true;
  }

  /** Probes on a new connection, and moves there if its node is healthy. The current one may still serve serializable reads. */
  async #try(candidate: CandidateConnection, trouble: NodeTrouble): Promise<void> {
    this.#hasCandidate = true;
    const isBetter = await this.#firstResponse(candidate.transport).then(isHealthy, () => false);
    this.#hasCandidate = false;
    // The current node may have recovered in the meantime.
    if (!isBetter || this.#leaderlessSinceMs === undefined) return candidate.close();
    candidate.adopt();
    this.onMove();
    this.#moveAttempts = this.watch.prepareMove(this.endpoint, trouble, true);
    this.#noteHealthy();
  }

  async #ask(timeoutMs: number, signal?: AbortSignal, candidate?: Transport): Promise<LeaderResponse> {
    return await this.nodes.askForLeader(candidate ?? this.nodes.dial(this.endpoint), timeoutMs, signal);
  }

  /**
   * Sends extra probes while the first is late and calls have no other address. On a slow link, the first still wins.
   * @param candidate is probed instead of the current connection. Its delay says nothing about the calls in flight
   */
  #firstResponse(candidate?: Transport): Promise<LeaderResponse> {
    const { endpoint, nodes } = this;
    const startedMs = backgroundClock.nowMs();
    const ending = new AbortController();
    const first = this.#ask(PROBE_TIMEOUT_MS, ending.signal, candidate);
    return new Promise((resolve, reject) => {
      let cancelExtra: Cancel;
      const scheduleExtra = (sent: number): void => {
        const pauseMs = backoffMs(EXTRA_PROBES, sent, nodes.random) + this.#roundTripMs;
        cancelExtra = backgroundClock.after(pauseMs, () => {
          scheduleExtra(sent + 1);
          if (!this.others.anyResponds())
            this.#ask(HUNG_MS, ending.signal, candidate).then(overtake, () => {});
        });
      };
      const overtake = async (response: LeaderResponse): Promise<void> => {
        cancelExtra();
        const moveAttempts = this.watch.prepareMove(endpoint, "silent", false);
        resolve(response);
        // Only a node that stays silent while another responds is left.
        const isSilent = !(await waitsFor(first, backgroundClock)(HUNG_MS));
        if (isSilent && isHealthy(response) && candidate === undefined) moveAttempts();
        ending.abort();
      };
      const respond = (response: LeaderResponse): void => {
        if (candidate === undefined)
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
