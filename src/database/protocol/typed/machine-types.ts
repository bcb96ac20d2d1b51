// The types that callers infer from the definition of a machine.

import type { Rejection } from "../../../protocol/command-errors.js";

export type Atom =
  string | number | bigint | boolean | null | undefined | Uint8Array | Date | ((...args: never) => unknown);

/** A copy of a value, which its owner may change. A query's rejection is thrown, so it is no part of the result. */
export type Copied<T> = T extends Atom
  ? T
  : T extends ReadonlyMap<infer Key, infer Value>
    ? Map<Copied<Key>, Copied<Value>>
    : T extends ReadonlySet<infer Item>
      ? Set<Copied<Item>>
      : T extends readonly (infer Item)[]
        ? Item[] extends T
          ? Copied<Item>[]
          : { -readonly [Key in keyof T]: Copied<T[Key]> }
        : T extends Rejection
          ? never
          : T extends object
            ? { -readonly [Key in keyof T]: Copied<T[Key]> }
            : T;

/** The types of one command. */
export interface CommandTypes {
  /** The input that the caller passes. */
  readonly input: unknown;
  /** The validated input that the handler receives. */
  readonly parsedInput: unknown;
  readonly result: unknown;
  readonly rejection: unknown;
}

/** The types of a machine. They exist only at compile time. */
export interface MachineTypes {
  /** The state as queries see it. */
  readonly state: unknown;
  /** The tables of a database with all their methods. `state` has fewer, so that a program's own tables fit it. */
  readonly tables?: unknown;
  readonly commands: { readonly [name: string]: CommandTypes };
  readonly queries: unknown;
}

/** The part of a machine that its callers need, as in `typeof machine`. */
export interface TypedMachine {
  readonly types: MachineTypes;
}
