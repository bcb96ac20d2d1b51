// A lease is a row with an epoch and a TTL. This is how a database reads one, and what it asks of the leader's countdowns.

import { isDeepStrictEqual } from "node:util";
import type { LogIndex, Term } from "../../raft/core/types.js";
import { invalid, RaftNodeError } from "../../raft/runtime/errors.js";
import { messageOf } from "../../util/thrown.js";
import type { CompiledLeases, DatabaseSchema } from "../machine.js";
import { EPOCH_RULE, type LeaseId, leaseId, toEpoch } from "../protocol/leases/lease-id.js";
import { decodeValue } from "../protocol/values/plain-data.js";
import type { RecordChange } from "../records.js";
import { tablePrefix } from "../tables/table.js";
import { encodeKey } from "../tables/table-keys.js";

const MIN_TTL_MS = 1_000;
export const TTL_RULE = `a finite number of milliseconds, at least ${MIN_TTL_MS}`;

export type EndReason = "expired" | "released";

/** A row with a `problem` never expires. */
export type LeaseRow =
  | { readonly epoch: bigint; readonly ttlMs: number; readonly problem?: undefined }
  | { readonly epoch: bigint | undefined; readonly problem: string };

interface LeaseFields {
  readonly epoch?: unknown;
  readonly ttlMs?: unknown;
}

export interface LocatedLease extends LeaseId {
  readonly recordKey: string;
}

/** A lease whose last end has failed. */
export interface FailedEnd {
  readonly table: string;
  readonly recordKey: string;
  readonly error: string;
}

/** The countdowns of one term of this node as the leader. */
export interface LeaseCountdowns {
  readonly term: Term;
  readonly size: number;
  readonly failures: ReadonlyMap<string, FailedEnd>;
  /** Returns why the lease must end now, or undefined if it has time left. */
  dueReason(lease: LocatedLease): EndReason | undefined;
  /** The entry at this index will end the lease, if it is committed. */
  endEvaluated(lease: LocatedLease, reason: EndReason, index: LogIndex): void;
  endFailed(lease: LocatedLease, reason: EndReason, error: string): void;
  /** Is called with the writes of each applied entry. */
  written(changes: readonly RecordChange[]): void;
  /** Is called after a batch of entries. */
  applied(index: LogIndex): void;
}

export function isTtl(value: unknown): value is number {
  return typeof value === "number" && Number.isFinite(value) && value >= MIN_TTL_MS;
}

/** @param text the stored value, or undefined if there is no row */
export function leaseRow(leases: CompiledLeases, text: string | undefined): LeaseRow | undefined {
  return text === undefined ? undefined : leaseIn(leases, Object(decodeValue(text)));
}

/**
 * Refuses a write that leaves a lease unable to expire, or lets it expire too early.
 * @param rowOf decodes the written row, and returns undefined for a deletion
 * @param before the stored text that it replaces
 * @throws TypeError
 */
export function checkLeaseWrite(
  schema: DatabaseSchema,
  key: string,
  rowOf: () => unknown,
  before: string | undefined,
): void {
  for (const leases of schema.leases?.values() ?? []) {
    if (!key.startsWith(tablePrefix(leases.table))) continue;
    const row: LeaseFields = Object(rowOf());
    // A row without an epoch is no lease.
    if ((row.epoch ?? null) === null) return;
    const old: LeaseFields = Object(decodeValue(before ?? ""));
    // A row that an earlier release has stored with a flaw can still be edited.
    if (isDeepStrictEqual([old.epoch, old.ttlMs], [row.epoch, row.ttlMs])) return;
    requireExpiry(leases, row);
    requireTtlKept(leases.table, leaseIn(leases, old), leaseIn(leases, row));
  }
}

/** An infinite TTL is meant to last. */
function requireExpiry(leases: CompiledLeases, row: LeaseFields): void {
  const { epoch, problem } = leaseIn(leases, row);
  if (problem === undefined || (row.ttlMs === Number.POSITIVE_INFINITY && epoch !== undefined)) return;
  throw new TypeError(`a lease of table ${leases.table} would never expire: ${problem}`);
}

/** The next leader would grant the lower TTL, while the holder may still rely on the higher one. */
function requireTtlKept(table: string, old: LeaseRow, row: LeaseRow): void {
  if (old.problem !== undefined || row.problem !== undefined) return;
  if (old.epoch !== row.epoch || row.ttlMs >= old.ttlMs) return;
  throw new TypeError(
    `a lease of table ${table} cannot go from a TTL of ${old.ttlMs} to ${row.ttlMs} ms, because its holder may rely on the longer one: keep its ttlMs, or give it a new epoch`,
  );
}

function leaseIn(leases: CompiledLeases, value: LeaseFields): LeaseRow {
  const epoch = toEpoch(value.epoch);
  if (epoch === undefined) return { epoch, problem: `its row needs the field epoch, ${EPOCH_RULE}` };
  const ttlMs = value.ttlMs ?? leases.ttlMs;
  if (isTtl(ttlMs)) return { epoch, ttlMs };
  const found = typeof ttlMs === "number" ? `, but has ${ttlMs}` : "";
  return { epoch, problem: `its row needs the field ttlMs, ${TTL_RULE}${found}` };
}

/** @param given should be `{ key, epoch }`, but may come from another program @throws RaftNodeError `invalidArgument` */
export function locate(table: string, given: unknown): LocatedLease {
  const fields: Partial<LeaseId> = Object(given);
  const { key, epoch } = leaseId(fields.key, fields.epoch);
  try {
    return { key, epoch, recordKey: tablePrefix(table) + encodeKey(key) };
  } catch (error) {
    throw invalid(`invalid key for a lease of ${table}: ${messageOf(error)}`);
  }
}

/**
 * Decodes a request to renew or end leases, and finds the table that it names.
 * @throws RaftNodeError `invalidArgument`, or the retryable `proposalDropped` if this release lacks these leases
 */
export function decodeLeaseRequest(
  schema: DatabaseSchema,
  text: string,
): { readonly leases: CompiledLeases; readonly fields: Readonly<Record<string, unknown>> } {
  const fields = fieldsOf(text);
  const { table } = fields;
  if (typeof table !== "string") throw invalid("a request for leases must name their table");
  const leases = schema.leases?.get(table);
  if (leases !== undefined) return { leases, fields };
  throw new RaftNodeError("proposalDropped", `the leader's release does not define the leases of ${table}`);
}

function fieldsOf(text: string): Readonly<Record<string, unknown>> {
  try {
    return Object(decodeValue(text));
  } catch (error) {
    throw invalid(`a request for leases is malformed: ${messageOf(error)}`);
  }
}
