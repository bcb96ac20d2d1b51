// Counts the effects of a database's faults. The simulator for users ignores an operation that fails, because another fault may have
// caused that, so one that always failed would go unnoticed.

import { type Message, MessageType } from "../../../../src/gen/eraftpb_pb.js";
import { DEFAULT_TICK_INTERVAL_MS, SILENT } from "../../../../src/raft/runtime/options.js";
import { World } from "../../../../src/testing/cluster/world.js";
import type { Logger } from "../../../../src/util/logger.js";

/** Maps each effect to the event of the trace that shows it. */
const EVENTS = Object.entries({
  crash: /^crashed/,
  partition: /^partitioned/,
  "wrong clock": /^its clock is off/,
  "wrong release": /^started by mistake/,
  "taken snapshot": /^created a snapshot/,
  "installed snapshot": /^installed a snapshot/,
  // A cluster starts with three or five voters, whose ids count from 1.
  "added voter": /^voters \[\d+(, \d+){3}\]/,
  "removed voter": /^voters \[(?!1, 2, 3\b)\d/,
});

export const DATABASE_EFFECTS = [
  ...EVENTS.map(([effect]) => effect),
  ...["lost message", "transfer", "result", "rejection", "failure", "notApplied", "unknown", "entry lost"],
].map((effect) => `database ${effect}`);

export class ObservedWorld extends World {
  readonly counts = new Map<string, number>();
  /** The first report of a node that the states of the replicas differ. */
  divergence: string | undefined;
  readonly #log = (_: object, message: string): void => {
    if (message.includes("state diff")) this.divergence ??= message;
  };
  readonly logger: Logger = { ...SILENT, warn: this.#log, error: this.#log };

  constructor(seed: number) {
    super(seed, DEFAULT_TICK_INTERVAL_MS);
    let { filter } = this.network;
    const observed = (message: Message): boolean => {
      const arrives = filter(message);
      if (!arrives) this.count("lost message");
      else if (message.msgType === MessageType.MsgTimeoutNow) this.count("transfer");
      return arrives;
    };
    // The faults keep replacing the filter.
    Object.defineProperty(this.network, "filter", {
      get: () => observed,
      set: (next: typeof filter) => {
        filter = next;
      },
    });
  }

  count(effect: string): void {
    this.counts.set(`database ${effect}`, (this.counts.get(`database ${effect}`) ?? 0) + 1);
  }

  override note(source: string, event: string): void {
    super.note(source, event);
    for (const [effect, pattern] of EVENTS) if (pattern.test(event)) this.count(effect);
  }
}
