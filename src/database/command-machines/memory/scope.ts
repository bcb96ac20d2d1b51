// What the proxies of a state in memory need from their owner: the journal of a running command or query.

/** How user code has first reached an object of the state. */
export interface Position {
  readonly parent: Position | undefined;
  readonly key: unknown;
  /** Tells apart the entries of a Map or Set whose keys are objects. It is set for both the key and the value of such an entry. */
  readonly entry?: Position | undefined;
}

export interface Scope {
  /** The format of typed machines in which the command runs. */
  readonly format: number;
  /** Whether code has asked a Map or Set for its type, as `isDeepStrictEqual` does. Native code takes a proxy for neither. */
  wasTypeChecked: boolean;
  /** Returns what user code sees in place of a value of the state. */
  expose(stored: unknown, parent?: Position, key?: unknown, entry?: Position): unknown;
  /** The inverse of `expose`, for looking up a key. */
  storedFor(exposed: unknown): unknown;
  /** Counts steps against the budget of the command. */
  work(steps: number): void;
  /** Must be called before an object of the state is changed. @throws TypeError unless a handler is running */
  writer(target: object): Writer;
}

export interface Writer {
  /** A command of an earlier format must be applied by the rules of that format, faults included. */
  readonly format: number;
  /**
   * Returns what the state stores in place of a value from the handler.
   * @param key the key under which it is stored, for error messages
   * @throws TypeError if it is not plain data
   */
  adopt(value: unknown, key?: unknown): unknown;
  /**
   * Announces a change, before it is made: the call stack can overflow at any point.
   * @param slots the number of array elements that the change adds or that `undo` keeps
   */
  record(undo?: () => void, slots?: number): void;
  /** Notes a write for the checksum of the command. @param value as the handler has passed it */
  wrote(container: Position, key: unknown, value: unknown): void;
  /** Notes which object the handler has deleted as a key, for the checksum of the command. */
  deleted(container: Position, key: Position): void;
  /** Registers a check that can refuse the commit by throwing. */
  beforeCommit(check: () => void): void;
  onCommit(change: () => void): void;
}

export function readOnlyError(): TypeError {
  return new TypeError(
    "the state can be changed only inside a command handler: work on a copy, as with toSorted() instead of sort()",
  );
}
