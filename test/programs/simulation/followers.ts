// Watch clients. Each keeps a copy of the whole store by watching its changes, and moves from node to node.

import { ServiceError } from "../../../src/raft/routing/errors.js";
import { detectIsolation, watchChanges } from "../../../src/store/kv/history/kv-watch.js";
import { keySpan } from "../../../src/store/kv/kv-key-range.js";
import type { Random } from "../../../src/testing/time/random.js";
import { readRange } from "../../store/kv/read-at-once.js";
import { type CallWorld, callHost } from "./calls.js";
import { tookEffect } from "./effects.js";
import type { Host, Up } from "./host.js";
import { ALL, type DeliveredChanges, StoreCopy } from "./store-copy.js";

const TIMEOUT_MS = 2_000;
const PROGRESS_MS = 500;
/** Another node may still have the history that one has compacted. */
const TRIES_BEFORE_READING = 3;

export interface FollowerWorld extends CallWorld {
  readonly hosts: () => readonly Host[];
  readonly count: (what: string) => void;
}

export class Follower {
  readonly copy: StoreCopy;
  #forgotten = 0;
  #stopped = false;

  constructor(
    name: string,
    private readonly world: FollowerWorld,
    book: DeliveredChanges,
    private readonly random: Random,
  ) {
    this.copy = new StoreCopy(name, book, world.violated);
  }

  stop(): void {
    this.#stopped = true;
  }

  async work(): Promise<void> {
    const { scheduler, hosts, count } = this.world;
    while (!this.#stopped) {
      await scheduler.sleep(this.random.between(5, 200));
      const running = hosts().filter(({ state }) => state === "up");
      if (running.length === 0) continue;
      const host = this.random.pick(running);
      if (this.random.chance(0.1)) await this.#compactHistory(host);
      if (this.#forgotten >= TRIES_BEFORE_READING) {
        await this.#readAll(host);
        continue;
      }
      const ending = new AbortController();
      // Each watch ends after a random time.
      const timeoutMs = this.random.skewed(300, 10_000);
      const response = await callHost(this.world, this.random, host, timeoutMs, (up) =>
        this.#watch(up, ending.signal),
      );
      ending.abort();
      if (response.kind === "refused") count(`watch ${response.code}`);
      if (response.kind === "refused" && response.code === "compacted") this.#forgotten += 1;
    }
  }

  async #watch({ node, machine, clock, process }: Up, signal: AbortSignal): Promise<void> {
    const fromRevision = this.copy.revision + 1n;
    if (fromRevision > machine.revision + 1n) await node.readIndex({ deadlineMs: TIMEOUT_MS });
    // The client has moved on meanwhile, and may have received newer changes from another node.
    if (signal.aborted) return;
    this.copy.requireNothingLost(machine.revision, `node ${node.id}`);
    const changes = watchChanges({
      history: machine.history,
      span: keySpan(ALL.range),
      fromRevision,
      previousValues: true,
      progressIntervalMs: PROGRESS_MS,
      clock,
      signal,
      requireServing: () => {
        if (!node.isMember) throw new ServiceError("notMember", `node ${node.id} is not a member`);
      },
      interruption: detectIsolation(node),
    });
    for await (const response of changes) {
      // The response is in flight, and is lost if the process ends meanwhile.
      await new Promise<void>((resolve) => {
        this.world.scheduler.after(this.random.skewed(0.1, 40), process, resolve);
      });
      if (signal.aborted) return;
      this.#forgotten = 0;
      this.copy.take(response);
      if (this.copy.revision >= fromRevision) tookEffect("watched change");
    }
  }

  /** Compacts the history that this client has already seen. */
  async #compactHistory(host: Host): Promise<void> {
    const revision = this.copy.revision;
    const response = await callHost(this.world, this.random, host, TIMEOUT_MS, ({ writer }) =>
      writer.compact(revision, { deadlineMs: TIMEOUT_MS }),
    );
    if (response.kind === "ok") tookEffect("compacted history");
  }

  async #readAll(host: Host): Promise<void> {
    const response = await callHost(this.world, this.random, host, TIMEOUT_MS, async ({ node, machine }) => {
      await node.readIndex({ deadlineMs: TIMEOUT_MS });
      return readRange(machine, ALL);
    });
    if (response.kind !== "ok") return;
    const { entries, revision } = response.value;
    this.world.count("watch restarted");
    this.copy.replace(entries, revision, `node ${host.id}`);
    this.#forgotten = 0;
  }
}
