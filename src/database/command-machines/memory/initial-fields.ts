// Tracks where the top-level fields of a state in memory come from. `initial` differs between the releases of a program, so a
// field belongs to the replicated state only once the log has recorded it.

import { type Fields, isObject, kindOf, setField } from "../../protocol/values/object-kinds.js";
import { copyValue, decodeValue, encodeValue } from "../../protocol/values/plain-data.js";

/** What a setup entry says about `initial`. */
export interface InitialState {
  readonly names: readonly string[];
  /** Lacks the fields that commands have deleted. Undefined if the values are too large for an entry. */
  readonly values?: object | undefined;
  /** The `Ledger.migratedTo` of the node that wrote the entry. */
  readonly migratedTo?: unknown;
}

/** Returns undefined if the payload is malformed. */
export function decodeInitialState(payload: string): InitialState | undefined {
  try {
    const { names, values, migratedTo } = decodeValue(payload) as Fields;
    const hasNames = Array.isArray(names) && names.every((name) => typeof name === "string");
    return hasNames && (values === undefined || isObject(values)) ? { names, values, migratedTo } : undefined;
  } catch {
    return undefined;
  }
}

/** What a snapshot stores about the fields. */
export interface SavedFields {
  readonly recorded: readonly string[];
  readonly deleted: readonly string[];
  readonly local: readonly string[];
}

export const NO_SAVED_FIELDS: SavedFields = { recorded: [], deleted: [], local: [] };

export class InitialFields {
  /** The fields that the log has recorded. They never get an initial value again. */
  #recorded = new Set<string>();
  /** The fields that this replica has taken from its own `initial` until the log records them, with their encoded values. */
  #local = new Map<string, string>();

  /** The fields of this program's `initial`. */
  readonly names: readonly string[];

  constructor(private readonly initial: object) {
    this.names = kindOf(initial) === "object" ? Object.keys(initial) : [];
  }

  get hasUnrecorded(): boolean {
    return this.names.some((name) => !this.#recorded.has(name));
  }

  /** Returns the fields of the state that come from the `initial` of other releases only. Commands may add any others. */
  undeclaredIn(state: object): string[] {
    return [...this.#recorded].filter((name) => !this.names.includes(name) && Object.hasOwn(state, name));
  }

  /** Describes this program's `initial` for a setup entry. */
  describe(state: object, isBlank: boolean): InitialState {
    const { names } = this;
    if (isBlank) return { names, values: this.initial };
    const present = names.filter((name) => Object.hasOwn(state, name));
    return {
      names,
      values: Object.fromEntries(present.map((name) => [name, (this.initial as Fields)[name]])),
    };
  }

  /** Applies a setup entry to a state that commands may have changed. */
  record(state: object, { names, values }: InitialState): void {
    for (const name of kindOf(state) === "object" ? names : []) {
      if (this.#recorded.has(name)) continue;
      if (values !== undefined && this.#isLocal(state, name)) delete (state as Fields)[name];
      if (values !== undefined && Object.hasOwn(values, name) && !Object.hasOwn(state, name)) {
        setField(state, name, (values as Fields)[name]);
      }
      this.#recorded.add(name);
      this.#local.delete(name);
    }
  }

  /** In format 1, replicas may disagree on what is recorded, because a replica may have ignored its setup entries. */
  forgetRecorded(): void {
    this.#recorded = new Set();
  }

  save(state: object): SavedFields {
    const recorded = [...this.#recorded];
    const local = [...this.#local.keys()];
    return {
      recorded,
      deleted: [...recorded, ...local].filter((name) => !Object.hasOwn(state, name)),
      local: local.filter((name) => this.#isLocal(state, name)),
    };
  }

  /**
   * @param state gets initial values for the fields that it lacks, except those that commands have deleted
   * @param onlyNew leaves the recorded fields alone, because a `restore` function may omit one on purpose
   */
  load({ recorded, deleted, local }: SavedFields, state: object, onlyNew: boolean): void {
    this.#recorded = new Set(recorded);
    this.#local = new Map();
    if (kindOf(state) !== "object") return;
    for (const name of local) delete (state as Fields)[name];
    const omitted = new Set(onlyNew ? [...deleted, ...recorded] : deleted);
    const missing = this.names.filter((name) => !Object.hasOwn(state, name) && !omitted.has(name));
    const initial = (missing.length === 0 ? {} : copyValue(this.initial)) as Fields;
    for (const name of missing) {
      setField(state, name, initial[name]);
      if (!this.#recorded.has(name)) this.#local.set(name, encodeValue(initial[name]));
    }
  }

  /** A field that a command has changed is no longer local. */
  #isLocal(state: object, name: string): boolean {
    const text = this.#local.get(name);
    return text !== undefined && Object.hasOwn(state, name) && encodeValue((state as Fields)[name]) === text;
  }
}
