// The countdowns of a database's leases during one term of this node as the leader. They are only in memory, so each term grants
// every lease its whole TTL. A countdown follows the applied row, and stays scheduled until the row's deletion is applied.

import { GRACE_MS, LeaseClock, TICK_MS } from "../../protocol/lease-clock.js";
import type { LogIndex, Term } from "../../raft/core/types.js";
import { emptyContext } from "../../util/async-context.js";
import { type Backoff, fullBackoffMs } from "../../util/backoff.js";
import type { Clock } from "../../util/clock.js";
import { TimerWheel } from "../../util/timer-wheel.js";
import type { Work } from "../../util/work.js";
import type { LeaseTtls } from "../engine/catalog.js";
import {
  type EndReason,
  type FailedEnd,
  type LeaseCountdowns,
  type LeaseRow,
  type LocatedLease,
  leaseRow,
} from "../engine/lease-rows.js";
import type { CompiledLeases } from "../machine.js";
import type { RecordChange } from "../records.js";
import type { RecordSource } from "../state/record-store.js";
import { tablePrefix } from "../tables/table.js";
import type { Confirmations } from "./confirmations.js";

export interface Countdown {
  readonly table: string;
  readonly recordKey: string;
  readonly epoch: bigint;
  /** The TTL that the next renewal grants. */
  ttlMs: number;
  /** The TTL of the last grant or renewal, on which the holder relies. */
  grantedMs: number;
  /** When the lease ends, by the lease clock. */
  dueMs: number;
}

export interface CountdownsOptions {
  readonly term: Term;
  readonly clock: Clock;
  readonly confirmations: Pick<Confirmations, "isOverdue" | "probe">;
  readonly tables: Iterable<CompiledLeases>;
  /** Asks the evaluator to end a lease. It never rejects. */
  readonly requestEnd: (countdown: Countdown) => Promise<void>;
  readonly onExpired: () => void;
}

interface Failure extends FailedEnd {
  readonly reason: EndReason;
  readonly count: number;
}

interface EndInFlight {
  readonly index: LogIndex;
  readonly reason: EndReason;
}

interface Timers {
  readonly clock: LeaseClock;
  readonly wheel: TimerWheel<Countdown>;
  readonly ttls: GrantedTtls;
}

/** The commands of clients wait behind these ends. */
const MAX_ENDS_IN_FLIGHT = 200;
const MAX_EXAMINED_AT_ONCE = 10_000;
const SCAN_ROWS = 256;
/** The leader notices a lost majority within this share of a TTL. */
const PROBE_SHARE = 0.1;
const FAILURE_BACKOFF: Backoff = { firstMs: 1_000, longestMs: 30_000 };

export class Countdowns implements LeaseCountdowns {
  readonly term: Term;
  readonly #options: CountdownsOptions;
  /** These three are keyed by the keys of records. */
  readonly #countdowns = new Map<string, Countdown>();
  readonly #failures = new Map<string, Failure>();
  readonly #ends = new Map<string, EndInFlight>();
  /** The tables by the prefixes of their records. It is empty before `begin` and after `stop`. */
  readonly #tables = new Map<string, CompiledLeases>();
  #records: RecordSource | undefined;
  /** Defined while there are countdowns. */
  #timers: Timers | undefined;
  #requests = 0;
  /** The longer TTLs that an earlier leader may have granted, by table. It is empty once the scan has found all leases of that time. */
  #earlierTtls = new Map<string, number>();

  constructor(options: CountdownsOptions) {
    this.term = options.term;
    this.#options = options;
  }

  get size(): number {
    return this.#countdowns.size;
  }

  get failures(): ReadonlyMap<string, FailedEnd> {
    return this.#failures;
  }

  get isRunning(): boolean {
    return this.#records !== undefined;
  }

  /**
   * Follows the writes from now on, and returns the scan for the other rows.
   * @param records must have all entries of earlier terms, which may have raised a TTL
   * @param earlierTtls are granted once more to the leases that exist now
   */
  begin(records: RecordSource, earlierTtls: LeaseTtls): Work<void> {
    this.#earlierTtls = new Map(Object.entries(earlierTtls));
    this.#records = records;
    for (const leases of this.#options.tables) this.#tables.set(tablePrefix(leases.table), leases);
    return this.#scan();
  }

  stop(): void {
    this.#records = undefined;
    this.#tables.clear();
    this.#countdowns.clear();
    this.#stopTimers();
  }

  /** Returns the applied row of a lease, even if the scan has not reached it yet. */
  rowOf(leases: CompiledLeases, { recordKey }: LocatedLease): LeaseRow | undefined {
    return this.#countdowns.get(recordKey) ?? this.#follow(leases, recordKey, this.#records?.get(recordKey));
  }

  /** Whether an entry in flight may end the lease. */
  isEnding({ recordKey }: LocatedLease): boolean {
    return this.#ends.has(recordKey);
  }

  /** Restarts a countdown, and returns its TTL. Returns 0 if there is no such lease, or it is ending. */
  renew(leases: CompiledLeases, lease: LocatedLease): number {
    const countdown = this.rowOf(leases, lease) && this.#countdownOf(lease);
    if (countdown === undefined || this.isEnding(lease)) return 0;
    this.#restart(countdown);
    return countdown.ttlMs;
  }

  dueReason(lease: LocatedLease): EndReason | undefined {
    const countdown = this.#countdownOf(lease);
    if (countdown === undefined || countdown.dueMs > this.#nowMs) return undefined;
    return this.#failures.get(lease.recordKey)?.reason ?? "expired";
  }

  endEvaluated({ recordKey }: LocatedLease, reason: EndReason, index: LogIndex): void {
    this.#ends.set(recordKey, { index, reason });
  }

  endFailed(lease: LocatedLease, reason: EndReason, error: string): void {
    const countdown = this.#countdownOf(lease);
    if (countdown === undefined) return;
    const { table, recordKey } = countdown;
    const earlier = this.#failures.get(recordKey)?.count ?? 0;
    this.#failures.set(recordKey, { table, recordKey, error, reason, count: earlier + 1 });
    this.#schedule(countdown, fullBackoffMs(FAILURE_BACKOFF, earlier));
  }

  written(changes: readonly RecordChange[]): void {
    for (const [prefix, leases] of this.#tables) {
      for (const [key, text] of changes) if (key.startsWith(prefix)) this.#follow(leases, key, text);
    }
  }

  applied(appliedIndex: LogIndex): void {
    for (const [recordKey, { index, reason }] of this.#ends) {
      if (index > appliedIndex) continue;
      this.#ends.delete(recordKey);
      if (reason === "expired") this.#options.onExpired();
      // If `onEnd` has put the row back, it must not end again at once.
      const survivor = this.#countdowns.get(recordKey);
      if (survivor !== undefined) this.#restart(survivor);
    }
  }

  get #nowMs(): number {
    return this.#timers?.clock.nowMs() ?? 0;
  }

  #countdownOf({ recordKey, epoch }: LocatedLease): Countdown | undefined {
    const countdown = this.#countdowns.get(recordKey);
    return countdown?.epoch === epoch ? countdown : undefined;
  }

  *#scan(): Work<void> {
    for (const [prefix, leases] of this.#tables) {
      const end = `${prefix}\xff`;
      for (let start = prefix; this.#records !== undefined; yield) {
        const rows = this.#records.scan({ start, end }, SCAN_ROWS);
        const last = rows.at(-1);
        if (last === undefined) break;
        for (const [key, text] of rows) this.#follow(leases, key, text);
        start = `${last[0]}\0`;
      }
    }
    this.#earlierTtls.clear();
  }

  /** Starts, keeps or drops the countdown of a row, and returns the row. */
  #follow(leases: CompiledLeases, recordKey: string, text: string | undefined): LeaseRow | undefined {
    const row = leaseRow(leases, text);
    const valid = row?.problem === undefined ? row : undefined;
    const countdown = this.#countdowns.get(recordKey);
    if (countdown !== undefined && countdown.epoch !== valid?.epoch) this.#drop(countdown);
    if (valid === undefined) return row;
    const { epoch, ttlMs } = valid;
    this.#timers ??= emptyContext().runInAsyncScope(() => this.#startTimers());
    if (countdown?.epoch === epoch) countdown.ttlMs = ttlMs;
    else this.#start({ table: leases.table, recordKey, epoch, ttlMs, grantedMs: ttlMs, dueMs: 0 });
    return row;
  }

  #start(countdown: Countdown): void {
    this.#countdowns.set(countdown.recordKey, countdown);
    this.#timers?.ttls.add(countdown.grantedMs);
    const earlierMs = this.#earlierTtls.get(countdown.table) ?? 0;
    this.#schedule(countdown, Math.max(countdown.ttlMs, earlierMs) + GRACE_MS);
  }

  #restart(countdown: Countdown): void {
    if (countdown.grantedMs !== countdown.ttlMs) {
      this.#timers?.ttls.remove(countdown.grantedMs);
      this.#timers?.ttls.add(countdown.ttlMs);
      countdown.grantedMs = countdown.ttlMs;
    }
    const delayMs = countdown.ttlMs + GRACE_MS;
    // After a failed end, the time is that of a retry, on which no holder relies.
    if (this.#failures.delete(countdown.recordKey)) this.#schedule(countdown, delayMs);
    else countdown.dueMs = Math.max(countdown.dueMs, this.#nowMs + delayMs);
  }

  #schedule(countdown: Countdown, delayMs: number): void {
    countdown.dueMs = this.#nowMs + delayMs;
    this.#timers?.wheel.schedule(countdown, countdown.dueMs);
  }

  #drop(countdown: Countdown): void {
    this.#countdowns.delete(countdown.recordKey);
    this.#failures.delete(countdown.recordKey);
    this.#timers?.wheel.cancel(countdown);
    this.#timers?.ttls.remove(countdown.grantedMs);
    if (this.size === 0) this.#stopTimers();
  }

  #startTimers(): Timers {
    const { clock, confirmations } = this.#options;
    const tick = (): void => {
      confirmations.probe(timers.ttls.shortestMs * PROBE_SHARE);
      this.#endDue();
    };
    const timers: Timers = {
      clock: new LeaseClock(clock, tick, () => confirmations.isOverdue),
      wheel: new TimerWheel(TICK_MS, 0),
      ttls: new GrantedTtls(),
    };
    return timers;
  }

  #stopTimers(): void {
    this.#timers?.clock.stop();
    this.#timers = undefined;
  }

  #endDue(): void {
    if (this.#timers === undefined) return;
    const { wheel } = this.#timers;
    const nowMs = this.#nowMs;
    for (let examined = 0; examined < MAX_EXAMINED_AT_ONCE;) {
      const due = wheel.takeDue(nowMs, MAX_ENDS_IN_FLIGHT - this.#requests);
      if (due.length === 0) return;
      examined += due.length;
      for (const countdown of due) {
        // Renewals move the time without touching the wheel.
        if (countdown.dueMs > nowMs) wheel.schedule(countdown, countdown.dueMs);
        else void this.#end(countdown);
      }
    }
  }

  async #end(countdown: Countdown): Promise<void> {
    this.#requests += 1;
    await this.#options.requestEnd(countdown);
    this.#requests -= 1;
    if (this.#countdowns.get(countdown.recordKey) === countdown)
      this.#timers?.wheel.schedule(
        countdown,
        Math.max(countdown.dueMs, this.#nowMs + FAILURE_BACKOFF.firstMs),
      );
    else this.#endDue();
  }
}

/** Counts the TTLs that a leader has granted, so that it knows the shortest without visiting every lease. */
class GrantedTtls {
  readonly #counts = new Map<number, number>();
  /** Undefined if it must be found again. */
  #shortestMs: number | undefined;

  get shortestMs(): number {
    if (this.#shortestMs !== undefined) return this.#shortestMs;
    this.#shortestMs = Number.POSITIVE_INFINITY;
    for (const ttlMs of this.#counts.keys()) this.#shortestMs = Math.min(this.#shortestMs, ttlMs);
    return this.#shortestMs;
  }

  add(ttlMs: number): void {
    this.#counts.set(ttlMs, (this.#counts.get(ttlMs) ?? 0) + 1);
    if (this.#shortestMs !== undefined) this.#shortestMs = Math.min(this.#shortestMs, ttlMs);
  }

  remove(ttlMs: number): void {
    const count = (this.#counts.get(ttlMs) ?? 0) - 1;
    if (count > 0) this.#counts.set(ttlMs, count);
    else this.#counts.delete(ttlMs);
    if (count === 0 && ttlMs === this.#shortestMs) this.#shortestMs = undefined;
  }
}
