// Enables the versions of a machine, and migrates its state where a version has a new shape.
//
// The leader holds commands back and runs the migration on its own state first. Only a success is proposed, so a migration that
// throws leaves no trace in the log. The entry names the last command before it, and has no effect after any other: every replica
// therefore migrates the state on which the leader has succeeded. A replica applies the entry in many slices but as one step, so
// snapshots, digests and queries see either the old state or the new one.

import { isDeepStrictEqual } from "node:util";
import { WrongRelease } from "../../../protocol/apply-errors.js";
import { NEWEST_FORMAT, versionLabel } from "../../../protocol/machine-version.js";
import type { LogIndex } from "../../../raft/core/types.js";
import { invalid, RaftNodeError } from "../../../raft/runtime/errors.js";
import type { CommandFormats, FormatProposer } from "../../../raft/runtime/ports/state-machine.js";
import { emptyContext } from "../../../util/async-context.js";
import { Lane } from "../../../util/lane.js";
import { runInSlices, type Work } from "../../../util/work.js";
import type { EngineContext } from "../../engine-port.js";
import { StoredHistory } from "../../feed/stored-history.js";
import { formatWith, hasFeature, versionName } from "../../formats.js";
import {
  encodeEnableVersion,
  encodeMigration,
  type MachineEntry,
  type MigrationEntry,
} from "../../ledger/entry-format.js";
import type { Machine } from "../../machine.js";
import { messageWithPath } from "../../protocol/values/value-path.js";
import { inBatches, RecordKind, type StateRecord } from "../../records.js";
import { setupEntry } from "../../state/setup-entry.js";
import type { VersionedState } from "../versioned-state.js";
import { Draft } from "./draft.js";

const REPORT_MS = 5_000;
/** Commands wait during the leader's run, so an endless one must fail. */
const MAX_TRIAL_MS = 3_600_000;
/** The pause after a failure. It is measured by the time of commands, because the same state would fail again. */
const RETRY_MS = 600_000;

/** A migrated state that waits for its entry. */
interface Migrated {
  readonly entry: MigrationEntry;
  readonly draft: Draft;
}

export class Migrator implements CommandFormats {
  /** See `StateMachine.applyProgress`. */
  progress = 0;
  /** Why the last migration that this node tried as the leader has failed. */
  failure: Error | undefined;
  /** Proposes an entry that leads to a definition without running a migration, if there is one. */
  shortcut: ((target: Machine, leader: FormatProposer) => Promise<unknown> | undefined) | undefined;
  #retryAtMs = 0;
  #isHoldingCommands = false;
  #isApplying = false;
  #trial: Migrated | undefined;
  /** Settles when the leader's run has stopped using files. */
  #running: Promise<unknown> | undefined;
  #isClosed = false;

  constructor(
    private readonly state: VersionedState,
    private readonly context: EngineContext,
  ) {}

  get isRunning(): boolean {
    return this.#isHoldingCommands || this.#isApplying;
  }

  get newest(): number {
    return this.context.machine.version;
  }

  get allowed(): number {
    return this.state.backend.ledger.version;
  }

  allow(version: number): Uint8Array {
    return encodeEnableVersion(version);
  }

  /** Runs the migrations up to `version` in order. */
  async enable(version: number, leader: FormatProposer): Promise<void> {
    while (this.allowed < version) {
      const { definition } = this.state;
      const target = this.context.machine.after(definition);
      if (version > definition.version && version < target.since)
        throw new RaftNodeError("proposalDropped", "a member runs a later version of `previous`");
      const proposal =
        version <= definition.version ? leader.propose(this.allow(version)) : this.shortcut?.(target, leader);
      await (proposal ?? emptyContext().runInAsyncScope(() => this.#lead(target, leader)));
    }
  }

  /** @throws RaftNodeError if the entry must not be proposed now */
  check(entry: MachineEntry): void {
    if (entry.kind === "migration") {
      if (!this.#wasTried(entry)) throw invalid("only the leader can propose a migration");
    } else if (this.#isHoldingCommands) {
      throw new RaftNodeError(
        "proposalDropped",
        "the state is being migrated to a new version: try again later",
      );
    }
  }

  async apply(entry: MigrationEntry, index: LogIndex): Promise<void> {
    const { backend, definition } = this.state;
    const { version } = entry;
    if (!this.#isCurrent(entry)) return backend.advance(index);
    const target = this.context.machine.at(version);
    if (target.since !== version || target.previous !== definition) {
      throw new WrongRelease(
        `the log contains the migration to ${versionName(version)} at index ${index}, which this program does not define. Start this node with the release that has it, or a later one that keeps it in \`previous\``,
      );
    }
    let draft = this.#wasTried(entry) ? this.#takeTrial() : undefined;
    this.#isApplying = true;
    try {
      draft ??= await this.#follow(target, entry);
      await this.#install(draft, target, index);
    } finally {
      this.#isApplying = false;
      await draft?.discard();
    }
    this.failure = undefined;
    this.context.logger.info({ version: versionLabel(version), index }, "the state was migrated");
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    await this.#running;
    await this.#takeTrial()?.discard();
  }

  async #lead(target: Machine, leader: FormatProposer): Promise<void> {
    const { backend } = this.state;
    if (leader.hasMemberWithoutPrevious === true && backend.ledger.isBlank)
      throw new RaftNodeError(
        "proposalDropped",
        "a member's release lacks `previous`, and needs a blank state",
      );
    if (this.failure !== undefined && backend.ledger.nowMs < this.#retryAtMs) throw this.failure;
    // In earlier formats, a command that was parsed before the migration could be applied after it.
    if (!hasFeature(leader.typedMachineFormat ?? NEWEST_FORMAT, "parsedBy"))
      throw new RaftNodeError("proposalDropped", "a member runs an earlier version of raft-node");
    // When this entry has been applied, so have all commands that were accepted before it.
    const format = Math.max(backend.ledger.format, formatWith("parsedBy"));
    const barrier = leader.propose(setupEntry(backend, format));
    this.#isHoldingCommands = true;
    try {
      await barrier;
      if (this.allowed >= target.since) return;
      const running = this.#try(target);
      this.#running = running.catch(() => {});
      const entry = await running;
      if (!(await leader.isStillSupported())) throw interrupted();
      await leader.propose(encodeMigration(entry));
    } catch (error) {
      throw error instanceof RaftNodeError && error.code === "tooLarge"
        ? this.#fail(target.since, error)
        : error;
    } finally {
      this.#isHoldingCommands = false;
      await this.#takeTrial()?.discard();
    }
  }

  async #try(target: Machine): Promise<MigrationEntry> {
    const { ledger } = this.state.backend;
    const position = { version: target.since, lastCommandIndex: ledger.lastCommandIndex };
    const isWanted = (): boolean => !this.#isClosed && this.#isCurrent(position);
    let draft: Draft | undefined;
    try {
      draft = await Draft.open(target, this.context);
      draft.isTrial = true;
      const entry: MigrationEntry = {
        kind: "migration",
        ...position,
        initial: draft.describe(),
      };
      await this.#fill(draft, entry, (elapsedMs) => {
        if (!isWanted()) throw interrupted();
        if (elapsedMs > MAX_TRIAL_MS) throw new Error("it did not end within an hour");
      });
      if (!isWanted()) throw interrupted();
      draft.requireNoLoss();
      this.#trial = { entry, draft };
      return entry;
    } catch (error) {
      await draft?.discard();
      throw isWanted() ? this.#fail(target.since, error) : interrupted();
    }
  }

  #fail(version: number, error: unknown): Error {
    this.failure = failureOf(version, error);
    this.#retryAtMs = this.state.backend.ledger.nowMs + RETRY_MS;
    this.context.logger.error(
      { version: versionLabel(version), error },
      "the migration failed, and the state is unchanged: go back to the previous release before you deploy a corrected one",
    );
    return this.failure;
  }

  async #follow(target: Machine, entry: MigrationEntry): Promise<Draft> {
    const draft = await Draft.open(target, this.context);
    try {
      await this.#fill(draft, entry);
      return draft;
    } catch (error) {
      await draft.discard();
      throw failureOf(
        entry.version,
        error,
        ". It succeeded on the leader: check this node's disk, memory and stack size, and that it runs the same release",
      );
    }
  }

  async #fill(
    draft: Draft,
    { version, initial }: MigrationEntry,
    afterSlice?: (elapsedMs: number) => void,
  ): Promise<void> {
    const { clock, logger } = this.context;
    const source = this.state.backend;
    // All groups of a host migrate at once, so they take turns.
    const lane = Lane.of(clock, "background");
    const startedMs = clock.nowMs();
    let reportAtMs = startedMs;
    let steps = 0;
    const report = (nowMs: number): void => {
      if (nowMs < reportAtMs) return;
      logger.info({ version: versionLabel(version), steps }, "migrating the state");
      reportAtMs = nowMs + REPORT_MS;
    };
    const pause = async (): Promise<void> => {
      await draft.backend.whenWritable();
      await lane.next();
      const nowMs = clock.nowMs();
      this.progress += 1;
      report(nowMs);
      afterSlice?.(nowMs - startedMs);
    };
    const mustPause = (): boolean => draft.backend.isFull === true;
    function* counted(): Work<void> {
      for (const _ of draft.fill(source, initial)) {
        steps += 1;
        yield;
      }
    }
    report(startedMs);
    await lane.run(() => runInSlices(counted(), { lane, pause, mustPause }));
    // These throw a storage error that `migrate` has caught.
    await draft.backend.whenWritable();
    await source.whenWritable();
  }

  /** Installs the draft like a snapshot, together with the ledger and the change history of the old state. */
  async #install(draft: Draft, target: Machine, index: LogIndex): Promise<void> {
    const { ledger, history } = this.state.backend;
    const changes = new StoredHistory(history).records(index);
    const pinned = await draft.backend.pin();
    function* records(): Generator<StateRecord> {
      yield* changes;
      yield* ledger.recordsAfterMigration(
        target.since,
        target.isDatabase ? { index, hasMovedIn: true } : undefined,
      );
      for (const record of pinned.records) if (record[0] >= RecordKind.state) yield record;
    }
    const onBatch = (): void => {
      this.progress += 1;
    };
    await this.state
      .replace(target, index, inBatches(records(), this.context.clock, onBatch))
      .finally(pinned.release);
  }

  #isCurrent({ version, lastCommandIndex }: Pick<MigrationEntry, "version" | "lastCommandIndex">): boolean {
    // The ledger's index is lower if an operator has skipped a command that counted as failed before format 3.
    return version > this.allowed && lastCommandIndex >= this.state.backend.ledger.lastCommandIndex;
  }

  #wasTried(entry: MigrationEntry): boolean {
    return isDeepStrictEqual(entry, this.#trial?.entry);
  }

  #takeTrial(): Draft | undefined {
    const draft = this.#trial?.draft;
    this.#trial = undefined;
    return draft;
  }
}

function interrupted(): RaftNodeError {
  return new RaftNodeError("aborted", "the migration was interrupted, and will start again");
}

function failureOf(version: number, cause: unknown, advice = ""): Error {
  return new Error(`the migration to ${versionName(version)} failed: ${messageWithPath(cause)}${advice}`, {
    cause,
  });
}
