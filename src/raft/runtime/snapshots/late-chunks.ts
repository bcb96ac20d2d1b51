// Protects the log from a state machine whose `write` resolves before its last chunk, so that its snapshots lack a part of the state.
//
// Only a late chunk shows that mistake, and no wait is long enough for every one. So the first snapshot of each class of machines
// waits for a while before the store keeps it. If a chunk comes even later, the snapshot is withdrawn. Either way, the machine takes
// no more snapshots.

import type { Snapshot } from "../../../gen/eraftpb_pb.js";
import { delay } from "../../../util/delay.js";
import type { NodeContext } from "../node-context.js";
import type { SnapshotStore } from "../ports/snapshot-store.js";
import type { StateMachine } from "../ports/state-machine.js";
import { descriptorOf } from "./snapshot-bodies.js";

const LATE_CHUNK =
  "the state machine passed a chunk after its snapshot's write had resolved, so its snapshots are discarded: resolve after the last chunk";

/** How long a first snapshot waits if a caller, a peer, a stop or a large log needs it. */
const SHORT_WAIT_MS = 500;
const LONG_WAIT_MS = 5_000;
const CHECK_INTERVAL_MS = 100;

/**
 * For each class of machines, the time at which the first shared wait began, or infinity after a late chunk. The groups of
 * a process share it, so that they do not wait one after another.
 */
const quietSince = new WeakMap<object, number>();

export class LateChunks {
  /** Set once the machine has passed a late chunk. */
  failure: Error | undefined;
  readonly #machineClass: object;
  #lastCreated: Snapshot | undefined;

  constructor(
    private readonly context: Pick<NodeContext, "clock" | "logger" | "metrics">,
    private readonly snapshots: SnapshotStore,
    stateMachine: StateMachine,
  ) {
    this.#machineClass = Object.getPrototypeOf(stateMachine) ?? stateMachine;
  }

  /** The store's latest snapshot, unless it may be incomplete. */
  get latest(): Snapshot | undefined {
    return this.#suspect === undefined ? this.snapshots.latest() : undefined;
  }

  /** The store's latest snapshot, if it was written by a machine that has passed a late chunk. */
  get #suspect(): Snapshot | undefined {
    if (this.failure === undefined || this.#lastCreated === undefined) return undefined;
    const latest = this.snapshots.latest();
    const isOwn = latest && descriptorOf(latest).snapshotId === descriptorOf(this.#lastCreated).snapshotId;
    return isOwn ? latest : undefined;
  }

  requireNone(): void {
    if (this.failure !== undefined) throw this.failure;
  }

  /**
   * Call it when a `write` has resolved. It does not wait on a simulated clock, which a test may never advance.
   * @param isShared whether it counts for later snapshots. A `write` without chunks does not show whether the machine awaits them,
   *   but a stop cannot wait for each group.
   */
  async wait(isShared: boolean, isNeeded: () => boolean): Promise<void> {
    const { clock } = this.context;
    if (clock.isReal !== true) return;
    const resolvedMs = clock.nowMs();
    if (isShared && !quietSince.has(this.#machineClass)) quietSince.set(this.#machineClass, resolvedMs);
    while (this.failure === undefined) {
      const sinceMs = Math.min(quietSince.get(this.#machineClass) ?? resolvedMs, resolvedMs);
      if (clock.nowMs() - sinceMs >= (isNeeded() ? SHORT_WAIT_MS : LONG_WAIT_MS)) return;
      await delay(clock, CHECK_INTERVAL_MS);
    }
  }

  /** @throws if a late chunk has come while the store completed the snapshot */
  async created(snapshot: Snapshot): Promise<void> {
    this.#lastCreated = snapshot;
    if (this.failure === undefined) return;
    await this.#withdraw();
    throw this.failure;
  }

  noticed(): void {
    if (this.failure !== undefined) return;
    this.failure = new Error(LATE_CHUNK);
    quietSince.set(this.#machineClass, Number.POSITIVE_INFINITY);
    this.context.metrics.count("snapshotFailures");
    this.context.logger.error({ needsAction: true }, LATE_CHUNK);
    void this.#withdraw();
  }

  /** Takes the machine's last snapshot out of the store, so that the next start does not restore it. It never rejects. */
  async #withdraw(): Promise<void> {
    const snapshot = this.#suspect;
    if (snapshot === undefined) return;
    const { snapshotId } = descriptorOf(snapshot);
    try {
      await this.snapshots.setAside?.(snapshotId);
      await this.snapshots.removeBefore?.((snapshot.metadata?.index ?? 0n) + 1n);
      if (this.#suspect !== undefined) throw new Error("the store has no method removeBefore");
    } catch (error) {
      this.context.logger.error(
        { error, snapshotId, needsAction: true },
        "an incomplete snapshot could not be withdrawn: delete it before the next start",
      );
    }
  }
}
