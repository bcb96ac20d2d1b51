// How large keys, values, transactions, sessions and pages may be. What is part of the replicated state machine is no
// option: every node must draw the same line.

/** Bytes of UTF-8. */
export const MAX_KEY_BYTES = 16 * 1024;
/** Bytes, as for a request of etcd. An option of the service, not of the state machine. */
export const DEFAULT_MAX_VALUE_BYTES = 1.5 * 1024 * 1024;
/** The most that this option may allow. */
export const MAX_VALUE_BYTES = 8 * 1024 * 1024;

/** Key, framing and log overhead of a command beside its value. */
const COMMAND_OVERHEAD_BYTES = 64 * 1024;
const MIN_COMMAND_LIMIT_BYTES = 1.5 * 1024 * 1024;

/** How large a command may be, and so a transaction as a whole. Not part of the state machine either. */
export function commandLimitBytes(maxValueBytes: number): number {
  return Math.max(MIN_COMMAND_LIMIT_BYTES, maxValueBytes + COMMAND_OVERHEAD_BYTES);
}

/** The limits that depend on the format of commands. */
export interface CommandLimits {
  readonly maxKeyBytes: number;
  readonly maxLeasedValueBytes: number;
  /** Whether every deletion of a range is bounded, and not only one that has a limit or returns its entries. */
  readonly boundsDeletions: boolean;
  /** Of what an etcd transaction that writes may return. It is encoded on every node, and must fit into a forwarded response. */
  readonly maxEtcdResultBytes: number;
  /** Whether that counts previous values and the overhead of entries too. */
  readonly measuresWholeResult: boolean;
}

export const LIMITS: CommandLimits = {
  maxKeyBytes: MAX_KEY_BYTES,
  maxLeasedValueBytes: Number.POSITIVE_INFINITY,
  boundsDeletions: false,
  maxEtcdResultBytes: 12 * 1024 * 1024,
  measuresWholeResult: true,
};

export const LIMITS_BEFORE_FORMAT_5: CommandLimits = {
  maxKeyBytes: 1_024,
  maxLeasedValueBytes: 16 * 1024,
  boundsDeletions: true,
  maxEtcdResultBytes: 4 * 1024 * 1024,
  measuresWholeResult: false,
};

/** What is wrong with a key, as a sentence; undefined when nothing is. */
export function keyProblem(key: string, limits = LIMITS): string | undefined {
  const { maxKeyBytes } = limits;
  if (key === "") return `key is empty: give 1 to ${maxKeyBytes.toLocaleString("en")} bytes of UTF-8`;
  // No string is longer in UTF-16 units than in UTF-8 bytes: spares counting a hopeless one.
  return keyLengthProblem(key.length > maxKeyBytes ? key.length : Buffer.byteLength(key, "utf8"), limits);
}

/** Likewise, of one that is given as bytes. */
export function keyLengthProblem(bytes: number, { maxKeyBytes } = LIMITS): string | undefined {
  if (bytes <= maxKeyBytes) return undefined;
  return `key has more than ${maxKeyBytes.toLocaleString("en")} bytes of UTF-8 (at least ${bytes.toLocaleString("en")}): use a shorter one`;
}

/** What is wrong with a value under this lease, as a sentence; undefined when nothing is. */
export function leasedValueProblem(
  leaseId: bigint,
  value: Uint8Array,
  limits: CommandLimits,
): string | undefined {
  if (leaseId === 0n || value.length <= limits.maxLeasedValueBytes) return undefined;
  const [size, limit] = [value.length, limits.maxLeasedValueBytes].map((bytes) => bytes.toLocaleString("en"));
  return `value has ${size} bytes, with a lease at most ${limit} are allowed: keep larger ones without a lease`;
}

/** Of a transaction: comparisons, and operations in each of its two lists. Part of the replicated state machine. */
export const MAX_TXN_COMPARES = 128;
export const MAX_TXN_OPERATIONS = 128;
/** What one operation of a transaction may list, and what all of them together may return. */
export const MAX_TXN_RANGE_ENTRIES = 1_000;
export const MAX_TXN_RESULT_BYTES = 4 * 1024 * 1024;

/** What the bounded deletions of one command may delete: see `CommandLimits.boundsDeletions`. Part of the replicated state machine too. */
export const MAX_DELETED_KEYS = 10_000;
export const MAX_DELETED_BYTES = 64 * 1024 * 1024;
export const MAX_DELETED_EVENT_BYTES = 3.5 * 1024 * 1024;

/** Sessions: part of the replicated state machine too. */
export const CLIENT_ID_BYTES = 16;
export const MAX_SESSIONS = 10_000;
export const MAX_SESSION_BYTES = 32 * 1024 * 1024;
/** A session that was not used for this many entries of the log is forgotten. */
export const MAX_SESSION_IDLE_ENTRIES = 10_000_000;
/** Results that are kept for one client beyond those that it has finished with. */
export const MAX_SESSION_RESULTS = 1_024;
/** Of one result; a larger one is remembered without its answer. */
export const MAX_KEPT_RESULT_BYTES = 16 * 1024;

/** Leases: part of the replicated state machine too. */
export const MAX_KEYS_PER_LEASE = 10_000;
export const MAX_LEASED_KEYS = 1_000_000;

/** Users, roles and what they open, together: part of the replicated state machine too. Written with every change of the store. */
export const MAX_AUTH_BYTES = 256 * 1024;
/** Of a user, or a role. */
export const MAX_AUTH_NAME_BYTES = 128;
export const MAX_LOGIN_KEYS = 32;
/** Of the above, for their keys: leaders leave it free, which is part of nothing. Without one, no user could log in. */
export const LOGIN_KEYS_BYTES = 4 * 1024;

/** Of one page of a range. */
export const DEFAULT_RANGE_ENTRIES = 1_000;
export const MAX_RANGE_ENTRIES = 10_000;
