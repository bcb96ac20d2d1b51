// Prepares a node for sending commands. A command carries its sender's time, so one wrong clock could expire idempotency keys on
// all replicas. It must also be in a format that every member can read. So the node first asks the members for their clocks and
// formats, and lets the engine set up the state.
//
// Commands wait for the first preparation, and again after this node's clock has been set. Other repetitions run in the background.
// They are started by commands and not by a timer, so idle groups can sleep.

import type { MemberReport } from "../../protocol/machine-version.js";
import type { RoutedRequest } from "../../raft/routing/request.js";
import { factsOf, withFacts } from "../../raft/runtime/error-facts.js";
import { RaftNodeError } from "../../raft/runtime/errors.js";
import { GroupClock, timeAfter } from "../../raft/runtime/time/group-clock.js";
import { NotYetReadable } from "../errors.js";
import { withQueryTime } from "../handlers/query-time.js";
import { CommandRequest, type CommandRoute, type NodeLink } from "./command-request.js";
import type { ReplicaServices } from "./replica-port.js";
import type { Preparation, Submitter } from "./submitter.js";

const REPEAT_MS = 60_000;
/** Replaces `REPEAT_MS` while a member does not respond or the setup is incomplete. */
const RETRY_MS = 5_000;
/** A command waits this long beyond its deadline, so that it gets the preparation's error, which explains more than a timeout. */
const GRACE_MS = 20;

export class GroupSetup {
  readonly #clock: GroupClock;
  #isSetUp = false;
  #running: Promise<void> | undefined;
  /** The write of a setup entry, while it is in flight. */
  #write: RoutedRequest | undefined;
  #repeatAtMs = 0;
  /** When a query next compares the clocks, and whether such a comparison has ever ended. */
  #compareAtMs = 0;
  #hasTriedToCompare = false;

  constructor(
    private readonly stateMachine: NodeLink["stateMachine"],
    private readonly port: ReplicaServices,
    private readonly route: CommandRoute,
    private readonly submitter: Submitter,
  ) {
    this.#clock = new GroupClock(port);
  }

  nowMs(): number {
    return this.#clock.nowMs();
  }

  /** Runs a query, which may call `queryTime`. @throws NotYetReadable if it does so before the clocks have been compared */
  runWithTime<Result>(query: () => Result): Result {
    let nowMs: number | undefined;
    const time = (): number => {
      nowMs ??= timeAfter(this.stateMachine.ledger.nowMs, this.nowMs());
      return nowMs;
    };
    try {
      return withQueryTime(time, query);
    } finally {
      if (nowMs !== undefined) this.#compareForQuery();
    }
  }

  /** A node may serve only queries. They wait for one attempt at most, because a stale read must work without the other members. */
  #compareForQuery(): void {
    const nowMs = this.port.clock.nowMs();
    if (nowMs >= this.#compareAtMs) {
      this.#compareAtMs = nowMs + (this.#clock.isCompared ? REPEAT_MS : RETRY_MS);
      const end = (): void => {
        this.#hasTriedToCompare = true;
      };
      this.#survey(false).then(end, end);
    }
    if (!this.#hasTriedToCompare && !this.#clock.isCompared)
      throw new NotYetReadable("this node is comparing its clock with those of the other members");
  }

  /** Makes the next commands wait for another preparation. */
  repeat(): void {
    this.#isSetUp = false;
  }

  /** Returns a promise if a command has to wait. Concurrent commands share it, and continue in their order. */
  prepare(command: CommandRequest): Promise<void> | undefined {
    const isReady = this.#isSetUp && this.#clock.isCompared;
    if (isReady && this.port.clock.nowMs() < this.#repeatAtMs) return undefined;
    if (this.#running === undefined) {
      this.#repeatAtMs = this.port.clock.nowMs() + RETRY_MS;
      this.#running = this.#run(Math.max(1, command.remainingMs)).finally(() => {
        this.#write = undefined;
        this.#running = undefined;
      });
      // No command waits for a repetition. If it fails, a later command starts another one.
      this.#running.catch(() => {});
    }
    if (isReady) return undefined;
    // Another command may have started the preparation with a longer deadline, so this one enforces its own.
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
    // The preparation may still be waiting, so its own error cannot name the missing nodes.
    const awaitedVoters = this.port.node.internals?.awaitedVoters;
    if (awaitedVoters !== undefined) return new RaftNodeError("noLeader", awaitedVoters, detail);
    return withFacts(new RaftNodeError("noLeader", cause.message, detail), factsOf(cause));
  }

  async #run(deadlineMs: number): Promise<void> {
    const { port, route, submitter } = this;
    let hasAllReports = false;
    const preparation: Preparation = {
      catchUp: () => port.read(() => {}, { deadlineMs }),
      retry: (attempt) => {
        const request = new CommandRequest(port, { deadlineMs });
        this.#write = request;
        return route.retrier.run(request, () => attempt((entry) => route.attempt(entry, request)));
      },
      survey: async () => {
        let reports = await this.#survey(false);
        while (reports === undefined) {
          await preparation.catchUp();
          reports = await this.#survey(true);
        }
        hasAllReports = !reports.includes(undefined);
        return reports.map((report) => report?.format ?? 1);
      },
    };
    const isComplete = await submitter.setUp(preparation);
    this.#isSetUp = true;
    if (isComplete && hasAllReports) this.#repeatAtMs = port.clock.nowMs() + REPEAT_MS;
  }

  /** Returns undefined if no other member has responded or this node has to catch up, unless this is the last attempt. */
  async #survey(isLastAttempt: boolean): Promise<readonly (MemberReport | undefined)[] | undefined> {
    const { port } = this;
    const { nowMs, isBlank: wasBlank } = this.stateMachine.ledger;
    const endComparison = this.#clock.beginComparison(nowMs);
    const reports = port.surveyMembers === undefined ? [undefined] : await port.surveyMembers();
    const times = reports.flatMap((report) => report?.wallClockMs ?? []);
    const isAlone = port.surveyMembers !== undefined && reports.length > 0 && times.length === 0;
    // The ledger is needed in two cases. With an even number of clocks, including this node's, the time of the last command breaks
    // the tie. And if a member has not responded, only the ledger tells which format is enabled.
    const needsLedger = times.length % 2 === 1 || times.length < reports.length;
    const isBehind = needsLedger && port.surveyMembers !== undefined && wasBlank;
    if ((isAlone || isBehind) && !isLastAttempt) return undefined;
    // Without responses, an earlier comparison is better than none.
    if (!isAlone || !this.#clock.isCompared) endComparison(times);
    return reports;
  }
}
