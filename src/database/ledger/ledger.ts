// The state that the library replicates next to the user's: sessions, idempotency keys, the time, and the enabled version and format.

import { DATABASE_VERSION } from "../../protocol/machine-version.js";
import { type Session, type SessionLimits, Sessions } from "../../protocol/sessions.js";
import { type LogIndex, maxOf } from "../../raft/core/types.js";
import { MAX_CLOCK_SKEW_MS, timeAfter } from "../../raft/runtime/time/group-clock.js";
import { finish, type Work } from "../../util/work.js";
import { formatWith, hasFeature } from "../formats.js";
import { decodeValue, encodeValue } from "../protocol/values/plain-data.js";
import { RecordKind, type StateRecord } from "../records.js";
import { boundTo, outcomeFor } from "./bound-outcomes.js";
import { DisplacedKeys } from "./displaced-keys.js";
import { type CommandEntry, MAX_VERSION, Outcome } from "./entry-format.js";
import { fingerprintOfBytes } from "./fingerprint.js";
import { IdempotencyKeys, type KeyedOutcome } from "./idempotency-keys.js";

/** Changing a limit changes which commands are applied, so it would need a new entry format. */
const SESSION_LIMITS: SessionLimits = {
  maxSessions: 1_000,
  maxBytes: 32 * 1024 * 1024,
  maxIdleEntries: 10_000_000,
  maxResults: 65_536,
  maxBytesPerSession: 16 * 1024 * 1024,
};

/** The highest time was wrong if the time has advanced steadily behind it for this long. Clocks that take turns cannot feign that. */
const MAX_AGEING_PAUSE_MS = 60 * 60 * 1000;

/** The messages of exceptions differ between versions of Node.js, so they are not part of the replicated state. */
const FAILED_EARLIER = `${Outcome.failed}the handler threw during an earlier attempt; the nodes have logged the exception`;

/** The `version` of a header after format 1. A library that knows only format 1 finds it too high, and refuses the state. */
const REFUSED_BY_FORMAT_1 = MAX_VERSION;

/** A log index in base 36. */
const INDEX_DIGITS = 13;

export interface DatabaseOrigin {
  /** The index of the entry that has made the state a database. */
  readonly index: LogIndex;
  /** Whether it has inherited rows, which each replica has computed for itself. */
  readonly hasMovedIn: boolean;
}

interface Header {
  readonly nowMs: number;
  readonly version: number;
  readonly forgottenIndex: LogIndex;
  readonly format?: number;
  readonly machineVersion?: number;
  readonly migratedTo?: number | undefined;
  readonly latestMs?: number;
  readonly keyClockMs?: number;
  readonly pausedMs?: number;
  readonly database?: DatabaseOrigin;
  readonly lastWrites?: string;
}

export class Ledger {
  /** The time of the latest command. */
  nowMs = 0;
  /** The highest version of the machine that all members are known to run. */
  version = 1;
  /** The newest format of the library that all members are known to support. */
  format = 1;
  /** The version that the latest migration has enabled. */
  migratedTo: number | undefined;
  database: DatabaseOrigin | undefined;
  /** In a database, the ID of the last entry whose writes were applied. */
  lastWrites = "";
  /** In a database, keeps the proof of a key whose outcome makes room for a newer one. */
  keepReceipt: ((entry: KeyedOutcome, neighbours: readonly KeyedOutcome[]) => void) | undefined;
  /** The highest `nowMs` so far, unless it has turned out to be wrong. */
  #latestMs = 0;
  /** How far `nowMs` has advanced behind `#latestMs` without a jump. */
  #pausedMs = 0;
  /** The time by which idempotency keys age. */
  #keyClockMs = 0;
  readonly #sessions = new Sessions<string>(SESSION_LIMITS, (name) =>
    this.#changed?.add(RecordKind.session + name),
  );
  readonly #keys = new IdempotencyKeys(
    (entry) => this.#changed?.add(recordKeyOf(entry)),
    (entry, neighbours) => {
      if (this.isDatabase && hasFeature(this.format, "lateReceipts")) this.keepReceipt?.(entry, neighbours);
      else if (hasFeature(this.format, "displacedKeys")) this.#displaced.add(entry, this.#keyClockMs);
    },
  );
  readonly #displaced = new DisplacedKeys((name) => this.#changed?.add(RecordKind.displacedKeys + name));
  /** The keys of the records that changed since `takeChanges`. Undefined if the ledger is stored only in snapshots. */
  #changed: Set<string> | undefined;

  constructor(tracksChanges: boolean) {
    this.#changed = tracksChanges ? new Set() : undefined;
  }

  /** Whether no command or migration has been applied yet. */
  get isBlank(): boolean {
    return (
      this.#sessions.count === 0 && this.#sessions.forgottenRevision === 0n && this.migratedTo === undefined
    );
  }

  /** @internal The number of records that changed since `takeChanges`. */
  get changeCount(): number {
    return this.#changed?.size ?? 0;
  }

  get isDatabase(): boolean {
    return this.database !== undefined;
  }

  /** Whether the state is a database that has inherited no rows, and has applied no command. */
  get isNewDatabase(): boolean {
    return this.database?.hasMovedIn === false && this.lastWrites === "";
  }

  /** The index of the latest command that was not a repetition, or 0. */
  get lastCommandIndex(): LogIndex {
    const indexes = [...this.#sessions.entries()].map(([, { lastIndex }]) => lastIndex);
    return indexes.reduce((a, b) => maxOf(a, b), this.#sessions.forgottenRevision);
  }

  get keyClockMs(): number {
    return this.#keyClockMs;
  }

  /**
   * Returns `keyClockMs` as it is after a command at `nowMs`. A long pause between two commands looks like a clock that is wrong or
   * was corrected, so only its beginning counts. No time counts twice, however often `nowMs` goes back and forth.
   */
  keyClockAt(nowMs: number): number {
    return this.#keyClockMs + Math.min(Math.max(nowMs - this.#latestMs, 0), MAX_CLOCK_SKEW_MS);
  }

  /** Returns what the first command with this idempotency key has left, if it is still retained. */
  findKey(key: string): KeyedOutcome | undefined {
    return this.#keys.get(key);
  }

  /** Whether a command has used this idempotency key, although `findKey` no longer has its outcome. */
  isDisplaced(key: string): boolean {
    return this.#displaced.has(key, this.#keyClockMs);
  }

  /** Whether `once` would decide the outcome of a command without applying it. */
  knows({ id, idempotencyKey }: Pick<CommandEntry, "id" | "idempotencyKey">): boolean {
    if (this.#sessions.admit(id).kind !== "new") return true;
    return (
      idempotencyKey !== "" &&
      (this.#keys.get(idempotencyKey) !== undefined || this.isDisplaced(idempotencyKey))
    );
  }

  becomeDatabase(index: LogIndex): void {
    this.database = { index, hasMovedIn: !this.isBlank };
    this.format = Math.max(this.format, formatWith("database"));
    // The header marks a database with this number.
    this.version = this.migratedTo = DATABASE_VERSION;
  }

  /** Returns the outcome of a command that its session has seen or may have seen, and undefined for a new one. */
  recall(entry: CommandEntry, index: LogIndex): string | undefined {
    this.#sessions.expire(index);
    const admission = this.#sessions.admit(entry.id);
    if (admission.kind === "known") return outcomeFor(entry, admission.result);
    return admission.kind === "expired" ? Outcome.expired : undefined;
  }

  /**
   * Returns the outcome of a command, and calls `apply` for it unless the command is a repetition. If `apply` throws or returns
   * `Outcome.stale`, the command leaves no trace.
   */
  once(entry: CommandEntry, index: LogIndex, apply: () => string): string {
    const recalled = this.recall(entry, index);
    if (recalled !== undefined) return recalled;
    const { nowMs } = this;
    this.nowMs = timeAfter(nowMs, entry.timeMs);
    // In earlier formats, a command can expire its own key.
    if (!hasFeature(this.format, "keyClock") && this.#keys.get(entry.idempotencyKey) !== undefined)
      this.#ageKeys();
    let outcome: string;
    try {
      outcome = entry.idempotencyKey === "" ? apply() : this.#oncePerKey(entry, index, apply);
    } catch (error) {
      this.nowMs = nowMs;
      throw error;
    }
    if (outcome === Outcome.stale) {
      this.nowMs = nowMs;
      return outcome;
    }
    this.#ageKeys();
    if (hasFeature(this.format, "correctedClock")) this.#endLongPause(this.nowMs - nowMs);
    const kept =
      hasFeature(this.format, "boundedOutcomes") && outcome.startsWith(Outcome.failed)
        ? FAILED_EARLIER
        : outcome;
    this.#sessions.record(
      entry.id,
      index,
      index,
      hasFeature(this.format, "checkedIds") ? boundTo(entry, kept) : kept,
    );
    return outcome;
  }

  #ageKeys(): void {
    if (!hasFeature(this.format, "keyClock")) this.#keyClockMs = this.#latestMs = this.nowMs;
    this.#keyClockMs = this.keyClockAt(this.nowMs);
    this.#latestMs = Math.max(this.#latestMs, this.nowMs);
    this.#keys.expire(this.#keyClockMs);
    this.#displaced.expire(this.#keyClockMs);
  }

  #endLongPause(stepMs: number): void {
    const isSteady = this.nowMs < this.#latestMs && stepMs >= 0 && stepMs <= MAX_CLOCK_SKEW_MS;
    this.#pausedMs = isSteady ? this.#pausedMs + stepMs : 0;
    if (this.#pausedMs >= MAX_AGEING_PAUSE_MS) this.#latestMs = this.nowMs;
  }

  #oncePerKey(
    { idempotencyKey: key, name, payload, fingerprint: ofInput }: CommandEntry,
    index: LogIndex,
    apply: () => string,
  ): string {
    const fingerprints = [fingerprintOfBytes(name, payload), ...(ofInput === undefined ? [] : [ofInput])];
    const known = this.#keys.get(key);
    if (known?.fingerprint.split(",").some((hash, at) => hash === fingerprints[at])) return known.outcome;
    if (known !== undefined) {
      return `${Outcome.invalid}idempotencyKey ${JSON.stringify(key)} was already used for a different command or input`;
    }
    if (this.isDisplaced(key)) return Outcome.displaced;
    const outcome = apply();
    if (outcome === Outcome.stale) return outcome;
    this.#ageKeys();
    // After a failure, the caller can retry with the same key once the handler is fixed.
    if (outcome.startsWith(Outcome.failed)) return outcome;
    const isInLogOrder = hasFeature(this.format, "orderedOutcomes");
    const fingerprint = fingerprints.join();
    this.#keys.add({ key, index, timeMs: this.#keyClockMs, fingerprint, outcome, isInLogOrder });
    return outcome;
  }

  /** Returns all records. Later commands do not affect the result, although most records are encoded only as it is iterated. */
  records(): Iterable<StateRecord> {
    const encoded: StateRecord[] = [
      [RecordKind.header, this.#encodeHeader(this.version, this.migratedTo, this.database)],
    ];
    for (const [name, session] of this.#sessions.entries())
      encoded.push([RecordKind.session + name, encodeSession(session)]);
    const keyed = [...this.#keys.values()];
    const buckets = [...this.#displaced.buckets()];
    return (function* (): Generator<StateRecord> {
      yield* encoded;
      for (const entry of keyed) yield [recordKeyOf(entry), encodeKeyed(entry)];
      for (const [name, text] of buckets) yield [RecordKind.displacedKeys + name, text];
    })();
  }

  /** Returns all records as they are once a migration has enabled `version`, and made the state a database if `database` is given. */
  *recordsAfterMigration(version: number, database?: DatabaseOrigin): Iterable<StateRecord> {
    for (const [key, text] of this.records())
      yield [key, key === RecordKind.header ? this.#encodeHeader(version, version, database) : text];
  }

  /** Returns the records that changed since the last call. A deleted record has the value undefined. */
  takeChanges(): (readonly [key: string, value: string | undefined])[] {
    const keys = [RecordKind.header, ...(this.#changed ?? [])];
    this.#changed &&= new Set();
    return keys.map((key) => [key, this.#encode(key)]);
  }

  /** Replaces the contents of the ledger with stored records. */
  load(records: Iterable<StateRecord>): void {
    finish(this.prepareLoad(records))();
  }

  /** Decodes stored records, and returns the function that completes `load`. */
  *prepareLoad(records: Iterable<StateRecord>): Work<() => void> {
    let header: Header = { nowMs: 0, version: 1, forgottenIndex: 0n };
    const sessions: [string, Session<string>][] = [];
    const keyed: KeyedOutcome[] = [];
    const buckets = new Map<string, string>();
    for (const [key, text] of records) {
      if (key[0] === RecordKind.header) header = decodeValue(text) as Header;
      else if (key[0] === RecordKind.session) sessions.push([key.slice(1), decodeSession(text)]);
      else if (key[0] === RecordKind.displacedKeys) buckets.set(key.slice(1), text);
      else keyed.push(decodeKeyed(key, text));
      yield;
    }
    const loadKeys = yield* this.#keys.prepareLoad(keyed);
    return () => {
      this.nowMs = header.nowMs;
      this.#pausedMs = header.pausedMs ?? 0;
      this.#latestMs = header.latestMs ?? header.nowMs;
      this.#keyClockMs = header.keyClockMs ?? header.nowMs;
      this.version = header.machineVersion ?? header.version;
      this.format = header.format ?? 1;
      this.migratedTo = header.migratedTo;
      this.database = header.database;
      this.lastWrites = header.lastWrites ?? "";
      this.#sessions.load(sessions, header.forgottenIndex);
      loadKeys();
      this.#displaced.load(buckets);
      this.#changed &&= new Set();
    };
  }

  #encode(key: string): string | undefined {
    if (key[0] === RecordKind.session) {
      const session = this.#sessions.get(key.slice(1));
      return session && encodeSession(session);
    }
    if (key[0] === RecordKind.idempotencyKey || key[0] === RecordKind.orderedOutcome) {
      const entry = this.#keys.get(idempotencyKeyIn(key));
      // A key that has been used again has another record.
      return entry !== undefined && recordKeyOf(entry) === key ? encodeKeyed(entry) : undefined;
    }
    if (key[0] === RecordKind.displacedKeys) return this.#displaced.bucket(key.slice(1));
    return this.#encodeHeader(this.version, this.migratedTo, this.database);
  }

  #encodeHeader(
    version: number,
    migratedTo: number | undefined,
    database: DatabaseOrigin | undefined,
  ): string {
    const format = database === undefined ? this.format : Math.max(this.format, formatWith("database"));
    const { nowMs, lastWrites } = this;
    const header: Header = { nowMs, version, forgottenIndex: this.#sessions.forgottenRevision };
    return encodeValue(
      !hasFeature(format, "namedFormat")
        ? header
        : {
            ...header,
            version: REFUSED_BY_FORMAT_1,
            format,
            machineVersion: version,
            ...(migratedTo && { migratedTo }),
            ...(hasFeature(format, "keyClock") && { latestMs: this.#latestMs, keyClockMs: this.#keyClockMs }),
            ...(this.#pausedMs > 0 && { pausedMs: this.#pausedMs }),
            ...(database !== undefined && { database, lastWrites }),
          },
    );
  }
}

/** Record keys have one character for each byte. */
function recordKeyOf({ key, index, isInLogOrder }: KeyedOutcome): string {
  const bytes = Buffer.byteLength(key) === key.length ? key : Buffer.from(key).toString("latin1");
  if (!isInLogOrder) return RecordKind.idempotencyKey + bytes;
  return RecordKind.orderedOutcome + index.toString(36).padStart(INDEX_DIGITS, "0") + bytes;
}

function idempotencyKeyIn(recordKey: string): string {
  const start = recordKey[0] === RecordKind.orderedOutcome ? 1 + INDEX_DIGITS : 1;
  return Buffer.from(recordKey.slice(start), "latin1").toString();
}

/** A snapshot can have 100,000 of these, so they are joined with spaces instead of being encoded as values. */
function encodeKeyed({ index, timeMs, fingerprint, outcome }: KeyedOutcome): string {
  return `${index} ${timeMs} ${fingerprint} ${outcome}`;
}

function decodeKeyed(recordKey: string, text: string): KeyedOutcome {
  const [index = "", timeMs = "", fingerprint = ""] = text.split(" ", 3);
  const outcome = text.slice(`${index} ${timeMs} ${fingerprint} `.length);
  const key = idempotencyKeyIn(recordKey);
  const isInLogOrder = recordKey[0] === RecordKind.orderedOutcome;
  return { key, index: BigInt(index), timeMs: Number(timeMs), fingerprint, outcome, isInLogOrder };
}

/** A list of strings: the three numbers of the session, then the sequence number and the outcome of each result. */
function encodeSession({ forgottenRevision, finishedBelow, lastIndex, results }: Session<string>): string {
  const list = [forgottenRevision, finishedBelow, lastIndex].map(String);
  for (const [sequence, outcome] of results) list.push(sequence.toString(), outcome);
  return JSON.stringify(list);
}

/** `encodeSession` has written the text, so no element is missing. */
function decodeSession(text: string): Session<string> {
  const list = JSON.parse(text) as string[];
  const numberAt = (at: number): bigint => BigInt(list[at] ?? 0);
  const results = new Map<bigint, string>();
  for (let at = 3; at < list.length; at += 2) results.set(numberAt(at), list[at + 1] ?? "");
  const lastIndex = numberAt(2);
  return {
    results,
    forgottenRevision: numberAt(0),
    finishedBelow: numberAt(1),
    lastIndex,
    lastRevision: lastIndex,
  };
}
