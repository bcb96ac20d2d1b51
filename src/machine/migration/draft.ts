// Runs a `migrate` function. It builds the new state beside the old one, so a failure or a crash leaves nothing half done.

import { randomUUID } from "node:crypto";
import { rm } from "node:fs/promises";
import { join } from "node:path";
import { describeInitial, type StateBackend } from "../backend.js";
import { Budget } from "../budget.js";
import { ChangeHistory } from "../change-history.js";
import { detached } from "../detached.js";
import { DurableBackend } from "../durable/durable-backend.js";
import { RecordTable } from "../durable/table.js";
import { PORTABLE_FORMAT } from "../entry-format.js";
import type { Machine } from "../machine.js";
import { decodeInitialState } from "../memory/initial-fields.js";
import { type Fields, isObject, kindOf, setField } from "../object-kinds.js";
import { copyValue, encodeValue } from "../plain-data.js";
import { inBatches } from "../records.js";
import { draftFolder, openStore } from "../replica-state.js";

export class Draft {
  private constructor(
    private readonly target: Machine,
    readonly backend: StateBackend<unknown>,
    private readonly dir: string | undefined,
  ) {}

  /** @param stateDir the folder of the replica's state */
  static async open(target: Machine, stateDir: string | undefined): Promise<Draft> {
    const { openMemory, tables = [] } = target.storage;
    const history = new ChangeHistory(target.changeHistory);
    if (openMemory !== undefined) return new Draft(target, openMemory(history), undefined);
    const dir = stateDir && join(draftFolder(stateDir), randomUUID());
    return new Draft(target, new DurableBackend(() => tables, await openStore(dir), history), dir);
  }

  /** Describes how the new state begins, which later releases may change. */
  describe(): string {
    const { tables } = this.target.storage;
    return tables === undefined ? describeInitial(this.backend) : encodeValue({ names: tables });
  }

  /**
   * @param initial what `describe` has returned on the leader
   * @param beforeStep throws to cancel the migration
   */
  async fill(source: StateBackend<unknown>, initial: string, beforeStep: () => Promise<void>): Promise<void> {
    const { backend } = this;
    backend.initial?.prepare(initial)?.(false);
    // A later release may add a name again that this migration drops. Earlier formats keep their results.
    const names = source.ledger.format >= PORTABLE_FORMAT ? decodeInitialState(initial)?.names : undefined;
    const run = async (state: unknown): Promise<void> => {
      const steps = this.#steps(state as Fields, source, names ?? Object.keys(state as Fields));
      do await beforeStep();
      while (await this.#step(steps));
    };
    if (backend.rewrite === undefined) await run(backend.state);
    else {
      await backend.rewrite(run);
      // A `snapshot` or `restore` function that cannot handle the result must fail before the migration is in the log.
      await backend.restore(backend.appliedIndex, inBatches((await backend.pin()).records));
    }
    // This throws a storage error that `migrate` has caught.
    await source.whenWritable();
  }

  async discard(): Promise<void> {
    // After a failure, closing does not write the buffered changes.
    this.backend.fail?.(new Error("the migration has ended"));
    await this.backend.close();
    if (this.dir !== undefined) await rm(this.dir, { recursive: true, force: true });
  }

  /** Returns false after the last step. */
  async #step(steps: Iterator<unknown>): Promise<boolean> {
    const { backend } = this;
    backend.begin(new Budget());
    const { done } = steps.next();
    backend.commit();
    backend.end?.();
    backend.advance(backend.appliedIndex + 1n);
    await backend.whenWritable();
    return done !== true;
  }

  *#steps(state: Fields, source: StateBackend<unknown>, names: readonly string[]): Generator<unknown> {
    const old = detached(source.state) as Fields;
    if (this.target.storage.tables === undefined) copyFields(state, old, new Set(names));
    else yield* copyTables(state, old, names);
    const result = this.target.migrate?.(state, old, { now: source.ledger.nowMs });
    if (isGenerator(result)) yield* result;
    else if (result !== undefined)
      throw new TypeError("migrate must change its first argument, and return nothing");
  }
}

function copyFields(state: Fields, old: Fields, names: ReadonlySet<string>): void {
  if (kindOf(state) !== "object") return;
  const kept = copyValue(Object.entries(old).filter(([name]) => names.has(name)));
  for (const [name, value] of kept) setField(state, name, value);
}

function* copyTables(state: Fields, old: Fields, names: readonly string[]): Generator<void> {
  for (const name of names) {
    const [from, to] = [old[name], state[name]];
    if (!(from instanceof RecordTable && to instanceof RecordTable)) continue;
    for (const [key, value] of from.range()) yield to.put(key, value);
  }
}

function isGenerator(value: unknown): value is Generator<unknown> {
  return isObject(value) && "next" in value && Symbol.iterator in value;
}
