// Detects two processes that run as the same node, for example with copies of one data folder: their requests look like those of a
// node that is restarted again and again. Only the process at the member's address gets entries and vote requests, so nothing is
// lost, but the cluster has one node less than it seems.

import { type NodeId, sortedIds } from "../../../raft/core/types.js";
import type { Clock } from "../../../util/clock.js";
import type { Logger } from "../../../util/logger.js";

export interface DuplicateNodeDetectorOptions {
  readonly clock: Clock;
  readonly logger: Logger;
  readonly isMember: (id: NodeId) => boolean;
}

interface ObservedNode {
  readonly newest: string;
  /** The incarnation before `newest`. */
  readonly previous: string | undefined;
  readonly sinceMs: number;
  /** Whether the last request came from the newest process. */
  wasNewestLast: boolean;
  loggedMs: number;
  /** When requests of both processes were last seen. */
  duplicateMs: number;
}

/** How long requests from a stopped process may still arrive after the first request from its successor. */
const MAX_DELIVERY_MS = 10_000;
const LOG_INTERVAL_MS = 60_000;
/** How long a node is reported as a duplicate after the last evidence. */
const REPORT_MS = 30_000;

export class DuplicateNodeDetector {
  readonly #seen = new Map<NodeId, ObservedNode>();

  constructor(private readonly options: DuplicateNodeDetectorOptions) {}

  /** Whether no later process has sent requests as this node. */
  isNewest(id: NodeId, incarnation: string): boolean {
    const observed = this.#seen.get(id);
    if (observed?.newest === incarnation) {
      observed.wasNewestLast = true;
      return true;
    }
    const { clock, isMember } = this.options;
    if (observed === undefined || observed.previous !== incarnation) {
      const previous = observed?.newest;
      const started = {
        sinceMs: clock.nowMs(),
        wasNewestLast: true,
        loggedMs: Number.NEGATIVE_INFINITY,
        duplicateMs: Number.NEGATIVE_INFINITY,
      };
      if (isMember(id)) this.#seen.set(id, { newest: incarnation, previous, ...started });
      return true;
    }
    if (observed.wasNewestLast) this.#reportDuplicate(id, observed, clock.nowMs());
    observed.wasNewestLast = false;
    return false;
  }

  /** The members for which two processes have sent requests recently. */
  get members(): readonly NodeId[] {
    const nowMs = this.options.clock.nowMs();
    return sortedIds(
      [...this.#seen].filter(([, observed]) => nowMs - observed.duplicateMs <= REPORT_MS).map(([id]) => id),
    );
  }

  #reportDuplicate(id: NodeId, observed: ObservedNode, nowMs: number): void {
    if (nowMs - observed.sinceMs <= MAX_DELIVERY_MS) return;
    observed.duplicateMs = nowMs;
    if (nowMs - observed.loggedMs <= LOG_INTERVAL_MS) return;
    observed.loggedMs = nowMs;
    this.options.logger.error(
      { peer: id.toString() },
      "two processes run as one node, perhaps with copies of one data folder: stop the one that is not at the member's address",
    );
  }
}
