// Answers "was it applied, and may I retry?" for the runtime, the router and the clients. docs/reference/errors.md has the same table.

/**
 * The reason why a call of a `RaftNode` failed.
 *
 * | code | outcome of a proposal | what to do |
 * | --- | --- | --- |
 * | `notLeader` | never applied | send it to `leaderHint` |
 * | `proposalDropped` | never applied | see `reason`; usually, retry shortly |
 * | `outcomeUnknown` | may be applied, now or later | read before writing again, unless the write is idempotent |
 * | `deadlineExceeded` | unknown | same as for `outcomeUnknown` |
 * | `aborted` | unknown | the caller's own signal was aborted |
 * | `nodeStopped` | unknown if the node had accepted it | use another node |
 * | `inboxFull` | never applied | slow down, then retry |
 * | `noSpace` | never applied | free space: delete data, wait for compaction, or enlarge the disk or quota |
 * | `tooLarge` | never applied | send less data |
 * | `invalidArgument` | never applied | fix the request |
 * | `membershipRefused` | never applied | see the message; `force` overrides some checks |
 * | `notMember` | never applied | use another node: this one was removed or has not been added yet |
 * | `noLeader` | (reads) not served | retry until a leader is elected |
 * | `readDropped` | (reads) not served: the state was being replaced, or the node failed or is stuck | retry, on another node if necessary |
 */
export type RaftNodeErrorCode =
  | "notLeader"
  | "proposalDropped"
  | "outcomeUnknown"
  | "deadlineExceeded"
  | "aborted"
  | "nodeStopped"
  | "inboxFull"
  | "noSpace"
  | "tooLarge"
  | "invalidArgument"
  | "membershipRefused"
  | "notMember"
  | "noLeader"
  | "readDropped";

/**
 * Whether a failed write took effect.
 *
 * - `notApplied`: nothing was changed and nothing will be. It is safe to retry.
 * - `unknown`: the write was sent and may or may not take effect, now or later.
 * - `applied`: the write took effect exactly once, but its response was lost.
 */
export type WriteOutcome = "notApplied" | "unknown" | "applied";

/**
 * The reasons that originate in the services rather than in the node.
 * - `compacted`: the requested revision or index is no longer retained.
 * - `watcherTooSlow`: the stream was ended, and can be resumed.
 * - `sessionExpired`: this attempt was not applied, but an earlier one may have been.
 * - `answerLost`: the write was applied, but its response was too large to keep or to send.
 * - `txnAnswerLost`: the same for a transaction, whose comparisons may have failed.
 * - `leaseNotFound`: the lease has expired or was revoked.
 * - `unsupported`: this node or cluster does not support the call.
 * - `shuttingDown`: the call arrived during shutdown, and had no effect.
 * - `unknownGroup`: the process does not have this group, or not yet.
 * - `otherCluster`: the node does not belong to the cluster that the caller expects.
 * - `unauthenticated`: the caller is unknown.
 * - `permissionDenied`: the caller is known, but lacks the permission.
 */
export const SERVICE_REASONS = [
  "compacted",
  "watcherTooSlow",
  "sessionExpired",
  "answerLost",
  "txnAnswerLost",
  "leaseNotFound",
  "unsupported",
  "shuttingDown",
  "unknownGroup",
  "otherCluster",
  "unauthenticated",
  "permissionDenied",
] as const;

/** The reason of a `ServiceError`. docs/reference/errors.md describes each one. */
export type ServiceReason = (typeof SERVICE_REASONS)[number] | "notMember";

/** The values of `ErrorDetail.reason`. `internal` stands for every unexpected error. */
export type ErrorReason = RaftNodeErrorCode | ServiceReason | "internal";

export interface ReasonRow {
  /** The name of the Connect code. */
  readonly code:
    | "Aborted"
    | "Canceled"
    | "DeadlineExceeded"
    | "FailedPrecondition"
    | "Internal"
    | "InvalidArgument"
    | "NotFound"
    | "OutOfRange"
    | "PermissionDenied"
    | "ResourceExhausted"
    | "Unauthenticated"
    | "Unavailable"
    | "Unimplemented";
  /** The outcome of a write, unless the error states one. */
  readonly outcome: WriteOutcome;
  /**
   * Who retries, if the outcome allows it.
   * - `router`: the leader may soon accept the call, so the node retries it. A client does too.
   * - `client`: only a client retries, later or on another node.
   * - `never`: every node would respond the same at any time.
   */
  readonly retry: "router" | "client" | "never";
  /** How long a client should wait first. An election takes a few hundred milliseconds, and freeing disk space a few seconds. */
  readonly retryAfterMs?: number;
  /** This node keeps failing until an operator intervenes, although another node may succeed. */
  readonly isPermanentThere?: boolean;
}

export const REASONS: Readonly<Record<ErrorReason, ReasonRow>> = {
  notLeader: { code: "FailedPrecondition", outcome: "notApplied", retry: "router" },
  proposalDropped: { code: "Unavailable", outcome: "notApplied", retry: "router", retryAfterMs: 50 },
  outcomeUnknown: { code: "Aborted", outcome: "unknown", retry: "router" },
  deadlineExceeded: { code: "DeadlineExceeded", outcome: "unknown", retry: "client" },
  aborted: { code: "Canceled", outcome: "unknown", retry: "client" },
  nodeStopped: { code: "Unavailable", outcome: "unknown", retry: "router" },
  inboxFull: { code: "ResourceExhausted", outcome: "notApplied", retry: "client", retryAfterMs: 100 },
  noSpace: { code: "ResourceExhausted", outcome: "notApplied", retry: "client", retryAfterMs: 5_000 },
  tooLarge: { code: "ResourceExhausted", outcome: "notApplied", retry: "never" },
  invalidArgument: { code: "InvalidArgument", outcome: "notApplied", retry: "never" },
  membershipRefused: { code: "FailedPrecondition", outcome: "notApplied", retry: "never" },
  noLeader: { code: "Unavailable", outcome: "notApplied", retry: "router", retryAfterMs: 250 },
  readDropped: { code: "Unavailable", outcome: "notApplied", retry: "router", retryAfterMs: 50 },
  compacted: { code: "OutOfRange", outcome: "notApplied", retry: "never" },
  watcherTooSlow: { code: "Aborted", outcome: "notApplied", retry: "client" },
  sessionExpired: { code: "FailedPrecondition", outcome: "unknown", retry: "never" },
  answerLost: { code: "FailedPrecondition", outcome: "applied", retry: "never" },
  txnAnswerLost: { code: "FailedPrecondition", outcome: "unknown", retry: "never" },
  leaseNotFound: { code: "NotFound", outcome: "notApplied", retry: "never" },
  unsupported: { code: "Unimplemented", outcome: "notApplied", retry: "never" },
  shuttingDown: { code: "Unavailable", outcome: "notApplied", retry: "router" },
  notMember: { code: "FailedPrecondition", outcome: "notApplied", retry: "client", isPermanentThere: true },
  unknownGroup: { code: "NotFound", outcome: "notApplied", retry: "router", isPermanentThere: true },
  otherCluster: { code: "FailedPrecondition", outcome: "notApplied", retry: "router" },
  unauthenticated: { code: "Unauthenticated", outcome: "notApplied", retry: "never" },
  permissionDenied: { code: "PermissionDenied", outcome: "notApplied", retry: "never" },
  internal: { code: "Internal", outcome: "unknown", retry: "client" },
};

export function isKnownReason(reason: string): reason is ErrorReason {
  return Object.hasOwn(REASONS, reason);
}

/** What one failed attempt says about itself. */
export interface Failure {
  readonly reason: string;
  readonly message: string;
  /** If the attempt itself has retried until its deadline: the message of its own last attempt. */
  readonly lastFailure?: string | undefined;
  readonly outcome: WriteOutcome;
  /** Whether another attempt may succeed. `Attempts` decides whether it is safe. */
  readonly isTransient: boolean;
  /** The leader's address, if a response named it. */
  readonly leaderAddress?: string | undefined;
}

/** Returns the outcome of the one attempt that failed with this reason. That of `sessionExpired` refers to earlier attempts. */
export function outcomeOfAttempt(reason: string, stated: WriteOutcome): WriteOutcome {
  return reason === "sessionExpired" ? "notApplied" : stated;
}

/** Accumulates the failed attempts of one call. */
export class Attempts {
  #outcome: WriteOutcome = "notApplied";
  #count = 0;
  #last: Failure | undefined;

  /** @param isRepeatable whether the call is applied only once however often it is sent, like a write with an id */
  constructor(readonly isRepeatable: boolean) {}

  /** The outcome of all attempts together. It never returns to `notApplied`. */
  get outcome(): WriteOutcome {
    return this.#outcome;
  }

  get count(): number {
    return this.#count;
  }

  get last(): Failure | undefined {
    return this.#last;
  }

  /** Records a failure, and returns whether another attempt is both useful and safe. */
  add(failure: Failure): boolean {
    const { outcome, isTransient } = failure;
    this.#last = failure;
    this.#count += 1;
    if (outcome !== "notApplied" && this.#outcome !== "applied") this.#outcome = outcome;
    return (
      isTransient && (this.#outcome === "notApplied" || (this.#outcome === "unknown" && this.isRepeatable))
    );
  }
}
