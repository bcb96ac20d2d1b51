// Checks the nodes that have attempts in flight, with one timer for each node. That timer also keeps the process alive, which the
// connections do not.

import type { Cancel } from "../../util/clock.js";
import { Bag } from "../../util/ring-map.js";
import { systemClock } from "../../util/system-clock.js";
import type { NodeTrouble } from "./node-monitor.js";

const CHECK_INTERVAL_MS = 1_000;
/** An attempt is told of its node's trouble after this many consecutive checks have found it. */
const MAX_FAILED_CHECKS = 2;

interface WatchedAttempt {
  readonly onTrouble: ((trouble: NodeTrouble) => void) | undefined;
  failedChecks: number;
}

interface WatchedNode {
  readonly attempts: Bag<WatchedAttempt>;
  cancelCheck: Cancel;
}

export class NodeWatch {
  readonly #nodes = new Map<string, WatchedNode>();

  constructor(private readonly troubleOf: (endpoint: string) => Promise<NodeTrouble | undefined>) {}

  /** Watches a node until the returned function is called. `onTrouble` is called after each check while the trouble lasts. */
  watch(endpoint: string, onTrouble?: (trouble: NodeTrouble) => void): Cancel {
    const node = this.#nodes.get(endpoint) ?? this.#start(endpoint);
    const remove = node.attempts.add({ onTrouble, failedChecks: 0 });
    return () => {
      if (!remove() || node.attempts.size > 0) return;
      node.cancelCheck();
      this.#nodes.delete(endpoint);
    };
  }

  #start(endpoint: string): WatchedNode {
    const check = async (): Promise<void> => {
      const trouble = await this.troubleOf(endpoint);
      if (node.attempts.size === 0) return;
      node.cancelCheck = systemClock.after(CHECK_INTERVAL_MS, check);
      for (const attempt of node.attempts.values()) {
        attempt.failedChecks = trouble === undefined ? 0 : attempt.failedChecks + 1;
        if (trouble !== undefined && attempt.failedChecks >= MAX_FAILED_CHECKS) attempt.onTrouble?.(trouble);
      }
    };
    const node: WatchedNode = {
      attempts: new Bag(),
      cancelCheck: systemClock.after(CHECK_INTERVAL_MS, check),
    };
    this.#nodes.set(endpoint, node);
    return node;
  }
}
