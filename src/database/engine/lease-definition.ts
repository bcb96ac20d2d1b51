// The option `leases` of a database: its types, and its checks.

import type { Mistake } from "../../protocol/mistake.js";
import { plainOptions } from "../../raft/core/plain-options.js";
import { shown } from "../../util/shown.js";
import { requireKnownOptions } from "../../util/unknown-option.js";
import type { CommandContext } from "../definition.js";
import { type CompiledLeases, entriesOf, requireSynchronous } from "../machine.js";
import { CONVERSIONS, isReservedName } from "../protocol/typed/reserved-names.js";
import type { KeyOf, ValueOf } from "../tables/table.js";
import type { AnyResult, DatabaseTransaction } from "./definition.js";
import { type EndReason, isTtl, TTL_RULE } from "./lease-rows.js";

/** The lease whose end `onEnd` handles. Its row has been deleted in the same transaction. */
export interface EndedLease<Key, Value> {
  readonly key: Key;
  readonly value: Value;
  readonly reason: EndReason;
}

/** The options of one table in `leases`. */
export interface LeaseDefinition<Tables, Name extends keyof Tables> {
  /**
   * The TTL of rows without a field `ttlMs`. It is at least 1,000. Keep it the same in all releases, and write another TTL into
   * new rows. Default: every row has its own.
   */
  readonly ttlMs?: number | undefined;
  /**
   * Runs in the transaction that ends a lease, by the rules of a command's handler. If it throws or rejects, the row stays, and the
   * end is retried. It does not run if a command deletes the row or changes its epoch. Default: the row is only deleted.
   */
  readonly onEnd?: (
    tables: DatabaseTransaction<Tables>,
    lease: EndedLease<KeyOf<Tables[Name]>, ValueOf<Tables[Name]>>,
    context: CommandContext,
  ) => void;
}

export type CheckedLeases<Tables, Name> = Name extends keyof Tables
  ? LeaseDefinition<Tables, Name> & RequiredFields<ValueOf<Tables[Name]>>
  : Mistake<"leases can list only declared tables">;

/** Infers `Callback` from an `onEnd` that returns a promise. */
export interface EndResult<Callback> {
  readonly onEnd?: (tables: never, lease: never, context: never) => AnyResult<Callback>;
}

type RequiredFields<Value> = unknown extends Value
  ? unknown
  : [Value] extends [{ readonly epoch: bigint | number }]
    ? [Value] extends [{ readonly ttlMs: number }]
      ? unknown
      : { readonly ttlMs: number }
    : Mistake<"the rows of leases need the field epoch, a bigint or a number">;

/** The types that are inferred from the leases of a database. It is exported because declaration files name it. */
export type LeaseTypes<Tables, Names> = [Names] extends [never]
  ? unknown
  : string extends Names
    ? unknown
    : { readonly leases: { readonly [Name in Names & keyof Tables]: KeyOf<Tables[Name]> } };

const OPTIONS = ["ttlMs", "onEnd"];

/** @throws TypeError naming what is wrong with the definition */
export function checkLeases(
  table: string,
  definition: unknown,
  tables: ReadonlyMap<string, unknown>,
): CompiledLeases {
  const path = `leases.${table}`;
  if (!tables.has(table))
    throw new TypeError(`${path} must be named after a declared table, as in leases: { workers: {} }`);
  if (isReservedName(table) || CONVERSIONS.has(table)) throw new TypeError(`the name of ${path} is reserved`);
  const options = Object.fromEntries(entriesOf(plainOptions(definition, OPTIONS), path, "{ ttlMs, onEnd }"));
  requireKnownOptions(options, { names: OPTIONS, owner: "a table of leases", path: `${path}.` });
  const { ttlMs, onEnd = () => {} } = options;
  if (ttlMs !== undefined && !isTtl(ttlMs))
    throw new TypeError(`${path}.ttlMs must be ${TTL_RULE}, but is ${shown(ttlMs)}`);
  requireSynchronous(onEnd, `${path}.onEnd`);
  return { table, ttlMs, onEnd };
}
