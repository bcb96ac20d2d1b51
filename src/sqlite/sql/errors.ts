// Sorts SQLite's errors by their cause: the values of a command, this node's disk, or else the program.

/** See https://sqlite.org/rescode.html. */
const CODES = {
  ERROR: 1,
  PERM: 3,
  BUSY: 5,
  NOMEM: 7,
  READONLY: 8,
  IOERR: 10,
  CORRUPT: 11,
  FULL: 13,
  CANTOPEN: 14,
  PROTOCOL: 15,
  TOOBIG: 18,
  CONSTRAINT: 19,
  MISMATCH: 20,
  AUTH: 23,
  NOTADB: 26,
  CORRUPT_VTAB: 267,
  CONSTRAINT_PRIMARYKEY: 1555,
  CONSTRAINT_UNIQUE: 2067,
  CONSTRAINT_ROWID: 2579,
} as const;

/** Node.js refuses to bind or to read a value with these codes. The last is for an object with an unknown name. */
const BAD_VALUE = /^ERR_(OUT_OF_RANGE|INVALID_ARG_TYPE|INVALID_ARG_VALUE|INVALID_STATE)$/;

/** The fields of an error that say what has caused it. They are all that crosses from one thread to another. */
export interface ErrorCodes {
  readonly errcode?: number | undefined;
  readonly code?: string | undefined;
  readonly syscall?: string | undefined;
}

export function codesOf(error: unknown): ErrorCodes {
  const { errcode, code, syscall }: ErrorCodes = Object(error);
  return { errcode, code, syscall };
}

/** A primary result code also matches its extended ones. */
export function hasResultCode(error: unknown, ...names: readonly (keyof typeof CODES)[]): boolean {
  const { errcode = 0 } = codesOf(error);
  return names.some((name) => CODES[name] === errcode || CODES[name] === (errcode & 0xff));
}

/** Returns an error that rejects the command, as those of SQLite's own functions do. */
export function badValue(message: string): Error {
  return Object.assign(new Error(message), { errcode: CODES.ERROR });
}

/** Returns undefined unless values have caused this error of a running statement. The codes are named like those of Connect. */
export function rejectionCodeOf(error: unknown): string | undefined {
  if (hasResultCode(error, "CONSTRAINT_PRIMARYKEY", "CONSTRAINT_UNIQUE", "CONSTRAINT_ROWID"))
    return "alreadyExists";
  if (hasResultCode(error, "CONSTRAINT")) return "failedPrecondition";
  // Malformed JSON and an overflow have the code ERROR.
  if (hasResultCode(error, "ERROR", "TOOBIG", "MISMATCH")) return "invalidArgument";
  return BAD_VALUE.test(codesOf(error).code ?? "") ? "invalidArgument" : undefined;
}

/** A virtual table reports the mistakes of a program as CORRUPT_VTAB, and does so on every node. */
export function isDamage(error: unknown): boolean {
  return hasResultCode(error, "CORRUPT", "NOTADB") && !hasResultCode(error, "CORRUPT_VTAB");
}

/** Whether this node lacks something that the others may have, such as disk space, memory or a lock. */
export function isLocalFailure(error: unknown): boolean {
  return (
    hasResultCode(error, "PERM", "BUSY", "NOMEM", "READONLY", "IOERR", "FULL", "CANTOPEN", "PROTOCOL") ||
    codesOf(error).syscall !== undefined
  );
}
