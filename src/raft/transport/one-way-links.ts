// Finds the peers whose requests keep arriving although they count as lost, which means that this process cannot reach them.

import type { Clock } from "../../util/clock.js";
import type { NodeId } from "../core/types.js";
import type { PeerLiveness } from "../runtime/ports/transport.js";

/** A peer that has just started responds sooner than this many election timeouts after its first request. */
const ONE_WAY_TIMEOUTS = 2;

export class OneWayLinks {
  /** The current series of requests of each lost peer. */
  readonly #requests = new Map<NodeId, { readonly firstMs: number; lastMs: number }>();

  constructor(
    private readonly clock: Pick<Clock, "nowMs">,
    private readonly liveness: Pick<PeerLiveness, "isAlive">,
    private readonly electionTimeoutMs: number,
  ) {}

  has(id: NodeId): boolean {
    const series = this.#requests.get(id);
    if (series === undefined || !this.#isRecent(series.lastMs)) return false;
    return series.lastMs - series.firstMs >= ONE_WAY_TIMEOUTS * this.electionTimeoutMs;
  }

  received(id: NodeId): void {
    if (this.liveness.isAlive(id)) {
      this.#requests.delete(id);
      return;
    }
    const nowMs = this.clock.nowMs();
    const series = this.#requests.get(id);
    if (series !== undefined && this.#isRecent(series.lastMs)) series.lastMs = nowMs;
    else this.#requests.set(id, { firstMs: nowMs, lastMs: nowMs });
  }

  #isRecent(atMs: number): boolean {
    return this.clock.nowMs() - atMs <= this.electionTimeoutMs;
  }
}
