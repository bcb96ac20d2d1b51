// Probes the nodes while calls need them: selects the node for an attempt, and notices when that node hangs or is partitioned.
// Nodes are compared with each other, not with a timeout, so that a slow handler or a slow network is not taken for a failure.

import type { LeaderResponse } from "../../gen/service_pb.js";
import { errorDetail } from "../../protocol/connect-errors.js";
import { endsWithin } from "../../util/delay.js";
import { systemClock } from "../../util/system-clock.js";
import { isResponse, NotSent } from "./failures.js";

/** The result of a probe is used for this long, and an attempt waits at most this long for one. */
const PROBE_INTERVAL_MS = 1_000;
const PROBE_TIMEOUT_MS = 10_000;
/** How long the leader may take to respond before other nodes are considered. */
const LEADER_GRACE_MS = 150;

/** The reasons of a node that does not have the client's group. */
const NO_REPLICA: ReadonlySet<string | undefined> = new Set(["unknownGroup", "otherCluster"]);

/** A node with a higher rank is preferred. */
const Rank = { unreachable: 0, leaderless: 1, follower: 2, leader: 3 } as const;

/** Why another node would serve a call better. */
export type NodeTrouble = "silent" | "leaderless";

interface ProbeResult {
  readonly rank: number;
  readonly atMs: number;
  readonly error?: unknown;
}

export class NodeMonitor {
  readonly #results = new Map<string, ProbeResult>();
  readonly #probes = new Map<string, Promise<void>>();
  #leader: string | undefined;

  constructor(
    private readonly askForLeader: (endpoint: string, timeoutMs: number) => Promise<LeaderResponse>,
  ) {}

  /** Returns the leader if it is among the candidates and responds, or else the healthiest of them. */
  async select(candidates: readonly string[], limitMs = PROBE_INTERVAL_MS): Promise<string> {
    const leader = this.#leader;
    const waitMs = Math.min(limitMs, PROBE_INTERVAL_MS);
    if (leader !== undefined && candidates.includes(leader)) {
      if (this.#rank(leader) === Rank.unreachable)
        await this.#survey([leader], Math.min(waitMs / 2, LEADER_GRACE_MS));
      if (this.#rank(leader) === Rank.leader) return leader;
    }
    await this.#survey(candidates, waitMs);
    const best = this.#healthiest(candidates);
    this.#leader = this.#rank(best) === Rank.leader ? best : undefined;
    return best;
  }

  /** Returns the first candidate that has a leader, or else the healthiest. The others are probed only if the first is not healthy. */
  async firstHealthy(candidates: readonly string[], limitMs: number): Promise<string> {
    for (const probed of [candidates.slice(0, 1), candidates]) {
      await this.#survey(probed, Math.min(limitMs / 2, PROBE_INTERVAL_MS));
      const healthy = probed.find((endpoint) => this.#rank(endpoint) >= Rank.follower);
      if (healthy !== undefined) return healthy;
    }
    return this.#healthiest(candidates);
  }

  /** @throws NotSent unless the node has responded to a recent probe */
  requireReachable(endpoint: string): void {
    const result = this.#results.get(endpoint);
    if (result === undefined || result.rank === Rank.unreachable) throw new NotSent(result?.error);
  }

  isProbing(endpoint: string): boolean {
    return this.#probes.has(endpoint);
  }

  /** Makes the next selection probe the nodes again. */
  invalidate(): void {
    for (const [endpoint, result] of this.#results) {
      this.#results.set(endpoint, { ...result, atMs: Number.NEGATIVE_INFINITY });
    }
  }

  /** Records that the node's connection has fallen silent. A probe in flight may be stuck on it, so the next one does not wait. */
  noteSilence(endpoint: string, error: unknown): void {
    this.#probes.delete(endpoint);
    this.#results.set(endpoint, { rank: Rank.unreachable, atMs: systemClock.nowMs(), error });
  }

  /** Resolves with undefined unless the node is silent or has no leader, while another node is healthy. */
  async troubleOf(endpoint: string, endpoints: readonly string[]): Promise<NodeTrouble | undefined> {
    await this.#survey([endpoint], PROBE_INTERVAL_MS);
    // The result may expire while the others are probed.
    const hasResponded = this.#rank(endpoint) !== Rank.unreachable;
    if (this.#rank(endpoint) >= Rank.follower) return undefined;
    const best = await this.select(endpoints);
    if (this.#rank(endpoint) >= Rank.follower || this.#rank(best) < Rank.follower) return undefined;
    return hasResponded ? "leaderless" : "silent";
  }

  #healthiest(candidates: readonly string[]): string {
    return candidates.reduce((a, b) => (this.#rank(b) > this.#rank(a) ? b : a));
  }

  #rank(endpoint: string): number {
    const result = this.#results.get(endpoint);
    const isRecent = result !== undefined && systemClock.nowMs() - result.atMs < PROBE_INTERVAL_MS;
    return isRecent ? result.rank : Rank.unreachable;
  }

  /** Probes the nodes, and waits for the leader, but not much longer than the first response takes. */
  async #survey(endpoints: readonly string[], limitMs: number): Promise<void> {
    const known = endpoints.filter((endpoint) => this.#rank(endpoint) !== Rank.unreachable);
    // A node that has already made an earlier call wait does not delay this one, if there is an alternative.
    const isLate = (endpoint: string): boolean => known.length > 0 && this.#probes.has(endpoint);
    const probes = endpoints
      .filter((endpoint) => !isLate(endpoint))
      .map(async (endpoint) => {
        if (!known.includes(endpoint)) await this.#probe(endpoint);
        return this.#rank(endpoint);
      });
    const firstWith = (least: number): Promise<unknown> =>
      new Promise((resolve) => {
        for (const probe of probes) void probe.then((rank) => rank >= least && resolve(rank));
        void Promise.all(probes).then(resolve);
      });
    if (await endsWithin(systemClock, limitMs, firstWith(Rank.leaderless))) {
      await endsWithin(systemClock, Math.min(limitMs, LEADER_GRACE_MS), firstWith(Rank.leader));
    }
  }

  #probe(endpoint: string): Promise<void> {
    const running = this.#probes.get(endpoint);
    if (running !== undefined) return running;
    this.#results.delete(endpoint);
    const probe: Promise<void> = this.#ask(endpoint).then((result) => {
      if (this.#probes.get(endpoint) !== probe) return;
      this.#probes.delete(endpoint);
      this.#results.set(endpoint, { ...result, atMs: systemClock.nowMs() });
    });
    this.#probes.set(endpoint, probe);
    return probe;
  }

  async #ask(endpoint: string): Promise<Omit<ProbeResult, "atMs">> {
    try {
      const { isLeader, leaderId, leaderAddress } = await this.askForLeader(endpoint, PROBE_TIMEOUT_MS);
      // Nodes of older versions do not set `isLeader`.
      if (isLeader || leaderAddress === endpoint) return { rank: Rank.leader };
      return { rank: leaderId === 0n ? Rank.leaderless : Rank.follower };
    } catch (error) {
      // A node that refuses the probe is alive, and may accept the call.
      const isAlive = isResponse(error) && !NO_REPLICA.has(errorDetail(error)?.reason);
      return { rank: isAlive ? Rank.leaderless : Rank.unreachable, error };
    }
  }
}
