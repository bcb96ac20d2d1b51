// The readers of a simulated database. Each opens a view with a random selection, calls `sync` now and then, and closes it again.

import { LiveView } from "../../../../../src/database/protocol/views/live-view.js";
import type { View } from "../../../../../src/database/protocol/views/view-types.js";
import { maxOf } from "../../../../../src/raft/core/types.js";
import type { TestReplica } from "../../../../../src/testing/cluster/test-replica.js";
import { delay } from "../../../../../src/util/delay.js";
import { messageOf } from "../../../../../src/util/thrown.js";
import { type History, Violated } from "../history.js";
import type { ObservedWorld } from "../observed-world.js";
import { ignoreOutage } from "../outages.js";
import { Links } from "./links.js";
import { checkSightings, randomSelection } from "./model.js";
import { type Observations, ObservedView } from "./observed-view.js";

export const VIEW_EFFECTS = [
  ...["opening", "snapshot", "backlog"].map((cause) => `load after ${cause}`),
  ...["deletion between slices", "change in several updates", "ahead of its loop", "moved", "sync"],
  "of a release's index",
].map((effect) => `database view ${effect}`);

/** A snapshot is rare, so some readers keep their view for as long as its node runs. */
const HABITS = [
  ...Array.from({ length: 4 }, () => ({ isLocal: true, closeShare: 0 })),
  { isLocal: true, closeShare: 0.5 },
  { isLocal: false, closeShare: 0.3 },
  { isLocal: false, closeShare: 0.02 },
];
const MAX_PAUSE_MS = 1_500;
const PATIENT_MS = 60_000;

export class Viewers {
  readonly links: Links;
  readonly #parts: Observations;
  /** Maps each open view to its node, unless it moves between nodes. */
  readonly #open = new Map<ObservedView, TestReplica | undefined>();
  #opened = 0;

  constructor(world: ObservedWorld, history: History) {
    const random = world.random.fork("views");
    this.#parts = { world, history, random, sightings: [], violations: [] };
    this.links = new Links(world, random, this.#parts.violations, () => {
      for (const view of this.#open.keys()) view.observe();
    });
  }

  /** Returns the step that each reader repeats during the faults. */
  steps(nodes: () => readonly TestReplica[]): (() => Promise<void>)[] {
    const { world, random } = this.#parts;
    return HABITS.map(({ isLocal, closeShare }) => {
      let view: ObservedView | undefined;
      return async () => {
        await world.run(delay(world.clock, random.between(0, MAX_PAUSE_MS)));
        if (view !== undefined && (view.hasFailed || random.chance(closeShare)))
          view = await this.#close(view);
        if (isLocal && nodes().length === 0) return;
        if (view === undefined) view = await this.#openOn(isLocal ? nodes() : []).catch(ignoreOutage);
        else if (random.chance(0.4)) await view.sync(random.pick([100, 2_500])).catch(ignoreOutage);
      };
    });
  }

  /** After the faults, every view must catch up, unless its node is gone. @throws Violated */
  async recover(members: readonly TestReplica[]): Promise<void> {
    for (const [view, node] of this.#open) {
      if (node !== undefined && !members.includes(node)) await this.#close(view);
      else
        await view.sync(PATIENT_MS).catch((error: unknown) => {
          throw new Violated("views recover without faults", messageOf(error));
        });
    }
  }

  /** Closes the views of an idle database. @param receipts the runs whose writes are in the final state @throws Violated */
  async check(members: readonly TestReplica[], receipts: readonly number[]): Promise<void> {
    const { history, sightings, violations } = this.#parts;
    const lastIndex = members.reduce((index, { machine }) => maxOf(index, machine.appliedIndex), 0n);
    for (const view of this.#open.keys()) {
      view.expectRowsOf(lastIndex);
      await this.#close(view);
    }
    if (violations.length > 0) throw violations[0];
    checkSightings(sightings, history, receipts);
    const leaking = members.find(({ machine }) => machine.views?.readers.size !== 0);
    if (leaking !== undefined)
      throw new Violated("closed views are freed", `node ${leaking.id} has a stream`);
  }

  /** Prefers a node without a view. Without nodes, it opens a view that moves. */
  async #openOn(nodes: readonly TestReplica[]): Promise<ObservedView> {
    const { world, history, random } = this.#parts;
    const shuffled = random.shuffled(nodes);
    const node = shuffled.find((each) => ![...this.#open.values()].includes(each)) ?? shuffled[0];
    const selected = randomSelection(random, history, node && history.sortedBy.get(node.id));
    const { acknowledged } = history;
    const view: View = await (node === undefined
      ? world.run(LiveView.open("selected", this.links.roamingSource(selected)))
      : Object(node.views).selected(selected.input, { deadlineMs: 2_500 }));
    const name = `view ${this.#opened++}`;
    world.note(name, `opened on ${node ? `node ${node.id}` : "any node"}: ${JSON.stringify(selected)}`);
    if (selected.input.rows.index === "sorted") world.count("view of a release's index");
    const observed = new ObservedView(this.#parts, name, view, selected, acknowledged, node);
    this.#open.set(observed, node);
    return observed;
  }

  async #close(view: ObservedView): Promise<undefined> {
    await view.close();
    this.#open.delete(view);
  }
}
