// Keeps one entry from killing a node at every start. After repeated deaths, the replica waits in front of that entry, while it
// keeps voting and the other groups of its node keep running. Entries that arrive after the start are not watched. It waits in the
// same way, but at once, in front of a command that has exceeded a limit of this process.

import { type Entry, EntryType } from "../../../gen/eraftpb_pb.js";
import { EntryStanding } from "../../../gen/raftnode/admin_pb.js";
import { RuntimeLimitExceeded, WrongRelease } from "../../../protocol/apply-errors.js";
import { withJson } from "../../../raft/core/json-view.js";
import { NO_BYTES } from "../../../raft/core/messages.js";
import { type GroupId, type LogIndex, maxOf } from "../../../raft/core/types.js";
import { adviceOf, type Remedy, remedy } from "../../../raft/remedies/remedy.js";
import type { ApplyGuard } from "../../../raft/runtime/apply/apply-guard.js";
import { UnreadableFormat } from "../../../raft/runtime/apply/readable-format.js";
import type { DurableLog } from "../../../raft/runtime/ports/log.js";
import type { HookedMachine } from "../../../raft/runtime/ports/machine-hooks.js";
import type { SnapshotStore } from "../../../raft/runtime/ports/snapshot-store.js";
import { StorageFault } from "../../../raft/storage/storage-fault.js";
import type { Clock } from "../../../util/clock.js";
import { endsWithin } from "../../../util/delay.js";
import type { Logger } from "../../../util/logger.js";
import { SerialQueue } from "../../../util/serial-queue.js";
import { Wakeup } from "../../../util/wakeup.js";
import type { SkipAudit, SkippingReplica } from "../../services/skip-entry.js";
import { isMarkedDiverged } from "../divergence-file.js";
import type { MachineTraits } from "../kinds/group-kind.js";
import { AppliedMark, expectNotedEffects } from "./applied-mark.js";
import { type IndexSpan, poisonOf, ReplayMarker } from "./replay-marker.js";
import { type SkipRecord, SkipRecords } from "./skip-records.js";

/** How long a suspected command has the process to itself before that of another group begins. */
const MAX_EXCLUSIVE_MS = 5_000;

/** Suspected commands run one at a time, so that a death is not blamed on a group that happened to be applying at the same time. */
const suspects = new SerialQueue();

export interface PoisonGuardParts {
  readonly groupId: GroupId;
  readonly folder: string;
  readonly log: Pick<DurableLog, "storage">;
  readonly snapshots: Pick<SnapshotStore, "latest">;
  readonly stateMachine: HookedMachine;
  readonly traits: Pick<MachineTraits, "resultOfSkipped" | "hadUndeclaredNames">;
  readonly clock: Clock;
  readonly logger: Logger;
}

type HoldListener = (index: LogIndex, released: AbortSignal) => void;

export class PoisonGuard implements ApplyGuard, SkippingReplica {
  hold: ApplyGuard["hold"];
  /** Whether this process has applied commands that were in the log at its start. */
  hasReplayed = false;
  #onHold: HoldListener | undefined;
  readonly #marker: ReplayMarker;
  readonly #mark: AppliedMark;
  #exceeded: RuntimeLimitExceeded | undefined;
  readonly #wakeup = new Wakeup();
  /** An entry that killed the previous process is in the log by now. */
  readonly #lastIndexAtStart: LogIndex;
  /** The last entry that needs attention. */
  #guardedUpTo: LogIndex;
  /** The last entry that the state machine may have been given. */
  #admittedUpTo: LogIndex = 0n;
  #held:
    | { readonly index: LogIndex; readonly command: string; readonly release: AbortController }
    | undefined;
  /** The log as it was earlier. Once a later entry is durable, so is the compaction before its first one. */
  #earlierLog: IndexSpan;

  private constructor(
    private readonly parts: PoisonGuardParts,
    private readonly records: SkipRecords,
  ) {
    this.#marker = new ReplayMarker(parts.folder, parts.logger);
    this.#earlierLog = this.#logSpan;
    this.#lastIndexAtStart = this.#earlierLog.last;
    this.#mark = new AppliedMark(parts.folder, this.#lastIndexAtStart, parts.clock, parts.logger);
    const { effects } = parts.stateMachine;
    // The effects that a diverged replica has noted may be the wrong ones.
    if (effects !== undefined && !isMarkedDiverged(parts.folder)) expectNotedEffects(parts.folder, effects);
    this.#guardedUpTo = [...records.all.keys()].reduce(maxOf, this.#lastIndexAtStart);
    if (this.#marker.suspects.deaths > 0) this.#marker.end(this.#reachedIndex);
    const { first, last, deaths } = this.#marker.suspects;
    if (deaths > 0 && poisonOf(this.#marker.suspects) === undefined) {
      parts.logger.warn(
        { first, last, deaths },
        "an earlier process ended while it applied these entries: applying them one by one",
      );
    }
  }

  /** @throws StorageFault */
  static async open(parts: PoisonGuardParts): Promise<PoisonGuard> {
    return new PoisonGuard(parts, await SkipRecords.open(parts.folder, parts.logger));
  }

  close(): Promise<void> {
    this.#mark.close();
    return this.records.idle();
  }

  /** Calls the listener for each entry that is held back, including one that already is. */
  onHold(listener: HoldListener): void {
    this.#onHold = listener;
    if (this.#held !== undefined) listener(this.#held.index, this.#held.release.signal);
  }

  applied(index: LogIndex): void {
    const { stateMachine, traits } = this.parts;
    // Such a state is not saved either, so that a rollback can apply its commands with the earlier handlers.
    const mayBeRolledBack = this.hasReplayed && traits.hadUndeclaredNames();
    this.#mark.raise(index, mayBeRolledBack ? undefined : stateMachine.effects);
  }

  holdsAfter(error: unknown): boolean {
    if (!(error instanceof RuntimeLimitExceeded)) return false;
    this.#exceeded = error;
    this.#guardedUpTo = maxOf(this.#guardedUpTo, error.index);
    this.#admittedUpTo = error.index - 1n;
    return true;
  }

  admits(batch: readonly Entry[]): boolean {
    if ((batch[0]?.index ?? 0n) <= this.#guardedUpTo) return false;
    this.#admittedUpTo = batch.at(-1)?.index ?? 0n;
    return true;
  }

  async apply(
    batch: readonly Entry[],
    apply: (entries: readonly Entry[]) => Promise<number>,
    isSuperseded: () => boolean,
  ): Promise<number> {
    const [next] = batch;
    if (next === undefined) return 0;
    while (this.#mustHold(next)) {
      if (isSuperseded()) {
        this.#release();
        return 0;
      }
      this.#holdAt(next);
      await this.#wakeup.wait();
    }
    this.#release();
    const isSuspect = this.#isSuspect(next);
    const end = isSuspect ? 1 : batch.findIndex((entry) => this.#isSuspect(entry) || this.#mustHold(entry));
    const entries = this.withoutSkipped(end === -1 ? batch : batch.slice(0, end));
    this.#admittedUpTo = entries.at(-1)?.index ?? 0n;
    const attempt = (): Promise<number> => this.#attempt(entries, apply);
    return isSuspect ? this.#serially(attempt) : attempt();
  }

  wake(): void {
    this.#wakeup.wake();
  }

  withoutSkipped(entries: readonly Entry[]): readonly Entry[] {
    if (this.records.all.size === 0) return entries;
    // A lagging replica may still have another, uncommitted entry at that index.
    return entries.map((entry) =>
      entry.entryType === EntryType.EntryNormal && this.#stateOf(entry.index) === "skipped"
        ? { ...entry, data: NO_BYTES }
        : entry,
    );
  }

  resultOfSkipped(index: LogIndex): Uint8Array | undefined {
    return this.#stateOf(index) === "skipped" ? this.parts.traits.resultOfSkipped() : undefined;
  }

  cannotApply(index: LogIndex): boolean {
    const standing = this.#standingOf(index);
    // A replica that waits at an earlier entry needs the leader's state, which it gets only once the leader is past this one.
    const isOutOfReach = standing === EntryStanding.NOT_REACHED && this.#held !== undefined;
    if (standing !== EntryStanding.HELD && !isOutOfReach) return false;
    // After a promise, a restart does not try the command again.
    if (this.records.all.get(index)?.automatic === true) return true;
    const exceeded = this.#exceeded?.index === this.#held?.index ? this.#exceeded : undefined;
    if ((exceeded === undefined && !isOutOfReach) || !this.#mark.excludes(index)) return false;
    // A command before machine format 3 may have run just before this process started, without leaving a mark.
    return exceeded?.isOfEarlierFormat === false || index > this.#lastIndexAtStart;
  }

  /** Whether an operator has begun to skip the entry. */
  awaitsOperator(index: LogIndex): boolean {
    return this.#stateOf(index) === "promised" && !this.cannotApply(index);
  }

  standingOf(index: LogIndex): { readonly standing: EntryStanding; readonly command: string } {
    const command = this.#held?.index === index ? this.#held.command : this.records.all.get(index)?.command;
    return { standing: this.#standingOf(index), command: command ?? "" };
  }

  async promise(index: LogIndex, audit: SkipAudit): Promise<void> {
    const standing = this.#standingOf(index);
    if (standing !== EntryStanding.HELD && standing !== EntryStanding.NOT_REACHED) return;
    this.#guardedUpTo = maxOf(this.#guardedUpTo, index);
    await this.records.promise(index, audit);
  }

  async skip(index: LogIndex, audit: SkipAudit): Promise<void> {
    if (this.#stateOf(index) !== "promised") return;
    if (index > this.#earlierLog.last) {
      this.records.forgetAutomaticBefore(this.#earlierLog.first);
      this.#earlierLog = this.#logSpan;
    }
    await this.records.skip(index, audit);
    const who = audit.automatic === true ? "the group" : "an operator";
    this.parts.logger.warn({ index, ...audit }, `${who} has skipped an entry`);
    this.wake();
  }

  get #logSpan(): IndexSpan {
    const { storage } = this.parts.log;
    return { first: storage.firstIndex(), last: storage.lastIndex() };
  }

  /** The replica does not apply the entries up to this index again. */
  get #reachedIndex(): LogIndex {
    const { stateMachine, snapshots } = this.parts;
    return maxOf(stateMachine.appliedIndex, snapshots.latest()?.metadata?.index ?? 0n);
  }

  #standingOf(index: LogIndex): EntryStanding {
    if (this.#stateOf(index) === "skipped") return EntryStanding.SKIPPED;
    if (index <= maxOf(this.#reachedIndex, this.#mark.index)) return EntryStanding.APPLIED;
    if (index === this.#held?.index) return EntryStanding.HELD;
    return index <= this.#admittedUpTo ? EntryStanding.APPLYING : EntryStanding.NOT_REACHED;
  }

  #stateOf(index: LogIndex): SkipRecord["state"] | undefined {
    return this.records.all.get(index)?.state;
  }

  #isCommand({ index, data }: Entry): boolean {
    return (
      data.length > 0 && index > this.parts.stateMachine.appliedIndex && this.#stateOf(index) !== "skipped"
    );
  }

  #isSuspect(entry: Entry): boolean {
    const { first, last } = this.#marker.suspects;
    return entry.index >= first && entry.index <= last && this.#isCommand(entry);
  }

  #mustHold(entry: Entry): boolean {
    const { index } = entry;
    const hasFailed = index === poisonOf(this.#marker.suspects) || index === this.#exceeded?.index;
    return (hasFailed || this.#stateOf(index) === "promised") && this.#isCommand(entry);
  }

  #holdAt(entry: Entry): void {
    if (this.#held?.index === entry.index) return;
    const { groupId, clock, logger } = this.parts;
    const { index } = entry;
    const command = this.#describe(entry);
    this.#held = { index, command, release: new AbortController() };
    const error = index === this.#exceeded?.index ? this.#exceeded.cause : undefined;
    const event =
      error === undefined
        ? `has died repeatedly while it applied entry ${index} (${command})`
        : `has exceeded a limit while it applied entry ${index} (${command}; ${error.message})`;
    const [problem, fix] =
      this.#stateOf(index) === "promised"
        ? [`skipping entry ${index} (${command}) has begun`, remedy("finishSkip", index, groupId)]
        : [`the node ${event}, and waits in front of it`, this.#remedyFor(index)];
    const message = `${problem}: ${adviceOf(fix)}`;
    this.hold = {
      impairment: withJson({ kind: "poisonEntry", message, index, detail: { problem, remedy: fix.name } }),
      operation: { hangsAs: "poisonEntry", progressMs: clock.nowMs(), isBulk: false },
    };
    if (index === poisonOf(this.#marker.suspects)) this.#marker.allowRetry();
    if (this.cannotApply(index)) {
      logger.error(
        { index, command: this.parts.stateMachine.commandName?.(entry.data), error },
        "a command has exceeded a limit of this process; it fails if no replica can apply it",
      );
    } else logger.error({ index, command, error }, message);
    this.#onHold?.(index, this.#held.release.signal);
  }

  #remedyFor(index: LogIndex): Remedy {
    if (index <= this.#mark.index) return remedy("appliedEntry");
    const { groupId } = this.parts;
    if (index !== this.#exceeded?.index) return remedy("poisonEntry", index, groupId);
    if (this.cannotApply(index)) return remedy("exceededLimit");
    if (this.#exceeded.isOfEarlierFormat) return remedy("entryOfEarlierVersion");
    return remedy("possiblyAppliedEntry", index, groupId);
  }

  #release(): void {
    this.#held?.release.abort();
    this.#held = undefined;
    this.hold = undefined;
  }

  #describe({ data }: Entry): string {
    return `${this.parts.stateMachine.commandName?.(data) ?? "a command"}, ${data.length} bytes`;
  }

  async #attempt(
    entries: readonly Entry[],
    apply: (entries: readonly Entry[]) => Promise<number>,
  ): Promise<number> {
    const { stateMachine } = this.parts;
    const commands = entries.filter((entry) => this.#isCommand(entry));
    const first = commands[0]?.index;
    const last = commands.at(-1)?.index;
    const isWatched = first !== undefined && last !== undefined && first <= this.#lastIndexAtStart;
    this.hasReplayed ||= isWatched;
    if (isWatched) this.#marker.begin({ first, last });
    const end = (): void => {
      if (isWatched || this.#marker.suspects.deaths > 0) this.#marker.end(stateMachine.appliedIndex);
    };
    try {
      const applied = await apply(entries);
      end();
      return applied;
    } catch (error) {
      if (isFaultOfNode(error)) end();
      throw error;
    }
  }

  #serially(attempt: () => Promise<number>): Promise<number> {
    return new Promise((resolve, reject) => {
      const run = () => endsWithin(this.parts.clock, MAX_EXCLUSIVE_MS, attempt().then(resolve, reject));
      suspects.add(run).catch(reject);
    });
  }
}

/** A full or broken disk, a wrong release or a limit of this process does not count as a death in the command. */
function isFaultOfNode(error: unknown): boolean {
  const kinds = [StorageFault, WrongRelease, UnreadableFormat, RuntimeLimitExceeded];
  const isKnown = kinds.some((kind) => error instanceof kind);
  return isKnown || (error instanceof Error && "syscall" in error);
}
