// The change feeds of one replica. Feeds wait for their share of the event loop, so the history grows for them, and then commands
// wait. They wait only for a consumer that asks for a change, and only while no call is in danger of failing.

import type { LogIndex } from "../../raft/core/types.js";
import type { Cancel } from "../../util/clock.js";
import { Lane, type WorkClock } from "../../util/lane.js";
import type { ChangeHistory } from "./change-history.js";

export interface OpenFeed {
  /** The index after which its next change comes. */
  readonly after: LogIndex;
  /** Whether its consumer waits for a call of `next`. */
  readonly isAsking: boolean;
  /** Whether it has had to wait for the event loop since it last caught up. */
  readonly isDelayed: boolean;
  onChange(): void;
}

/** Commands wait for a feed that asks and is behind by this multiple of the history's limits. */
const MAX_ASKING_LAG = 4;
/** The history keeps this multiple of its limits for a delayed feed, so that it survives a pause or urgent commands. */
const MAX_DELAYED_LAG = 8;

export class OpenFeeds {
  /** How often commands have waited. */
  waits = 0;
  /** Whether the node has calls that cannot wait any longer. */
  isUrgent = (): boolean => false;
  readonly #feeds = new Set<OpenFeed>();

  /** @param state has a new history after a migration */
  constructor(private readonly state: { readonly history: ChangeHistory; readonly clock: WorkClock }) {}

  get size(): number {
    return this.#feeds.size;
  }

  add(feed: OpenFeed): Cancel {
    this.#feeds.add(feed);
    return () => this.#feeds.delete(feed);
  }

  /** Returns a promise if commands must wait. It resolves when the waiting feeds have been served once; ask again then. */
  holdCommands(): Promise<void> | undefined {
    const { history, clock } = this.state;
    const asking = this.#oldest("isAsking");
    if (asking === undefined || !history.exceedsLimits(MAX_ASKING_LAG, asking)) return undefined;
    if (this.isUrgent()) {
      history.trim(MAX_DELAYED_LAG, undefined);
      return undefined;
    }
    this.waits += 1;
    this.publish();
    return Lane.of(clock, "feeds").next();
  }

  /** Drops the changes that are no longer kept, and tells the feeds about the new ones. */
  publish(): void {
    const { history } = this.state;
    const asking = this.#oldest("isAsking");
    const delayed = this.#oldest("isDelayed");
    history.trim(1, delayed === undefined || (asking !== undefined && asking < delayed) ? asking : delayed);
    history.trim(MAX_DELAYED_LAG, asking);
    for (const feed of this.#feeds) feed.onChange();
  }

  /** Returns the lowest position of the feeds in a state that can still continue. */
  #oldest(state: "isAsking" | "isDelayed"): LogIndex | undefined {
    const { compactedIndex } = this.state.history;
    let oldest: LogIndex | undefined;
    for (const feed of this.#feeds) {
      if (feed[state] && feed.after >= compactedIndex && (oldest === undefined || feed.after < oldest))
        oldest = feed.after;
    }
    return oldest;
  }
}
