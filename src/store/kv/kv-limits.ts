// Size limits of keys, values, transactions, leases, sessions and pages. Limits that are part of the replicated state machine are not
// configurable, because every node must enforce the same ones.

/** In bytes of UTF-8. */
export const MAX_KEY_BYTES = 16 * 1024;
/** Matches etcd's request limit. This is an option of the service, not part of the state machine. */
export const DEFAULT_MAX_VALUE_BYTES = 1.5 * 1024 * 1024;
/** The highest value that the option accepts. */
export const MAX_VALUE_BYTES = 8 * 1024 * 1024;

/** Key, framing and log overhead of a command beside its value. */
const COMMAND_OVERHEAD_BYTES = 64 * 1024;
const MIN_COMMAND_LIMIT_BYTES = 1.5 * 1024 * 1024;

/** Returns the size limit of a command, and thus of a whole transaction. It is not part of the state machine either. */
export function commandLimitBytes(maxValueBytes: number): number {
  return Math.max(MIN_COMMAND_LIMIT_BYTES, maxValueBytes + COMMAND_OVERHEAD_BYTES);
}

/** The limits that depend on the format of commands (see `kv-formats.ts`). */
export interface CommandLimits {
  readonly maxKeyBytes: number;
  readonly maxLeasedValueBytes: number;
  readonly maxTtlMs: number;
  readonly maxLeases: number;
  /** Whether every deletion of a range is bounded, and not only one that has a limit or returns its entries. */
  readonly boundsDeletions: boolean;
  /** The result limit of a writing etcd transaction. The result is encoded on every node, and must fit into a forwarded response. */
  readonly maxEtcdResultBytes: number;
  /** Whether that counts previous values and the overhead of entries too. */
  readonly measuresWholeResult: boolean;
  /** The number of comparisons and operations in an etcd transaction, with all nested ones. Two levels never reach it. */
  readonly maxTxnParts: number;
  /** The `ReadBudget` of a transaction. */
  readonly maxReadBytes: number;
  /** Whether MAX_KEYS_PER_LEASE, MAX_DELETED_KEYS and MAX_DELETED_BYTES apply. */
  readonly countsKeys: boolean;
}

type KeyLimit = Pick<CommandLimits, "maxKeyBytes">;

const NEWEST_KEY_LIMIT: KeyLimit = { maxKeyBytes: MAX_KEY_BYTES };

/** Returns an error message, or undefined if the key is valid. */
export function keyProblem(key: string, limits = NEWEST_KEY_LIMIT): string | undefined {
  const { maxKeyBytes } = limits;
  if (key === "") return `key is empty: give 1 to ${maxKeyBytes.toLocaleString("en")} bytes of UTF-8`;
  // A string never has more UTF-16 units than UTF-8 bytes, so one that is already too long need not be measured.
  return keyLengthProblem(key.length > maxKeyBytes ? key.length : Buffer.byteLength(key, "utf8"), limits);
}

/** Returns an error message, or undefined if a key may have this many bytes. */
export function keyLengthProblem(bytes: number, { maxKeyBytes } = NEWEST_KEY_LIMIT): string | undefined {
  if (bytes <= maxKeyBytes) return undefined;
  return `key has more than ${maxKeyBytes.toLocaleString("en")} bytes of UTF-8 (at least ${bytes.toLocaleString("en")}): use a shorter one`;
}

/** Returns an error message, or undefined if the value may be stored under this lease. */
export function leasedValueProblem(
  leaseId: bigint,
  value: Uint8Array,
  limits: CommandLimits,
): string | undefined {
  if (leaseId === 0n || value.length <= limits.maxLeasedValueBytes) return undefined;
  const [size, limit] = [value.length, limits.maxLeasedValueBytes].map((bytes) => bytes.toLocaleString("en"));
  return `value has ${size} bytes, with a lease at most ${limit} are allowed: keep larger ones without a lease`;
}

/** The maximum comparisons of a transaction, and operations in each of its two lists. Part of the replicated state machine. */
export const MAX_TXN_COMPARES = 128;
export const MAX_TXN_OPERATIONS = 128;
/** The maximum entries of one range in a transaction, and the maximum size of the whole result. */
export const MAX_TXN_RANGE_ENTRIES = 1_000;
export const MAX_TXN_RESULT_BYTES = 4 * 1024 * 1024;
/** Only ranges are cut at that size. The leader checks the other reads, but they may grow before the transaction is applied. */
export const MAX_CUT_RESULT_BYTES = 24 * 1024 * 1024;

/** Limits on the bounded deletions of one command (see CommandLimits). Part of the replicated state machine. */
export const MAX_DELETED_KEYS = 10_000;
export const MAX_DELETED_BYTES = 64 * 1024 * 1024;
export const MAX_DELETED_EVENT_BYTES = 3.5 * 1024 * 1024;

/** Session limits. Part of the replicated state machine. */
export const CLIENT_ID_BYTES = 16;
export const MAX_SESSIONS = 10_000;
export const MAX_SESSION_BYTES = 32 * 1024 * 1024;
/** A session that was not used for this many entries of the log is forgotten. */
export const MAX_SESSION_IDLE_ENTRIES = 10_000_000;
/** The maximum number of results kept for one client, not counting those that it has finished with. */
export const MAX_SESSION_RESULTS = 1_024;
/** A larger result is not kept. The session only records that the write was applied. */
export const MAX_KEPT_RESULT_BYTES = 16 * 1024;

/** Lease limits (see CommandLimits). Part of the replicated state machine. */
export const MAX_KEYS_PER_LEASE = 10_000;
export const MAX_LEASED_KEYS = 1_000_000;

/**
 * The total size of users, roles and permissions, which are written with every change of the store. Part of the replicated state
 * machine.
 */
export const MAX_AUTH_BYTES = 256 * 1024;
/** The size limit of a user or role name. */
export const MAX_AUTH_NAME_BYTES = 128;
export const MAX_LOGIN_KEYS = 32;
/**
 * The part of MAX_AUTH_BYTES that leaders reserve for login keys, without which no user could log in. Not part of the state
 * machine.
 */
export const LOGIN_KEYS_BYTES = 4 * 1024;

/** The default and maximum number of entries in one page of a range. */
export const DEFAULT_RANGE_ENTRIES = 1_000;
export const MAX_RANGE_ENTRIES = 10_000;

/** The limits of leases are part of the replicated state machine, so they change only with the command format. */
export const MIN_LEASE_TTL_MS = 1_000;
/** About 285 years, as in etcd. */
export const MAX_LEASE_TTL_MS = 9_000_000_000_000;
export const MAX_LEASES = 200_000;

/** Returns an error message, or undefined if the TTL is valid. */
export function ttlProblem(ttlMs: number, { maxTtlMs } = { maxTtlMs: MAX_LEASE_TTL_MS }): string | undefined {
  if (ttlMs >= MIN_LEASE_TTL_MS && ttlMs <= maxTtlMs) return undefined;
  return `ttl_ms is ${ttlMs}: give ${MIN_LEASE_TTL_MS.toLocaleString("en")} to ${maxTtlMs.toLocaleString("en")}`;
}
