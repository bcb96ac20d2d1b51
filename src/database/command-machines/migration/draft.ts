// Runs a `migrate` function. It builds the new state beside the old one, so a failure or a crash leaves nothing half done.

import { randomUUID } from "node:crypto";
import { existsSync } from "node:fs";
import { readdir, rm } from "node:fs/promises";
import { join } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { FolderLock } from "../../../raft/storage/folder-lock.js";
import type { Work } from "../../../util/work.js";
import type { EngineContext } from "../../engine-port.js";
import { ChangeHistory } from "../../feed/change-history.js";
import { hasFeature } from "../../formats.js";
import { Budget } from "../../handlers/budget.js";
import { runReplicated } from "../../handlers/invalid-key.js";
import type { Machine } from "../../machine.js";
import { type Fields, isObject, kindOf, setField } from "../../protocol/values/object-kinds.js";
import { encodeValue } from "../../protocol/values/plain-data.js";
import type { StateBackend } from "../../state/backend.js";
import { DurableBackend } from "../../state/durable-backend.js";
import { openStore } from "../../state/open-store.js";
import { describeInitial } from "../../state/setup-entry.js";
import { openTables, RecordTable } from "../../tables/table.js";
import { decodeInitialState } from "../memory/initial-fields.js";

const DRAFTS_FOLDER = "migration";

/** Deletes the tables of migrations that a crash has interrupted. @throws StorageFault `locked` if another process still builds one */
export async function discardDrafts(stateDir: string): Promise<void> {
  const folder = join(stateDir, DRAFTS_FOLDER);
  if (!existsSync(folder)) return;
  for (const entry of await readdir(folder, { withFileTypes: true })) {
    if (!entry.isDirectory()) continue;
    const lock = await FolderLock.acquireState(join(folder, entry.name));
    await lock.release();
  }
  await rm(folder, { recursive: true, force: true });
}

export class Draft {
  /** Set for the leader's run, which notes what `migrate` reads. The migrations in a log replay without that. */
  isTrial = false;
  /** The old fields or tables that the migration has neither kept nor read, once `fill` has ended. */
  #unread: readonly [name: string, value: unknown][] = [];

  private constructor(
    private readonly target: Machine,
    readonly backend: StateBackend<unknown>,
    private readonly dir: string | undefined,
  ) {}

  static async open(target: Machine, { dir: stateDir, logger }: EngineContext): Promise<Draft> {
    const { openMemory, tables = [] } = target.storage;
    const history = new ChangeHistory(target.changeHistory);
    if (openMemory !== undefined) return new Draft(target, openMemory(history), undefined);
    const dir = stateDir && join(stateDir, DRAFTS_FOLDER, randomUUID());
    return new Draft(
      target,
      new DurableBackend((records) => openTables(tables, records), await openStore(dir), history, logger),
      dir,
    );
  }

  /** Describes how the new state begins, which later releases may change. */
  describe(): string {
    const { tables } = this.target.storage;
    return tables === undefined ? describeInitial(this.backend) : encodeValue({ names: tables });
  }

  /**
   * The caller must wait for `backend.whenWritable` whenever the backend is full.
   * @param initial what `describe` has returned on the leader
   */
  *fill(source: StateBackend<unknown>, initial: string): Work<void> {
    const { backend } = this;
    yield* backend.initial?.prepare(initial, backend.ledger.format) ?? [];
    // The new tables check their ranges as the old ones do.
    if (this.target.storage.tables !== undefined) backend.ledger.format = source.ledger.format;
    // A later release may add a name again that this migration drops. Earlier formats keep their results.
    const names = hasFeature(source.ledger.format, "migrationNames")
      ? decodeInitialState(initial)?.names
      : undefined;
    const run = (state: unknown): Work<void> =>
      this.#migrate(state as Fields, source, names ?? Object.keys(state as Fields));
    yield* backend.rewrite?.(run) ?? run(backend.state);
  }

  /** @throws Error if the migration would lose data that it has not looked at, and that its definition does not give up */
  requireNoLoss(): void {
    const { previous, drops, changeHistory } = this.target;
    const unread = this.#unread.filter(([name]) => !drops.includes(name));
    this.#unread = [];
    if (unread.length === 0) return;
    const initial: Fields = Object(previous?.storage.openMemory?.(new ChangeHistory(changeHistory)).state);
    const lost = unread.filter(([name, value]) => hasData(value, initial[name])).map(([name]) => name);
    if (lost.length === 0) return;
    throw new Error(
      `migrate has not read ${lost.join(", ")}, whose data would be lost: copy it, or add drops: ${JSON.stringify(lost)} beside migrate`,
    );
  }

  async discard(): Promise<void> {
    // After a failure, closing does not write the buffered changes.
    this.backend.fail?.(new Error("the migration has ended"));
    await this.backend.close();
    if (this.dir !== undefined) await rm(this.dir, { recursive: true, force: true });
  }

  *#migrate(state: Fields, source: StateBackend<unknown>, names: readonly string[]): Work<void> {
    const old = yield* copyOf(source);
    const used = new Set<string>();
    const given = this.isTrial && kindOf(old) === "object" ? notingUses(old, used) : old;
    const steps = this.#steps(state, given, source.ledger.nowMs);
    const isInMemory = this.target.storage.tables === undefined;
    if (isInMemory) {
      yield* copyFields(state, source, new Set(names));
      while (steps.next().done !== true) yield;
    } else {
      yield* this.#asCommands(copyTables(state, old, names));
      yield* this.#asCommands(steps);
    }
    if (given === old) return;
    const isKept = (name: string): boolean =>
      names.includes(name) && (isInMemory || old[name] instanceof RecordTable);
    this.#unread = Object.entries(old).filter(([name]) => !used.has(name) && !isKept(name));
    // The new state may contain the copy, which must then be plain data.
    for (const [name, value] of Object.entries(given)) setField(given, name, value);
  }

  /** Gives each step its own transaction and budget. */
  *#asCommands(steps: Iterator<unknown>): Work<void> {
    const { backend } = this;
    for (let isDone = false; !isDone; yield) {
      backend.begin(new Budget());
      isDone = runReplicated(() => steps.next()).done === true;
      backend.commit();
      backend.end?.();
      backend.advance(backend.appliedIndex + 1n);
    }
  }

  *#steps(state: Fields, old: Fields, now: number): Generator<unknown> {
    const result = this.target.migrate?.(state, old, { now });
    if (isGenerator(result)) yield* result;
    else if (result !== undefined)
      throw new TypeError("migrate must change its first argument, and return nothing");
  }
}

/** Returns a copy whose fields note their first use. They are getters, because `structuredClone` refuses a proxy. */
function notingUses(old: Fields, used: Set<string>): Fields {
  const copy: Fields = Object.create(Object.getPrototypeOf(old));
  for (const name of Object.keys(old)) {
    const set = (value: unknown): unknown => {
      used.add(name);
      Object.defineProperty(copy, name, { value, writable: true });
      return value;
    };
    Object.defineProperty(copy, name, {
      get: () => set(old[name]),
      set,
      enumerable: true,
      configurable: true,
    });
  }
  return copy;
}

function hasData(value: unknown, initial: unknown): boolean {
  if (value instanceof RecordTable) return value.range({ limit: 1 }).next().done !== true;
  return !isDeepStrictEqual(value, initial);
}

function* copyOf(source: StateBackend<unknown>): Work<Fields> {
  return (source.copyState === undefined ? source.state : yield* source.copyState()) as Fields;
}

/** The fields come from a second copy, because `migrate` may change them and then read the old state. */
function* copyFields(state: Fields, source: StateBackend<unknown>, names: ReadonlySet<string>): Work<void> {
  const kept = Object.keys(source.state as Fields).filter((name) => names.has(name));
  if (kindOf(state) !== "object" || kept.length === 0) return;
  const copy = yield* copyOf(source);
  for (const name of kept) setField(state, name, copy[name]);
}

function* copyTables(state: Fields, old: Fields, names: readonly string[]): Generator<void> {
  for (const name of names) {
    const from = old[name];
    const to = state[name];
    if (!(from instanceof RecordTable && to instanceof RecordTable)) continue;
    for (const [key, value] of from.range()) yield to.put(key, value);
  }
}

function isGenerator(value: unknown): value is Generator<unknown> {
  return isObject(value) && "next" in value && Symbol.iterator in value;
}
