// Rehearses an upgrade on real data: two releases apply the same stored log, and the new one then runs its migrations.

import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { Readable } from "node:stream";
import { detached } from "../../database/command-machines/detached.js";
import { Machine } from "../../database/machine.js";
import { openMachine } from "../../database/open-machine.js";
import type { TypedStateMachine } from "../../database/typed-state-machine.js";
import type { GroupId } from "../../raft/core/types.js";
import { SILENT } from "../../raft/runtime/options.js";
import type { Command, ContentRecord, StateContents } from "../../raft/runtime/ports/state-machine.js";
import type { Logger } from "../../util/logger.js";
import { messageOf } from "../../util/thrown.js";
import type { MachineDriver } from "../cluster/machine-driver.js";
import { typedDriver } from "../cluster/typed-driver.js";
import { collectBody } from "../memory-snapshots.js";
import { RELEASES_DIFFER, VERSION_HINT } from "../simulator/compatibility.js";
import { resultText } from "../simulator/recording.js";
import type { SubjectOf } from "../simulator/simulate.js";
import { difference, MAX_DIFFERENCES, shortened } from "../simulator/state-view.js";
import { STOPPED_CLOCK } from "../time/stopped-clock.js";
import type { StoredReplica } from "./stored-replica.js";

/** The options of `replay`. */
export interface ReplayOptions<M extends Machine = Machine, Subject = SubjectOf<M>> {
  /** The new release. */
  readonly machine: M;
  /** The release that wrote the data. */
  readonly upgradeFrom: Machine;
  /** The group to read from the data folder of a host. Default: 0. */
  readonly group?: GroupId | number | undefined;
  /** Checks the state after the upgrade, and one in memory again after a snapshot. Throw or return false to report a violation. */
  readonly invariant?: ((state: Subject) => unknown) | undefined;
  /** Receives warnings and the progress of migrations. Default: warnings go to `process.emitWarning`. */
  readonly logger?: Logger | undefined;
}

/** The result of `replay`. */
export interface ReplayReport {
  /** The number of commands that both releases have applied. A backup has none. */
  readonly commands: number;
  /** How long the migrations took. */
  readonly migrationMs: number;
}

/** Equivalent handlers can write in different ways, and a comparison reads the whole state. */
const MAX_EARLY_COMPARISONS = 20;

/**
 * Tests a new release against a backup file, or the data folder of a stopped node, which it does not change.
 *
 * @example
 * await replay("data/node-1", { machine: next, upgradeFrom: deployed });
 *
 * @throws Error that names the first command whose replay differs, or the migration that failed
 */
export function replay<M extends Machine>(path: string, options: ReplayOptions<M>): Promise<ReplayReport>;
export async function replay(path: string, options: ReplayOptions<Machine, unknown>): Promise<ReplayReport> {
  if (!(options?.machine instanceof Machine && options.upgradeFrom instanceof Machine)) {
    throw new TypeError(
      "replay needs a path and two typed machines, as in replay(path, { machine, upgradeFrom })",
    );
  }
  // The import is dynamic so that raft-node/testing loads no native code.
  const { withStoredReplica } = await import("./stored-replica.js");
  return withStoredReplica(resolve(path), BigInt(options.group ?? 0), (stored) =>
    new Replay(stored, options).run(),
  );
}

interface Pair {
  readonly previous: TypedStateMachine;
  readonly next: TypedStateMachine;
}

/** How far a replay has got, and how the releases differ there. */
interface Pass {
  readonly commands: number;
  readonly last: Command | undefined;
  readonly found: readonly string[];
}

class Replay {
  readonly #driver: MachineDriver<unknown>;

  constructor(
    private readonly stored: StoredReplica,
    private readonly options: ReplayOptions<Machine, unknown>,
  ) {
    this.#driver = typedDriver(options.upgradeFrom, undefined);
  }

  async run(): Promise<ReplayReport> {
    let migrationMs = 0;
    const pass = await this.#withPair(async (pair) => {
      const whole = await this.#apply(pair, Number.POSITIVE_INFINITY);
      if (whole.found.length === 0) migrationMs = await this.#upgrade(pair.next);
      return whole;
    });
    if (pass.found.length === 0) return { commands: pass.commands, migrationMs };
    const { last, found } = await this.#bisect(pass);
    const place =
      last === undefined
        ? "in the stored state"
        : `first at index ${last.index}, command ${shortened(this.#driver.describeCommand(last.data))}`;
    throw new Error([RELEASES_DIFFER, place, "previous vs new:", ...found, VERSION_HINT].join("\n  "));
  }

  /** States are not compared after every command, so a difference may be older than the command at which it was seen. */
  async #bisect(seen: Pass): Promise<Pass> {
    let first = seen;
    let equal = -1;
    for (let limit = first.commands - 1; limit > equal; limit = Math.floor((equal + first.commands) / 2)) {
      const pass = await this.#withPair((pair) => this.#apply(pair, limit));
      if (pass.found.length === 0) equal = limit;
      else first = pass;
    }
    return first;
  }

  async #withPair(work: (pair: Pair) => Promise<Pass>): Promise<Pass> {
    const { machine, upgradeFrom, logger } = this.options;
    const scratch = await mkdtemp(join(tmpdir(), "raft-node-replay-"));
    let previous: TypedStateMachine | undefined;
    let next: TypedStateMachine | undefined;
    try {
      previous = await asPrevious(() => this.#open(upgradeFrom, join(scratch, "previous"), SILENT));
      next = await this.#open(machine, join(scratch, "next"), logger);
      return await work({ previous, next });
    } finally {
      await Promise.allSettled([previous?.close(), next?.close()]);
      await rm(scratch, { recursive: true, force: true });
    }
  }

  /** A release that deletes `previous` starts on a database, so the deployed one first applies the log up to there. */
  async #open(release: Machine, dir: string, logger: Logger | undefined): Promise<TypedStateMachine> {
    const { machine, upgradeFrom } = this.options;
    if (!machine.isOnlyDatabase || !upgradeFrom.isDatabase) return this.stored.open(release, { dir, logger });
    const deployed = await this.stored.open(upgradeFrom, { dir, logger: SILENT });
    try {
      for (const command of this.stored.commandsAfter(deployed.appliedIndex)) {
        if (deployed.ledger.isDatabase) break;
        await deployed.apply([command], command.index);
      }
    } finally {
      await deployed.close();
    }
    return openMachine(release, { dir, logger });
  }

  /** Applies up to `limit` commands, and stops at a difference. */
  async #apply({ previous, next }: Pair, limit: number): Promise<Pass> {
    const checksumGap = (): number => (previous.changeChecksum - next.changeChecksum) | 0;
    let commands = 0;
    let comparisons = 0;
    let last: Command | undefined;
    for (const command of this.stored.commandsAfter(previous.appliedIndex)) {
      if (commands === limit) break;
      if (previous.commandName(command.data) !== undefined) commands += 1;
      last = command;
      const gap = checksumGap();
      const found = await this.#resultDifferences({ previous, next }, command);
      if (gap !== checksumGap() && comparisons++ < MAX_EARLY_COMPARISONS)
        found.push(...(await stateDifferences(previous, next)));
      if (found.length > 0) return { commands, last, found };
    }
    return { commands, last, found: await stateDifferences(previous, next) };
  }

  async #resultDifferences({ previous, next }: Pair, command: Command): Promise<string[]> {
    const { describeResult, exceptionIn } = this.#driver;
    const before = resultText((await asPrevious(() => previous.apply([command], command.index)))[0]);
    const after = resultText((await next.apply([command], command.index))[0]);
    // The messages of exceptions are not replicated.
    if (before === after || [before, after].every((result) => exceptionIn(result) !== undefined)) return [];
    return [difference("result", describeResult(before), describeResult(after))];
  }

  /** Enables the newest version as a leader would, and returns the duration. */
  async #upgrade(next: TypedStateMachine): Promise<number> {
    const startedMs = performance.now();
    await next.commandFormats?.enable?.(next.machine.version, {
      propose: async (data) => {
        const index = next.appliedIndex + 1n;
        await next.apply([{ index, term: 1n, data }], index);
      },
      isStillSupported: async () => true,
    });
    const durationMs = Math.round(performance.now() - startedMs);
    await this.#checkInvariant(next, "the upgrade");
    // Comparisons see only what `snapshot` returns, so they miss what it leaves out.
    if (this.options.invariant !== undefined && next.definition.storage.tables === undefined)
      await this.#checkInvariant(
        await restoredBy(next.machine, next),
        "the new release has restored its own snapshot",
      );
    return durationMs;
  }

  async #checkInvariant({ state }: TypedStateMachine, event: string): Promise<void> {
    if ((await this.options.invariant?.(detached(state))) === false)
      throw new Error(`the invariant is violated after ${event}: it returned false`);
  }
}

/** The errors of a state machine do not say which of the two releases has failed. */
async function asPrevious<T>(work: () => T): Promise<Awaited<T>> {
  try {
    return await work();
  } catch (cause) {
    throw new Error(`upgradeFrom cannot read the data, which it must have written (${messageOf(cause)})`, {
      cause,
    });
  }
}

/** Returns the first differences. The new release restores the old state first, because it may add fields. */
async function stateDifferences(previous: TypedStateMachine, next: TypedStateMachine): Promise<string[]> {
  if (next.definition.storage.tables !== undefined) return contentDifferences(previous, next);
  const upgraded = await restoredBy(next.machine, previous);
  // `initial` may return other values each time, and a cluster records those of one replica.
  const { appliedIndex: index, ledger } = upgraded;
  await upgraded.apply([{ index, term: 1n, data: next.setupEntry(ledger.format, true) }], index);
  return contentDifferences(upgraded, next);
}

/** Returns what a release in memory makes of a replica's snapshot. */
async function restoredBy(machine: Machine, source: TypedStateMachine): Promise<TypedStateMachine> {
  const snapshot = await source.snapshot();
  const body = await collectBody((sink) => snapshot.write(sink)).finally(() => snapshot.release());
  const restored = await openMachine(machine, { clock: STOPPED_CLOCK, logger: SILENT });
  await restored.restore(source.appliedIndex, Readable.from(body));
  return restored;
}

async function contentDifferences(previous: TypedStateMachine, next: TypedStateMachine): Promise<string[]> {
  const sides = [await previous.contents(), await next.contents()];
  try {
    const unmatched = await unmatchedRecords(sides);
    const describe = (record: ContentRecord): ContentRecord => sides[1]?.describe?.(record) ?? record;
    return [...unmatched]
      .slice(0, MAX_DIFFERENCES)
      .map(([key, [left, right]]) => difference(String(describe([key, ""])[0]), left, right));
  } finally {
    for (const side of sides) side?.release?.();
  }
}

/** Both sides list their records in nearly the same order, so few of them wait for their counterpart. */
async function unmatchedRecords(
  sides: readonly (StateContents | undefined)[],
): Promise<Map<string, string[]>> {
  const iterators = await Promise.all(
    sides.map(async (side) => ((await side?.records) ?? [])[Symbol.iterator]()),
  );
  const unmatched = new Map<string, string[]>();
  for (let hasMore = true; hasMore;) {
    hasMore = false;
    for (const [side, iterator] of iterators.entries()) {
      const { done, value: record } = iterator.next();
      if (done === true) continue;
      hasMore = true;
      const key = String(record[0]);
      const values = unmatched.get(key) ?? [];
      values[side] = String(record[1]);
      if (values[0] === values[1]) unmatched.delete(key);
      else unmatched.set(key, values);
    }
  }
  return unmatched;
}
