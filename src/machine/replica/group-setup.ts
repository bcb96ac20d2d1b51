// What a node does before it sends commands: it compares its clock with those of the other members, enables the newest format if
// they all support it, and records `initial` in the log. It is repeated only while there are commands, so idle groups can sleep.

import { RaftNodeError } from "../../node/errors.js";
import { NEWEST_FORMAT } from "../entry-format.js";
import type { TypedStateMachine } from "../typed-state-machine.js";
import { GroupClock } from "./group-clock.js";
import type { MemberReport, ReplicaPort } from "./replica-port.js";

const REPEAT_MS = 60_000;
/** While a member does not respond or runs an older version. */
const RETRY_MS = 5_000;

export class GroupSetup {
  readonly #clock: GroupClock;
  /** The format of the last setup entry that this node has written, which it may not have applied yet. */
  #writtenFormat = 0;
  #isRecorded = false;
  #running: Promise<void> | undefined;
  #repeatAtMs = 0;

  constructor(
    private readonly stateMachine: TypedStateMachine,
    private readonly port: ReplicaPort,
  ) {
    this.#clock = new GroupClock(port);
  }

  /** The format in which commands may be written. */
  get format(): number {
    return Math.max(this.stateMachine.ledger.format, this.#writtenFormat);
  }

  nowMs(): number {
    return this.#clock.nowMs();
  }

  /** Returns a promise if a command has to wait. Concurrent commands share it, and continue in their order. */
  prepare(deadlineMs: number): Promise<void> | undefined {
    const isReady = this.#isRecorded && this.#clock.isCompared;
    if (isReady && this.port.clock.nowMs() < this.#repeatAtMs) return undefined;
    if (this.#running === undefined) {
      this.#repeatAtMs = this.port.clock.nowMs() + RETRY_MS;
      this.#running = this.#run(deadlineMs).finally(() => {
        this.#running = undefined;
      });
      // A repetition runs in the background, and a later command tries again.
      this.#running.catch(() => {});
    }
    return isReady ? undefined : this.#running;
  }

  async #run(deadlineMs: number): Promise<void> {
    const { port } = this;
    let reports = await this.#survey(false);
    while (reports === undefined) {
      // This waits until a majority is reachable, and otherwise fails as a write would.
      await port.read(() => {}, { deadlineMs });
      reports = await this.#survey(true);
    }
    const formats = reports.map((report) => report?.format ?? 1);
    const format = Math.max(this.format, Math.min(NEWEST_FORMAT, ...formats));
    if (format > this.#writtenFormat && this.stateMachine.needsSetup(format))
      await this.#record(format, deadlineMs);
    this.#isRecorded = true;
    if (format === NEWEST_FORMAT && !reports.includes(undefined))
      this.#repeatAtMs = port.clock.nowMs() + REPEAT_MS;
  }

  /** Returns undefined if no other member has responded, unless this is the last attempt. */
  async #survey(isLastAttempt: boolean): Promise<readonly (MemberReport | undefined)[] | undefined> {
    const { port } = this;
    const endComparison = this.#clock.beginComparison(this.stateMachine.ledger.nowMs);
    const reports = port.surveyMembers === undefined ? [undefined] : await port.surveyMembers();
    const times = reports.flatMap((report) => report?.wallClockMs ?? []);
    const isAlone = port.surveyMembers !== undefined && reports.length > 0 && times.length === 0;
    if (isAlone && !isLastAttempt) return undefined;
    // Without responses, an earlier comparison is better than none.
    if (!isAlone || !this.#clock.isCompared) endComparison(times);
    return reports;
  }

  async #record(format: number, deadlineMs: number): Promise<void> {
    const { port, stateMachine } = this;
    try {
      await port.write(stateMachine.setupEntry(format, true), { deadlineMs });
    } catch (error) {
      if (!(error instanceof RaftNodeError && error.code === "tooLarge")) throw error;
      await port.write(stateMachine.setupEntry(format, false), { deadlineMs });
    }
    this.#writtenFormat = format;
  }
}
