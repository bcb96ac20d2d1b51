// The one queue in which the groups of a process wait for work that thousands of them may need at once. A limited number of jobs
// run, and the next one begins when one ends, so the pace follows the work that completes. The limit grows while the event loop
// is punctual, because the jobs then wait for timers or the network, and shrinks when it is late. See docs/internals/decisions/0021.

/**
 * Why a group has a job to do, from the most urgent reason to the least.
 *
 * - `caller`: it is in use, and has no leader, is not open, or keeps a caller waiting.
 * - `overdue`: it has not finished its work while asleep, and no caller waits on this node.
 * - `leader`: it has lost its leader, or is about to.
 * - `open`: it is not open yet.
 * - `catchUp`: one of its replicas has started or returned.
 * - `routine`: it is healthy, and is balanced or checked.
 * - `retry`: its last job has not helped.
 * - `compare`: its states are due for a comparison.
 */
export type JobReason = (typeof REASONS)[number];

const REASONS = ["caller", "overdue", "leader", "open", "catchUp", "routine", "retry", "compare"] as const;

/** A piece of one group's work, from its request to its end. */
export interface Job {
  readonly reason: JobReason;
  readonly state: "waiting" | "running" | "ended";
  /** Moves a waiting job forward, if this reason is more urgent. */
  promote(reason: JobReason): void;
  /** Ends the job, or leaves the queue. */
  end(): void;
}

interface QueueClock {
  nowMs(): number;
  after(delayMs: number, run: () => void): () => void;
  soon(run: () => void): void;
}

interface Rule {
  /** The share of the limit. One job may always run, so that no reason starves. */
  readonly share: number;
  /** After this many election timeouts, a job no longer counts against the limit. */
  readonly timeouts: number;
  /** The pause after a job, as a multiple of its duration. Work that never runs out would otherwise fill the CPU. */
  readonly rest?: number;
  /** A burst runs one job at a time for this long. Groups with callers are electing then, and would share each round trip with it. */
  readonly slowStartMs?: number;
}

const RULES: Readonly<Record<JobReason, Rule>> = {
  caller: { share: 1, timeouts: 5 },
  overdue: { share: 1 / 4, timeouts: 5 },
  leader: { share: 1, timeouts: 5, slowStartMs: 100 },
  open: { share: 1 / 4, timeouts: 30 },
  catchUp: { share: 1, timeouts: 5 },
  routine: { share: 1 / 4, timeouts: 5 },
  retry: { share: 1 / 4, timeouts: 5 },
  compare: { share: 0, timeouts: 1, rest: 30 },
};

const MIN_LIMIT = 16;
const FIRST_LIMIT = 32;
const MAX_LIMIT = 256;
const LIMIT_STEP = 8;
/** What is left of a share while more urgent jobs wait. */
const YIELDING_SHARE = 1 / 4;
const CHECK_INTERVAL_MS = 100;
/** A write passes through about ten iterations of the event loops, so they must stay well below a tenth of an election timeout. */
const MAX_DELAY_MS = 15;

interface Entry extends Job {
  reason: JobReason;
  state: Job["state"];
  startedMs: number;
  readonly start: (job: Job) => void;
}

class Line {
  readonly waiting = new Set<Entry>();
  readonly running = new Set<Entry>();
  restsUntilMs = Number.NEGATIVE_INFINITY;
  slowUntilMs = Number.NEGATIVE_INFINITY;
  /** When a job last stopped waiting. */
  waitedUntilMs = Number.NEGATIVE_INFINITY;
}

/** Limits how many groups of a process are opened, woken, balanced or compared at a time. */
export class GroupQueue {
  readonly #lines: Partial<Record<JobReason, Line>> = {};
  #limit = FIRST_LIMIT;
  #isDispatchDue = false;
  /** Set while jobs wait. */
  #cancelCheck: (() => void) | undefined;

  /** @param maxLimit lets a simulation make a few groups compete as thousands would */
  constructor(
    private readonly clock: QueueClock,
    private readonly electionTimeoutMs: number,
    private readonly maxLimit = MAX_LIMIT,
  ) {}

  /** Calls `start` when the job may run, which may be before this returns. `start` must not throw. */
  request(reason: JobReason, start: (job: Job) => void): Job {
    const entry: Entry = {
      reason,
      start,
      state: "waiting",
      startedMs: 0,
      promote: (to) => this.#promote(entry, to),
      end: () => this.#end(entry),
    };
    this.#add(entry);
    return entry;
  }

  /** Runs `work` as one job. */
  run<T>(reason: JobReason, work: () => Promise<T>): Promise<T> {
    return new Promise<Job>((start) => this.request(reason, start)).then((job) => work().finally(job.end));
  }

  /** Returns how long no job has been waiting for this reason. */
  emptyForMs(reason: JobReason): number {
    const { waiting, waitedUntilMs } = this.#line(reason);
    return waiting.size > 0 ? 0 : this.clock.nowMs() - waitedUntilMs;
  }

  #line(reason: JobReason): Line {
    this.#lines[reason] ??= new Line();
    return this.#lines[reason];
  }

  get #mostUrgent(): JobReason | undefined {
    return REASONS.find((reason) => (this.#lines[reason]?.waiting.size ?? 0) > 0);
  }

  #add(entry: Entry): void {
    const line = this.#line(entry.reason);
    const { waiting, running } = line;
    if (waiting.size + running.size === 0)
      line.slowUntilMs = this.clock.nowMs() + (RULES[entry.reason].slowStartMs ?? 0);
    if (waiting.size === 0 && this.#freePlaces(entry.reason) > 0) {
      this.#start(entry);
      return;
    }
    waiting.add(entry);
    if (this.#cancelCheck === undefined) this.#scheduleCheck();
  }

  #promote(entry: Entry, reason: JobReason): void {
    if (entry.state !== "waiting" || !isMoreUrgent(reason, entry.reason)) return;
    this.#stopWaiting(entry);
    entry.reason = reason;
    this.#add(entry);
  }

  #stopWaiting(entry: Entry): void {
    const line = this.#line(entry.reason);
    if (!line.waiting.delete(entry)) return;
    line.waitedUntilMs = this.clock.nowMs();
    const next = this.#mostUrgent;
    // The next burst may consist of more expensive work.
    if (next === undefined || next === "compare") this.#limit = Math.min(this.#limit, FIRST_LIMIT);
    if (next !== undefined) return;
    this.#cancelCheck?.();
    this.#cancelCheck = undefined;
  }

  #start(entry: Entry): void {
    this.#stopWaiting(entry);
    entry.state = "running";
    entry.startedMs = this.clock.nowMs();
    this.#line(entry.reason).running.add(entry);
    entry.start(entry);
  }

  #end(entry: Entry): void {
    const line = this.#line(entry.reason);
    this.#stopWaiting(entry);
    entry.state = "ended";
    if (!line.running.delete(entry)) return;
    const nowMs = this.clock.nowMs();
    const { rest = 0 } = RULES[entry.reason];
    line.restsUntilMs = nowMs + Math.min(rest * (nowMs - entry.startedMs), this.electionTimeoutMs);
    if (line.waiting.size === 0 || this.#isDispatchDue) return;
    // Jobs that never wait for I/O would block the event loop if they followed each other directly.
    this.#isDispatchDue = true;
    this.clock.soon(() => {
      this.#isDispatchDue = false;
      this.#dispatch();
    });
  }

  #freePlaces(reason: JobReason): number {
    const { running, restsUntilMs, slowUntilMs } = this.#line(reason);
    const nowMs = this.clock.nowMs();
    if (nowMs < restsUntilMs) return 0;
    if (nowMs < slowUntilMs) return 1 - running.size;
    const share =
      RULES[reason].share * (isMoreUrgent(this.#mostUrgent ?? reason, reason) ? YIELDING_SHARE : 1);
    return Math.max(Math.floor(share * Math.min(this.#limit, this.maxLimit)), 1) - running.size;
  }

  #dispatch(): void {
    for (const reason of REASONS) {
      let free = this.#freePlaces(reason);
      for (const entry of this.#line(reason).waiting) {
        if (free <= 0) break;
        free -= 1;
        this.#start(entry);
      }
    }
  }

  #scheduleCheck(): void {
    const dueMs = this.clock.nowMs() + CHECK_INTERVAL_MS;
    this.#cancelCheck = this.clock.after(CHECK_INTERVAL_MS, () => {
      this.#scheduleCheck();
      this.#adaptLimit(this.clock.nowMs() - dueMs);
      this.#forgetStuckJobs();
      this.#dispatch();
    });
  }

  #adaptLimit(delayMs: number): void {
    if (delayMs > MAX_DELAY_MS) this.#limit = Math.max(this.#limit / 2, MIN_LIMIT);
    // Comparisons do not use the limit, so they do not show that a higher one would be safe.
    else if (this.#mostUrgent !== "compare") this.#limit = Math.min(this.#limit + LIMIT_STEP, MAX_LIMIT);
  }

  #forgetStuckJobs(): void {
    for (const reason of REASONS) {
      const { running } = this.#line(reason);
      const stuckMs = this.clock.nowMs() - RULES[reason].timeouts * this.electionTimeoutMs;
      for (const entry of running) if (entry.startedMs <= stuckMs) running.delete(entry);
    }
  }
}

function isMoreUrgent(reason: JobReason, other: JobReason): boolean {
  return REASONS.indexOf(reason) < REASONS.indexOf(other);
}
