// The scheduler of a process. It shares the turns of the event loop among any number of callers and groups, so that timers and I/O
// run every few milliseconds. Each kind of work has a lane with a budget per turn, in which tasks run in arrival order. Long work
// asks its lane for a slice, and has no time limit of its own. See docs/internals/decisions/0038.

export interface WorkClock {
  /** The clock that this one wraps. Both share one budget. */
  readonly base?: WorkClock;
  /** Set if no time passes during work, as in a test cluster. */
  readonly isStopped?: boolean;
  nowMs(): number;
  /** Runs the task in a later turn of the event loop. */
  soon(task: () => void): void;
}

/**
 * Work that has not waited gets `sliceMs`. A lane with a backlog gets as much time as the rest of the turn took, from `minMs` to
 * `sliceMs`: a command needs several turns, so they stay short in a process that is otherwise idle.
 */
const BUDGETS = {
  /** The handlers of a database, and `apply`. */
  commands: { minMs: 10, sliceMs: 10 },
  reads: { minMs: 2, sliceMs: 5 },
  /** Large responses, and the store's watches. */
  responses: { minMs: 5, sliceMs: 5 },
  /** Calls that a follower forwards on streams of their own. */
  forwards: { minMs: 5, sliceMs: 10 },
  feeds: { minMs: 1, sliceMs: 10 },
  /** Snapshots, comparisons, migrations and cleaning. */
  background: { minMs: 1, sliceMs: 5 },
} as const;

type LaneName = keyof typeof BUDGETS;

/** In a busy program, the lanes with a backlog share as much time as the program itself took, up to this. */
const MAX_MATCHED_MS = 100;

/** A turn can serve this many tasks, plus twice as many as the last one did. */
const SPARE_CALLBACKS = 32;

/** A turn of the event loop in which a lane serves its tasks. */
interface Turn {
  readonly scheduledAtMs: number;
  /** `Process.servedMs` at that time. */
  readonly servedBeforeMs: number;
  startedAtMs: number | undefined;
  /** The number of its callbacks that have not run yet. */
  callbacks: number;
}

interface Process {
  readonly lanes: Map<LaneName, Lane>;
  /** The total time of the tasks that have waited, in all lanes. */
  servedMs: number;
}

export class Lane {
  /** The groups of a process share a clock, and each simulated process has its own. */
  static readonly #processes = new WeakMap<WorkClock, Process>();
  #waiting: (() => void)[] = [];
  /** The tasks that precede `#waiting`, last one first. */
  #due: (() => void)[] = [];
  /** The time of the tasks that have run without waiting, since the event loop was last known to have turned. */
  #spentMs = 0;
  /** When `enter` was first called in this turn. */
  #enteredAtMs: number | undefined;
  /** The turn that is scheduled or running. */
  #turn: Turn | undefined;
  /** Defined while the waiting tasks are served. */
  #endMs: number | undefined;
  #served = 0;

  private constructor(
    private readonly clock: WorkClock,
    private readonly process: Process,
    private readonly budget: (typeof BUDGETS)[LaneName],
  ) {}

  static of(clock: WorkClock, name: LaneName): Lane {
    if (clock.base !== undefined) return Lane.of(clock.base, name);
    const process: Process = Lane.#processes.get(clock) ?? { lanes: new Map(), servedMs: 0 };
    Lane.#processes.set(clock, process);
    const lane = process.lanes.get(name) ?? new Lane(clock, process, BUDGETS[name]);
    process.lanes.set(name, lane);
    return lane;
  }

  /** The length of a slice, for work that has to be sized in advance. */
  get sliceMs(): number {
    return this.budget.sliceMs;
  }

  /** Begins a slice, and returns the function that tells whether it is over. Work that has waited gets the rest of the budget. */
  slice(): () => boolean {
    const endMs = this.#endMs ?? this.clock.nowMs() + this.sliceMs;
    return () => this.clock.nowMs() >= endMs;
  }

  /** Whether a task may start or continue without waiting. */
  get hasTime(): boolean {
    if (this.#endMs !== undefined) return this.clock.nowMs() < this.#endMs;
    return this.#spentMs < this.sliceMs && this.#backlog === 0;
  }

  /** Like `hasTime`, for a caller that cannot see the end of its work. Everything until the next turn counts against the budget. */
  enter(): boolean {
    const nowMs = this.clock.nowMs();
    this.#enteredAtMs ??= nowMs;
    this.#spentMs = nowMs - this.#enteredAtMs;
    this.#schedule();
    return this.hasTime;
  }

  /** Runs a task at once if the lane has time, and otherwise in a later turn. */
  run<T>(task: () => T | Promise<T>): T | Promise<T> {
    return this.hasTime ? this.runNow(task) : this.runLater(task);
  }

  /** Runs a task, and counts its synchronous part against the budget. */
  runNow<T>(task: () => T): T {
    const startedMs = this.clock.nowMs();
    try {
      return task();
    } finally {
      this.charge(this.clock.nowMs() - startedMs);
    }
  }

  /** The task keeps the async context of its caller. */
  runLater<T>(task: () => T | Promise<T>): Promise<T> {
    return this.next().then(task);
  }

  /** Resolves in a later turn. What the caller does next counts against the budget, and should end with `hasTime`. */
  next(): Promise<void> {
    return new Promise((resolve) => this.#enqueue(resolve));
  }

  /** Counts work that has run without waiting. */
  charge(durationMs: number): void {
    this.#spentMs += durationMs;
    if (this.#spentMs >= this.sliceMs) this.#schedule();
  }

  get #backlog(): number {
    return this.#due.length + this.#waiting.length;
  }

  #enqueue(task: () => void): void {
    this.#waiting.push(task);
    const turn = this.#turn;
    if (turn === undefined) this.#schedule();
    // That turn has ended by then, unless the fake timers of a test have dropped it. The lane outlives that test.
    else this.clock.soon(() => this.#turn === turn && this.#endTurn());
  }

  /** Each task gets its own callback. Node.js runs promise reactions between them, so the time of whoever awaits a task counts too. */
  #schedule(): void {
    if (this.#turn !== undefined) return;
    const callbacks = 2 + Math.min(this.#backlog, SPARE_CALLBACKS) + 2 * this.#served;
    const turn: Turn = {
      scheduledAtMs: this.clock.nowMs(),
      servedBeforeMs: this.process.servedMs,
      startedAtMs: undefined,
      callbacks,
    };
    this.#turn = turn;
    this.#served = 0;
    const callback = (): void => {
      if (this.#turn !== turn) return;
      turn.callbacks -= 1;
      if (turn.callbacks === 0) this.#endTurn();
      else this.#serve(turn);
    };
    for (let count = 0; count < callbacks; count += 1) this.clock.soon(callback);
  }

  #serve(turn: Turn): void {
    if (this.#endMs === undefined) this.#beginTurn(turn);
    else if (!this.hasTime) return;
    const task = this.#due.pop();
    if (task === undefined) return;
    this.#served += 1;
    task();
  }

  #beginTurn(turn: Turn): void {
    const { minMs, sliceMs } = this.budget;
    const nowMs = this.clock.nowMs();
    const othersMs = nowMs - turn.scheduledAtMs;
    // Lanes that matched each other's time would make every turn longer than the last.
    const programMs = othersMs - (this.process.servedMs - turn.servedBeforeMs);
    turn.startedAtMs = nowMs;
    this.#endMs = nowMs + Math.max(minMs, Math.min(othersMs, sliceMs), this.#shareOf(programMs));
    // A long backlog is not copied in every turn.
    if (this.#due.length <= this.#waiting.length) {
      this.#due = this.#waiting.reverse().concat(this.#due);
      this.#waiting = [];
    }
  }

  #shareOf(programMs: number): number {
    let sharing = 1;
    for (const lane of this.process.lanes.values()) if (lane !== this && lane.#backlog > 0) sharing += 1;
    return Math.min(programMs, MAX_MATCHED_MS) / sharing;
  }

  #endTurn(): void {
    const startedAtMs = this.#turn?.startedAtMs;
    if (startedAtMs !== undefined) this.process.servedMs += this.clock.nowMs() - startedAtMs;
    this.#turn = undefined;
    this.#enteredAtMs = undefined;
    this.#endMs = undefined;
    this.#spentMs = 0;
    if (this.#backlog > 0) this.#schedule();
    else this.#served = 0;
  }
}
