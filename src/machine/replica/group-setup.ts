// What a node does before it sends commands: it compares its clock with those of the other members, enables the newest format if
// they all support it, and records `initial` in the log. It is repeated only while there are commands, so idle groups can sleep.

import type { RoutedRequest } from "../../raft/routing/request.js";
import { factsOf, withFacts } from "../../raft/runtime/error-facts.js";
import { RaftNodeError } from "../../raft/runtime/errors.js";
import { encodeBeginning } from "../database/move-in.js";
import { formatWith, NEWEST_COMMAND_FORMAT } from "../formats.js";
import type { TypedStateMachine } from "../typed-state-machine.js";
import { CommandRequest, type CommandRoute } from "./command-request.js";
import { GroupClock } from "./group-clock.js";
import type { MemberReport, ReplicaServices } from "./replica-port.js";

const REPEAT_MS = 60_000;
/** While a member does not respond or runs an older version. */
const RETRY_MS = 5_000;
/** A preparation with the same deadline as a command fails first, and has the better explanation. */
const GRACE_MS = 20;

export class GroupSetup {
  readonly #clock: GroupClock;
  /** The format of the last setup entry that this node has written, which it may not have applied yet. */
  #writtenFormat = 0;
  #isRecorded = false;
  #running: Promise<void> | undefined;
  /** The write of a setup entry, while it is in flight. */
  #write: RoutedRequest | undefined;
  #repeatAtMs = 0;

  constructor(
    private readonly stateMachine: TypedStateMachine,
    private readonly port: ReplicaServices,
    private readonly route: CommandRoute,
  ) {
    this.#clock = new GroupClock(port);
  }

  /** The format in which commands may be written. */
  get format(): number {
    return Math.max(this.stateMachine.ledger.format, this.#writtenFormat);
  }

  /** Whether the group is new, and may still begin as a database instead of with `previous`. */
  get mayBeginAsDatabase(): boolean {
    const { database, ledger } = this.stateMachine;
    return database?.needsMoveIn === true && ledger.isBlank && this.port.surveyBeginning !== undefined;
  }

  nowMs(): number {
    return this.#clock.nowMs();
  }

  /** Returns a promise if a command has to wait. Concurrent commands share it, and continue in their order. */
  prepare(command: CommandRequest): Promise<void> | undefined {
    const isReady = this.#isRecorded && this.#clock.isCompared;
    if (isReady && this.port.clock.nowMs() < this.#repeatAtMs) return undefined;
    if (this.#running === undefined) {
      this.#repeatAtMs = this.port.clock.nowMs() + RETRY_MS;
      this.#running = this.#run(Math.max(1, command.remainingMs)).finally(() => {
        this.#write = undefined;
        this.#running = undefined;
      });
      // A repetition runs in the background, and a later command tries again.
      this.#running.catch(() => {});
    }
    if (isReady) return undefined;
    // The preparation may have another command's deadline.
    return command
      .waitFor(this.#running, "no majority of the nodes responded in time", GRACE_MS)
      .catch((error: unknown) => Promise.reject(this.#notSent(error)));
  }

  /** Whatever became of the preparation, the command itself was not proposed. */
  #notSent(cause: unknown): unknown {
    if (!(cause instanceof RaftNodeError) || cause.code === "aborted") return cause;
    const detail = { cause, leaderHint: cause.leaderHint, outcome: "notApplied" } as const;
    const isLate = ["noLeader", "outcomeUnknown", "deadlineExceeded", "readDropped"].includes(cause.code);
    if (!isLate) return withFacts(new RaftNodeError(cause.code, cause.message, detail), factsOf(cause));
    if (this.stateMachine.isMigrating)
      return new RaftNodeError("proposalDropped", "the state is being migrated", detail);
    const last = this.#write?.attempts.last;
    if (last?.reason === "proposalDropped")
      return new RaftNodeError(last.reason, last.lastFailure ?? last.message, detail);
    return withFacts(new RaftNodeError("noLeader", cause.message, detail), factsOf(cause));
  }

  async #run(deadlineMs: number): Promise<void> {
    const { port } = this;
    if (this.mayBeginAsDatabase) await this.#beginAsDatabase(deadlineMs);
    let reports = await this.#survey(false);
    while (reports === undefined) {
      // This waits until a majority is reachable and this node has caught up, and otherwise fails as a write would.
      await port.read(() => {}, { deadlineMs });
      reports = await this.#survey(true);
    }
    const formats = reports.map((report) => report?.format ?? 1);
    // A new database has no earlier format to fall back on.
    const oldest = this.stateMachine.machine.isOnlyDatabase ? formatWith("database") : this.format;
    const format = Math.max(oldest, Math.min(NEWEST_COMMAND_FORMAT, ...formats));
    if (format > this.#writtenFormat && this.stateMachine.needsSetup(format))
      await this.#record(format, deadlineMs);
    this.#isRecorded = true;
    if (format >= NEWEST_COMMAND_FORMAT && !reports.includes(undefined))
      this.#repeatAtMs = port.clock.nowMs() + REPEAT_MS;
  }

  /** Makes a new group a database at once if a member needs that, or may soon. */
  async #beginAsDatabase(deadlineMs: number): Promise<void> {
    const { port, route } = this;
    const catchUp = (): Promise<void> => port.read(() => {}, { deadlineMs });
    await catchUp();
    const beginning = this.mayBeginAsDatabase ? await port.surveyBeginning?.() : undefined;
    if (beginning === undefined || beginning === "previous") return;
    const request = new CommandRequest(port, { deadlineMs });
    this.#write = request;
    await route.retrier.run(request, async () => {
      try {
        if (this.mayBeginAsDatabase) await route.attempt(encodeBeginning(), request);
      } catch (error) {
        // A leader with an earlier version of raft-node refuses the entry until every member responds.
        const isRefused = error instanceof RaftNodeError && error.code === "proposalDropped";
        if (!isRefused || beginning === "database") throw error;
      }
    });
    await catchUp();
  }

  /** Returns undefined if no other member has responded or this node has to catch up, unless this is the last attempt. */
  async #survey(isLastAttempt: boolean): Promise<readonly (MemberReport | undefined)[] | undefined> {
    const { port } = this;
    const { nowMs, isBlank: wasBlank } = this.stateMachine.ledger;
    const endComparison = this.#clock.beginComparison(nowMs);
    const reports = port.surveyMembers === undefined ? [undefined] : await port.surveyMembers();
    const times = reports.flatMap((report) => report?.wallClockMs ?? []);
    const isAlone = port.surveyMembers !== undefined && reports.length > 0 && times.length === 0;
    // The group's last command decides between an even number of clocks, and the ledger knows the format when a member does not.
    const needsLedger = times.length % 2 === 1 || times.length < reports.length;
    const isBehind = needsLedger && port.surveyMembers !== undefined && wasBlank;
    if ((isAlone || isBehind) && !isLastAttempt) return undefined;
    // Without responses, an earlier comparison is better than none.
    if (!isAlone || !this.#clock.isCompared) endComparison(times);
    return reports;
  }

  async #record(format: number, deadlineMs: number): Promise<void> {
    const { port, route, stateMachine } = this;
    const write = (entry: Uint8Array): Promise<unknown> => {
      const request = new CommandRequest(port, { deadlineMs });
      this.#write = request;
      return route.retrier.run(request, () => route.attempt(entry, request));
    };
    try {
      await write(stateMachine.setupEntry(format, true));
    } catch (error) {
      if (!(error instanceof RaftNodeError && error.code === "tooLarge")) throw error;
      await write(stateMachine.setupEntry(format, false));
    }
    this.#writtenFormat = format;
  }
}
