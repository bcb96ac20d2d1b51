// One open view and a slow loop over it. It records what both have seen, for the comparison with the model.

import type { View } from "../../../../../src/database/protocol/views/view-types.js";
import type { LogIndex } from "../../../../../src/raft/core/types.js";
import { RaftNodeError } from "../../../../../src/raft/runtime/errors.js";
import type { TestReplica } from "../../../../../src/testing/cluster/test-replica.js";
import type { Random } from "../../../../../src/testing/time/random.js";
import { delay } from "../../../../../src/util/delay.js";
import { messageOf } from "../../../../../src/util/thrown.js";
import { requireEqual } from "../checks.js";
import { type History, Violated } from "../history.js";
import type { ObservedWorld } from "../observed-world.js";
import type { Contents, Selected, Sighting } from "./model.js";

const MAX_LOOP_PAUSE_MS = 3_000;

export interface Observations {
  readonly world: ObservedWorld;
  readonly history: History;
  readonly random: Random;
  readonly sightings: Sighting[];
  /** They are thrown later, because the code of views would catch them. */
  readonly violations: Violated[];
}

export class ObservedView {
  /** Whether the view has ended with an error. */
  hasFailed = false;
  #lastCopy: Pick<Sighting, "index" | "contents"> | undefined;
  readonly #built: Contents = new Map();
  /** Aborts when the loop must stop pausing. */
  readonly #hurry = new AbortController();
  readonly #loop: Promise<void>;

  /**
   * @param acknowledged the highest index that a caller had seen before the opening
   * @param node undefined if the view moves between nodes
   */
  constructor(
    private readonly parts: Observations,
    private readonly name: string,
    private readonly view: View,
    readonly selected: Selected,
    acknowledged: LogIndex,
    private readonly node: TestReplica | undefined,
  ) {
    this.#requireIndex("an opening is linearizable", acknowledged);
    this.observe();
    this.#loop = this.#runLoop().catch((error: unknown) => this.#fail(error));
  }

  /** Records the copy, unless it is as before. */
  observe(): void {
    const [contents, last, { index }] = [this.#copy(), this.#lastCopy, this.view];
    if (contents === undefined) return;
    const isSame = ([id, value]: [string, unknown]): boolean => last?.contents.get(id) === value;
    if (last?.index === index && last.contents.size === contents.size && [...contents].every(isSame)) return;
    this.#requireIndex("a copy never goes back", last?.index ?? 0n);
    this.#record("a copy is a state of the database", index, contents);
    this.#lastCopy = { index, contents };
  }

  async sync(deadlineMs: number): Promise<void> {
    const { world, history } = this.parts;
    const { acknowledged } = history;
    await world.run(this.view.sync({ deadlineMs }));
    this.#requireIndex("sync gives every acknowledged command", acknowledged);
    world.count("view sync");
  }

  /** Demands the rows of a state. The copy's own index may be lower, if its rows have not changed since. */
  expectRowsOf(index: LogIndex): void {
    this.#record("a copy follows without sync", index, this.#copy() ?? new Map());
  }

  async close(): Promise<void> {
    const { world } = this.parts;
    this.#hurry.abort();
    await world.run(delay(world.clock, 1));
    if (!this.hasFailed) this.#record("a loop reaches the copy", this.view.index, new Map(this.#built));
    this.view.close();
    world.note(this.name, "closed");
    await world.run(this.#loop);
  }

  async #runLoop(): Promise<void> {
    const { world, random } = this.parts;
    for await (const { rows, index } of this.view) {
      for (const { table, key, value, deleted, previous } of rows) {
        const id = `${table} ${key}`;
        requireEqual(
          "previous is the loop's last value",
          `${this.name}, ${id},`,
          previous,
          this.#built.get(id),
        );
        if (deleted) this.#built.delete(id);
        else this.#built.set(id, value);
      }
      this.#record("a loop builds a state of the database", index, new Map(this.#built));
      await delay(world.clock, random.skewed(0, MAX_LOOP_PAUSE_MS), this.#hurry.signal);
      if (this.view.index > index) world.count("view ahead of its loop");
    }
  }

  #copy(): Contents | undefined {
    const contents: Contents = new Map();
    try {
      for (const [table, rows] of Object.entries(this.view.tables))
        for (const [key, value] of rows) contents.set(`${table} ${key}`, value);
    } catch (error) {
      this.#fail(error);
    }
    return this.hasFailed ? undefined : contents;
  }

  #fail(error: unknown): void {
    this.hasFailed = true;
    const isWithNode = this.node !== undefined && this.node.raft.status().state !== "running";
    if (error instanceof Violated) this.parts.violations.push(error);
    else if (!(isWithNode && error instanceof RaftNodeError && error.code === "nodeStopped"))
      this.#violate("a view ends only with its node", `has failed: ${messageOf(error)}`);
  }

  #record(invariant: string, index: LogIndex, contents: Contents): void {
    this.parts.sightings.push({ invariant, name: this.name, selected: this.selected, index, contents });
  }

  #requireIndex(invariant: string, least: LogIndex): void {
    if (this.view.index < least) this.#violate(invariant, `is at index ${this.view.index}, below ${least}`);
  }

  #violate(invariant: string, what: string): void {
    this.parts.world.note(this.name, what);
    this.parts.violations.push(new Violated(invariant, `${this.name} ${what}`));
  }
}
