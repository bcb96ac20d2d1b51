// Lets a caller read and write on any node. Only the leader can append to the log, and a node's own state may be out of date.
// Without the router, every caller would have to find the leader and wait out elections, and a read could miss an acknowledged
// write.
//
// A write runs here if this node leads, and is forwarded if it does not. A read always runs here, once the state is as recent as
// its caller demands. RPCs, the embedding program and the test cluster all use the router, and each brings its own way to reach a
// node.

import type { Cancel, Clock } from "../../util/clock.js";
import { Lane } from "../../util/lane.js";
import { Bag } from "../../util/ring-map.js";
import { tryAsync } from "../../util/try-async.js";
import { defined } from "../core/defined.js";
import type { LogIndex, NodeId } from "../core/types.js";
import { RaftNodeError } from "../runtime/errors.js";
import type { NodeInternals } from "../runtime/node-internals.js";
import type { ReadIndexOptions } from "../runtime/requests/reads.js";
import { quarantined, stateLost } from "../runtime/requests/request-errors.js";
import type { NodeEvents } from "../runtime/status/events.js";
import { LeaderError, ServiceError, ShuttingDown } from "./errors.js";
import { ForwardPacer } from "./forward-pacer.js";
import { type CallBudgetLimits, DEFAULT_CALL_BUDGET, type RoutedRequest } from "./request.js";
import { Retrier, type RetrierOptions } from "./retrier.js";

/** How long a former leader may take to respond. A call that cannot be repeated waits longer. */
const TIMEOUT_MS = 500;
const REPEATABLE_TIMEOUT_MS = 100;

/** The part of a RaftNode that the routing of calls uses. */
export interface RoutedNode {
  readonly id: NodeId;
  readonly isLeader: boolean;
  readonly leaderId: NodeId | undefined;
  readonly leaderAddress: string | undefined;
  /** Whether the node belongs to a cluster. Default true. */
  readonly isMember?: boolean | undefined;
  /** The local state must not be read. Default false. */
  readonly isStateLost?: boolean | undefined;
  /** The local state has diverged, and must not be read. Default false. */
  readonly isQuarantined?: boolean | undefined;
  /** The error that has stopped the node, if any. */
  readonly failure?: Error | undefined;
  /** @internal */
  readonly internals?: Pick<
    NodeInternals,
    "waitingFor" | "awaitedVoters" | "forming" | "copyWarning" | "wake" | "markInUse" | "watchProgress"
  >;
  readIndex(options?: ReadIndexOptions): Promise<LogIndex>;
  on(event: "leader", listener: (event: NodeEvents["leader"]) => void): Cancel;
}

/** The values of `Forwarding`. */
export const FORWARDING = ["forward", "refuse"] as const;

/**
 * How a follower handles writes and linearizable reads.
 * - `forward`: it serves them through the leader, and waits for elections to end.
 * - `refuse`: it responds at once with `notLeader` (FailedPrecondition) and the leader's address.
 */
export type Forwarding = (typeof FORWARDING)[number];

export interface LeaderRouterOptions extends RetrierOptions {
  readonly node: RoutedNode;
  readonly forwarding?: Forwarding | undefined;
  readonly budget?: Partial<CallBudgetLimits> | undefined;
}

/** The two ways to make one attempt of a write. */
export interface Write<T> {
  readonly mayForward: boolean;
  /** Whether `there` opens a stream, which costs so much that a burst must be spread over several turns. Default false. */
  readonly opensStream?: boolean | undefined;
  here(): Promise<T>;
  there(address: string): Promise<T>;
}

/**
 * How recent the state must be for a read.
 * - `linearizable`, `leaderLease`: it contains every write that was acknowledged before.
 * - a number: its maximum age in milliseconds, which may be infinite.
 */
export type Freshness = "linearizable" | "leaderLease" | number;

/** The node counts as in use for this long after a read or write. */
const IN_USE_MS = 1_000;

export class LeaderRouter {
  readonly retrier: Retrier;
  readonly clock: Clock;
  readonly limits: CallBudgetLimits;
  /** Whether a follower serves writes and linearizable reads. */
  readonly forwards: boolean;
  readonly #node: RoutedNode;
  readonly #formerLeaderTimeout: FormerLeaderTimeout;
  readonly #readLane: Lane;
  readonly #pacer: ForwardPacer;
  #lastUsedMs = Number.NEGATIVE_INFINITY;

  constructor(options: LeaderRouterOptions) {
    this.retrier = new Retrier(options);
    this.clock = options.clock;
    this.limits = {
      ...DEFAULT_CALL_BUDGET,
      ...defined(options.budget ?? {}, Object.keys(DEFAULT_CALL_BUDGET)),
    };
    this.forwards = options.forwarding !== "refuse";
    this.#node = options.node;
    this.#readLane = Lane.of(options.clock, "reads");
    this.#pacer = new ForwardPacer(options.clock);
    this.#formerLeaderTimeout = new FormerLeaderTimeout(options.node, options.clock);
  }

  get isInUse(): boolean {
    return this.clock.nowMs() - this.#lastUsedMs < IN_USE_MS;
  }

  /** Runs a write on the leader. One that may not be forwarded gets a single attempt, so that its caller can go elsewhere. */
  write<T>(request: RoutedRequest, write: Write<T>): Promise<T> {
    request.mayRetry = write.mayForward;
    const attempt = (): Promise<T> => this.attempt(request, write);
    if (write.opensStream !== true || !write.mayForward) return this.retrier.run(request, attempt);
    return this.retrier.run(request, () =>
      this.#node.isLeader ? attempt() : this.#pacer.run(request, attempt),
    );
  }

  /** Makes one attempt of a write. It may throw synchronously. */
  attempt<T>(request: RoutedRequest, write: Write<T>): Promise<T> {
    const node = this.#node;
    this.#lastUsedMs = this.clock.nowMs();
    if (node.isLeader) return write.here();
    node.internals?.markInUse();
    if (!write.mayForward) requireLeader(node);
    request.address ??= node.leaderAddress;
    const { address, attempts } = request;
    if (address !== undefined) {
      return this.#formerLeaderTimeout.apply(write.there(address), address, attempts.isRepeatable);
    }
    this.#requireCluster();
    if (node.failure !== undefined) throw new ServiceError("shuttingDown", node.failure.message);
    throw new RaftNodeError("noLeader", "no leader is known");
  }

  /** Calls `reader` once, when the local state is recent enough. A node that drains its calls waits for the read. */
  read<T>(request: RoutedRequest, freshness: Freshness, reader: () => T | Promise<T>): Promise<T> {
    this.#lastUsedMs = this.clock.nowMs();
    const read = (): T | Promise<T> => {
      request.mayRetry = false;
      return this.#readLane.hasTime ? this.#readLane.runNow(reader) : this.#readLater(request, reader);
    };
    return this.retrier.run(request, () => this.#confirm(request, freshness)?.then(read) ?? read());
  }

  /** @internal Resolves when the local state is recent enough. Nothing is read, so it does not queue behind other reads. */
  whenFresh(request: RoutedRequest, freshness: Freshness): Promise<unknown> {
    this.#lastUsedMs = this.clock.nowMs();
    return this.retrier.run(request, () => this.#confirm(request, freshness));
  }

  /** @throws ServiceError `notMember`, or RaftNodeError `readDropped`, unless this node has a state that may be read */
  requireMember(): void {
    const { id, isMember = true, isStateLost = false, internals } = this.#node;
    if (isMember && isStateLost) throw stateLost("readDropped");
    if (this.#node.isQuarantined === true) throw quarantined("readDropped");
    if (isMember) return;
    const cause = internals?.waitingFor ?? "it waits to be added (`member add`), or was removed";
    throw new ServiceError(
      "notMember",
      `node ${id} is not a member of a cluster: ${cause}; use another node`,
    );
  }

  /**
   * Queues a read until the lane has time. One confirmation can release many reads, which would block the event loop if they all
   * ran at once. The delay is safe, because the state only gets newer.
   */
  #readLater<T>(request: RoutedRequest, reader: () => T | Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      let isWaiting = true;
      const endWait = (outcome: () => T | Promise<T>): void => {
        if (!isWaiting) return;
        isWaiting = false;
        for (const cancel of cancels) cancel?.();
        tryAsync(outcome).then(resolve, reject);
      };
      const giveUp = (): never => {
        request.requireWanted();
        const problem = `the read did not start within ${Math.round(request.deadlineMs)} ms: this node is busy with other reads`;
        throw new RaftNodeError("deadlineExceeded", problem, { outcome: "notApplied" });
      };
      const read = (): T | Promise<T> => {
        if (this.retrier.isDrained) throw new ShuttingDown();
        if (this.#node.isQuarantined === true || this.#node.isStateLost === true) this.requireMember();
        return reader();
      };
      const cancels = [
        this.clock.after(request.requireTime(), () => endWait(giveUp)),
        request.onCancel(() => endWait(giveUp)),
      ];
      void this.#readLane.runLater(() => endWait(read));
    });
  }

  /** Resolves when the local state may be read. Returns undefined if that needs no confirmation. */
  #confirm(request: RoutedRequest, freshness: Freshness): Promise<LogIndex> | undefined {
    const node = this.#node;
    const acceptsAnyState = freshness === Number.POSITIVE_INFINITY;
    // A node that joins by itself has a state soon, so the read waits as any other call does.
    const joining = acceptsAnyState && node.isMember === false ? node.internals?.waitingFor : undefined;
    if (joining !== undefined) throw new RaftNodeError("noLeader", joining);
    if (acceptsAnyState || node.isQuarantined === true) {
      // Waiting does not help, so the caller should try another node at once.
      request.mayRetry = false;
      this.requireMember();
      return undefined;
    }
    const maxStalenessMs = typeof freshness === "number" ? freshness : 0;
    if (!this.forwards && maxStalenessMs === 0) {
      request.mayRetry = false;
      requireLeader(node);
    }
    this.#requireCluster();
    const { signal, ending } = request;
    const lease = freshness === "leaderLease";
    return node.readIndex({ signal, ending, deadlineMs: request.requireTime(), lease, maxStalenessMs });
  }

  /** Throws if this node is in no cluster. The error is the retryable `noLeader` only if the node will join without an operator. */
  #requireCluster(): void {
    if (this.#node.leaderId !== undefined) return;
    const { isMember, internals } = this.#node;
    const { waitingFor, awaitedVoters, forming } = internals ?? {};
    if (awaitedVoters !== undefined) throw new RaftNodeError("noLeader", awaitedVoters);
    const isOutside = isMember === false || forming?.ignoresPeers === true;
    if (isOutside && waitingFor !== undefined) throw new RaftNodeError("noLeader", waitingFor);
    this.requireMember();
  }
}

/** @throws RaftNodeError `notLeader` */
export function requireLeader({ isLeader, leaderId }: Pick<RoutedNode, "isLeader" | "leaderId">): void {
  if (isLeader) return;
  const leader = leaderId === undefined ? "no leader is known" : `node ${leaderId} is`;
  throw new RaftNodeError("notLeader", `this node is not the leader; ${leader}`, { leaderHint: leaderId });
}

interface LeaderView {
  readonly leaderAddress: string | undefined;
  on(event: "leader", listener: (event: NodeEvents["leader"]) => void): Cancel;
}

interface ForwardedAttempt {
  readonly address: string;
  readonly timeoutMs: number;
  readonly onTimeout: () => void;
  cancel: Cancel | undefined;
}

/**
 * Limits the wait for forwarded calls once another node has become the leader. A former leader that is alive soon reports their outcome,
 * but one that is frozen or partitioned would keep them waiting for seconds.
 */
export class FormerLeaderTimeout {
  readonly #pending = new Bag<ForwardedAttempt>();
  #stopWatching: Cancel = () => {};

  constructor(
    private readonly node: LeaderView,
    private readonly clock: Clock,
  ) {}

  /**
   * Settles as the call to the leader at this address does.
   * @throws RaftNodeError `outcomeUnknown` if another node becomes the leader and the call gets no response in time
   */
  apply<T>(call: Promise<T>, address: string, isRepeatable = false): Promise<T> {
    return new Promise((resolve, reject) => {
      const waiting: ForwardedAttempt = {
        address,
        timeoutMs: isRepeatable ? REPEATABLE_TIMEOUT_MS : TIMEOUT_MS,
        onTimeout: () => {
          remove();
          reject(
            new LeaderError(
              "outcomeUnknown",
              `the call to the leader at ${address} was lost: another node leads`,
              {},
            ),
          );
        },
        cancel: undefined,
      };
      const remove = this.#add(waiting);
      call.then(
        (response) => {
          remove();
          resolve(response);
        },
        (error: unknown) => {
          remove();
          reject(error);
        },
      );
    });
  }

  #add(waiting: ForwardedAttempt): Cancel {
    if (this.#pending.size === 0) {
      this.#stopWatching = this.node.on("leader", ({ leaderId }) => {
        if (leaderId !== undefined) this.#startTimers();
      });
    }
    const remove = this.#pending.add(waiting);
    return () => {
      if (!remove()) return;
      waiting.cancel?.();
      if (this.#pending.size === 0) this.#stopWatching();
    };
  }

  #startTimers(): void {
    for (const waiting of this.#pending.values()) {
      if (waiting.address === this.node.leaderAddress) continue;
      waiting.cancel ??= this.clock.after(waiting.timeoutMs, waiting.onTimeout);
    }
  }
}
