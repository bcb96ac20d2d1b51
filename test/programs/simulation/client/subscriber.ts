// Keeps a copy of the store with one watch of the product's client, which must survive the failure of any node.

import { PlacementError } from "../../../../src/client/error.js";
import { WatchEvent_Kind } from "../../../../src/gen/raftnode/kv_pb.js";
import type { PlacementClient } from "../../../../src/store/client/client.js";
import type { KeyedEntry } from "../../../../src/store/client/kv.js";
import type { WatchedChange, WatchUpdate } from "../../../../src/store/client/watch.js";
import type { Random } from "../../../../src/testing/time/random.js";
import type { CallWorld } from "../calls.js";
import { type DeliveredChanges, StoreCopy, type WatchResponse } from "../store-copy.js";

const EVERYTHING = { prefix: "" };
const PROGRESS_MS = 500;

export class Subscriber {
  readonly copy: StoreCopy;
  readonly #ending = new AbortController();

  constructor(
    name: string,
    private readonly world: CallWorld & { readonly count: (what: string) => void },
    private readonly client: PlacementClient,
    book: DeliveredChanges,
    private readonly random: Random,
  ) {
    this.copy = new StoreCopy(name, book, world.violated);
  }

  stop(): void {
    this.#ending.abort();
  }

  async work(): Promise<void> {
    const { scheduler, count } = this.world;
    while (!this.#ending.signal.aborted) {
      try {
        await this.#watch();
        count("subscription left");
      } catch (error) {
        if (!(error instanceof PlacementError)) throw error;
        count(`subscription ${error.reason}`);
        if (error.reason === "compacted") await this.#readAll();
      }
      await scheduler.sleep(this.random.between(5, 200));
    }
  }

  /** Watches for a random time, then leaves. */
  async #watch(): Promise<void> {
    const { scheduler } = this.world;
    const leftAtMs = scheduler.nowMs + this.random.skewed(1_000, 60_000);
    const options = {
      fromRevision: this.copy.revision + 1n,
      previousValues: true,
      progressIntervalMs: PROGRESS_MS,
      signal: this.#ending.signal,
    };
    for await (const update of this.client.watch(EVERYTHING, options)) {
      this.copy.take(responseOf(update));
      if (scheduler.nowMs > leftAtMs) return;
    }
  }

  async #readAll(): Promise<void> {
    const entries: KeyedEntry[] = [];
    const limit = this.random.int(1, 10);
    let pageToken: Uint8Array | undefined;
    try {
      do {
        const page = await this.client.range(EVERYTHING, { limit, pageToken });
        entries.push(...page.entries);
        pageToken = page.nextPageToken;
        if (pageToken === undefined) this.copy.replace(entries, page.revision, "a node");
      } while (pageToken !== undefined);
    } catch (error) {
      if (!(error instanceof PlacementError)) throw error;
      this.world.count(`range ${error.reason}`);
    }
  }
}

function responseOf({ revision, changes }: WatchUpdate): WatchResponse {
  return { revision, events: changes.map(eventOf) };
}

function eventOf(change: WatchedChange): WatchResponse["events"][number] {
  const { previous, previousOmitted } = change;
  if (change.kind === "set")
    return { kind: WatchEvent_Kind.SET, entry: change.entry, previous, previousOmitted };
  const { key, modRevision } = change;
  const entry = { key, modRevision, version: 0n, value: new Uint8Array(0) };
  return { kind: WatchEvent_Kind.DELETE, entry, previous, previousOmitted };
}
