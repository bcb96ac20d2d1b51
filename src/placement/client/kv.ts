// Requests and results of the key-value store as plain objects, and their conversion to messages.

import type { MessageInitShape } from "@bufbuild/protobuf";
import { assertNever } from "../../core/errors.js";
import { type JsonValue, toJson } from "../../core/json-view.js";
import {
  Compare_Relation,
  type CompareSchema,
  type DeleteRangeRequestSchema,
  type DeleteRangeResponse,
  type KeyValue,
  ReadConsistency,
  type TxnOperationSchema,
  type TxnResponse,
  type TxnResult,
} from "../../gen/service_pb.js";
import { invalidArgument } from "./error.js";
import { type KeySpace, WHOLE_STORE } from "./key-space.js";
import type { DeleteRangeOptions, ReadOptions } from "./options.js";
import { StoredValue, toBytes, type ValueInput } from "./values.js";

/** Which keys, in the order of their UTF-8 bytes. An interval ends before `end`; empty or absent bounds are open. */
export type KeySelection =
  | { readonly key: string }
  | { readonly prefix: string }
  | { readonly start?: string | undefined; readonly end?: string | undefined };

/** The value is there as bytes (`value`), as `text`, and as `json()`. */
export interface KvEntry extends StoredValue {
  /** The store's revisions at which the key was created and last written. */
  readonly createRevision: bigint;
  readonly modRevision: bigint;
  /** How often it was written since it was created, that write included. */
  readonly version: bigint;
  /** The key goes when this lease does; undefined: it stays. */
  readonly leaseId: bigint | undefined;
}

export interface KeyedEntry extends KvEntry {
  readonly key: string;
}

export interface DeletedRange {
  /** How many keys. */
  readonly deleted: number;
  /** The one at which all of them were deleted; of the store, if there were none. */
  readonly revision: bigint;
  /** The condition did not hold: nothing was changed. */
  readonly refused: boolean;
  /** What was deleted, with `previousEntries`. */
  readonly entries: readonly KeyedEntry[];
  /** Keys are left, behind the `limit`. */
  readonly more: boolean;
}

export interface RangePage {
  /** In key order. */
  readonly entries: readonly KeyedEntry[];
  /** The store's revision that this page, and all that follow it, are of. */
  readonly revision: bigint;
  /** For the next page; undefined: this was the last. */
  readonly nextPageToken: Uint8Array | undefined;
}

/**
 * What must hold of a key; default relation `equal`. A key that does not exist has version and revisions 0n, and no
 * comparison of its value holds.
 */
export type TxnCompare = {
  readonly key: string;
  /** What the key has, in relation to what is given here. `exists`: only `equal` and `notEqual`. */
  readonly relation?: "equal" | "notEqual" | "less" | "greater" | undefined;
} & (
  | { readonly version: bigint }
  | { readonly createRevision: bigint }
  | { readonly modRevision: bigint }
  | { readonly value: ValueInput }
  | { readonly exists: boolean }
);

export type TxnStep =
  | {
      readonly kind: "set";
      readonly key: string;
      readonly value: ValueInput;
      /** The key goes when this lease does. Default: it stays. */
      readonly leaseId?: bigint | undefined;
    }
  | { readonly kind: "delete"; readonly key: string }
  | {
      /** Every key of a selection. */
      readonly kind: "deleteRange";
      readonly keys: KeySelection;
      /** Have what was deleted in the result. */
      readonly previousEntries?: boolean | undefined;
    }
  | { readonly kind: "get"; readonly key: string }
  | {
      readonly kind: "range";
      readonly keys: KeySelection;
      /** At most 1,000, which is the default. */
      readonly limit?: number | undefined;
      readonly keysOnly?: boolean | undefined;
    };

export interface Txn {
  /** All must hold for `success` to be done; otherwise `failure` is. */
  readonly compare?: readonly TxnCompare[] | undefined;
  readonly success?: readonly TxnStep[] | undefined;
  readonly failure?: readonly TxnStep[] | undefined;
}

export type TxnStepResult =
  | { readonly kind: "set"; readonly existed: boolean }
  | { readonly kind: "delete"; readonly deleted: boolean }
  | {
      readonly kind: "deleteRange";
      /** How many keys. */
      readonly deleted: number;
      readonly entries: readonly KeyedEntry[];
    }
  | { readonly kind: "get"; readonly entry: KeyedEntry | undefined }
  | { readonly kind: "range"; readonly entries: readonly KeyedEntry[]; readonly more: boolean };

export interface TxnOutcome {
  readonly succeeded: boolean;
  /** The store's, after the transaction. */
  readonly revision: bigint;
  /** One per step of the list that was done. */
  readonly results: readonly TxnStepResult[];
}

/** An entry as callers have it: what it holds is its own, how to read the value is shared. */
class StoredEntry extends StoredValue implements KvEntry {
  readonly createRevision: bigint;
  readonly modRevision: bigint;
  readonly version: bigint;
  readonly leaseId: bigint | undefined;

  constructor({ value, createRevision, modRevision, version, leaseId }: StoredFields) {
    super(value);
    this.createRevision = createRevision;
    this.modRevision = modRevision;
    this.version = version;
    this.leaseId = leaseId === 0n ? undefined : leaseId;
  }

  /** Shared by all entries, of which a page or an update may hold thousands. */
  toJSON(): JsonValue {
    return toJson(this);
  }
}

class StoredKeyedEntry extends StoredEntry implements KeyedEntry {
  constructor(
    readonly key: string,
    fields: StoredFields,
  ) {
    super(fields);
  }
}

type StoredFields = Omit<KeyValue, "$typeName" | "key">;

export function deletionRequest(
  keys: KeySelection,
  { ifUnchangedSince, previousEntries = false, limit }: DeleteRangeOptions,
  space = WHOLE_STORE,
): Omit<MessageInitShape<typeof DeleteRangeRequestSchema>, "$typeName"> {
  // To the services 0 means all.
  if (limit === 0) throw invalidArgument("limit must be 1 or higher, is 0: leave it out to delete all keys");
  const condition = ifUnchangedSince === undefined ? {} : { ifUnchangedSince };
  return { range: space.range(keys), previousEntries, limit: limit ?? 0, ...condition };
}

export function deletedRange(answer: DeleteRangeResponse, space: KeySpace): DeletedRange {
  const { deleted, revision, refused, entries, more } = answer;
  return { deleted: Number(deleted), revision, refused, entries: keyedEntries(entries, space), more };
}

const CONSISTENCIES = {
  linearizable: ReadConsistency.LINEARIZABLE,
  leaderLease: ReadConsistency.LEADER_LEASE,
  serializable: ReadConsistency.SERIALIZABLE,
} as const;

export function levelOf(options: ReadOptions | undefined) {
  const { consistency = "linearizable", maxStalenessMs } = options ?? {};
  // To the services 0 means any age.
  if (maxStalenessMs !== undefined && !(maxStalenessMs > 0)) {
    return { consistency: ReadConsistency.LINEARIZABLE, maxStalenessMs: 0 };
  }
  return { consistency: CONSISTENCIES[consistency], maxStalenessMs: maxStalenessMs ?? 0 };
}

export function keyedEntry(entry: KeyValue, space: KeySpace): KeyedEntry {
  return new StoredKeyedEntry(space.fromStored(entry.key), entry);
}

export function keyedEntries(entries: readonly KeyValue[], space: KeySpace): KeyedEntry[] {
  return entries.map((entry) => keyedEntry(entry, space));
}

export function kvEntry(entry: StoredFields): KvEntry {
  return new StoredEntry(entry);
}

const RELATIONS = {
  equal: Compare_Relation.EQUAL,
  notEqual: Compare_Relation.NOT_EQUAL,
  less: Compare_Relation.LESS,
  greater: Compare_Relation.GREATER,
} as const;

export function compareMessage(compare: TxnCompare, space: KeySpace): MessageInitShape<typeof CompareSchema> {
  const { key, relation = "equal" } = compare;
  if (!Object.hasOwn(RELATIONS, relation)) {
    throw invalidArgument(
      `a relation is ${Object.keys(RELATIONS).join(", ")}, not ${JSON.stringify(relation)}`,
    );
  }
  return { key: space.toStored(key), relation: RELATIONS[relation], target: targetOf(compare) };
}

const TARGETS = ["version", "createRevision", "modRevision", "value", "exists"];

/** @throws PlacementError `invalidArgument`: of two, one would not be compared */
function targetOf(compare: TxnCompare): MessageInitShape<typeof CompareSchema>["target"] & object {
  const given = TARGETS.filter((target) => Reflect.get(compare, target) !== undefined);
  const [target] = given;
  if (given.length !== 1) {
    const names = given.length === 0 ? "nothing" : given.join(" and ");
    throw invalidArgument(
      `a comparison is of one of ${TARGETS.join(", ")}, not of ${names}: write one for each`,
    );
  }
  if (target === "version" && "version" in compare) return { case: "version", value: compare.version };
  if (target === "createRevision" && "createRevision" in compare)
    return { case: "createRevision", value: compare.createRevision };
  if (target === "modRevision" && "modRevision" in compare)
    return { case: "modRevision", value: compare.modRevision };
  if (target === "value" && "value" in compare) return { case: "value", value: toBytes(compare.value) };
  return { case: "exists", value: "exists" in compare && compare.exists };
}

export function operationMessage(
  step: TxnStep,
  space = WHOLE_STORE,
): MessageInitShape<typeof TxnOperationSchema> {
  switch (step.kind) {
    case "set": {
      const { key, value, leaseId = 0n } = step;
      return {
        operation: { case: "set", value: { key: space.toStored(key), value: toBytes(value), leaseId } },
      };
    }
    case "delete":
      return { operation: { case: "delete", value: { key: space.toStored(step.key) } } };
    case "deleteRange": {
      const { keys, previousEntries = false } = step;
      return { operation: { case: "deleteRange", value: { range: space.range(keys), previousEntries } } };
    }
    case "get":
      return { operation: { case: "get", value: { key: space.toStored(step.key) } } };
    case "range": {
      const { keys, limit = 0, keysOnly = false } = step;
      return { operation: { case: "range", value: { range: space.range(keys), limit, keysOnly } } };
    }
    default: {
      // Programs without types get here.
      const kind: unknown = Reflect.get(step satisfies never, "kind");
      throw invalidArgument(`a step is set, delete, deleteRange, get or range, not ${JSON.stringify(kind)}`);
    }
  }
}

export function txnOutcome({ succeeded, revision, results }: TxnResponse, space: KeySpace): TxnOutcome {
  return { succeeded, revision, results: results.flatMap((result) => stepResult(result, space)) };
}

/** A result of a kind that is not known here is left out: only a newer server can send one, and not unasked. */
function stepResult({ result }: TxnResult, space: KeySpace): TxnStepResult[] {
  switch (result.case) {
    case "set":
      return [{ kind: "set", existed: result.value.existed }];
    case "delete":
      return [{ kind: "delete", deleted: result.value.deleted }];
    case "deleteRange": {
      const { deleted, entries } = result.value;
      return [{ kind: "deleteRange", deleted: Number(deleted), entries: keyedEntries(entries, space) }];
    }
    case "get": {
      const { entry } = result.value;
      return [{ kind: "get", entry: entry && keyedEntry(entry, space) }];
    }
    case "range":
      return [{ kind: "range", entries: keyedEntries(result.value.entries, space), more: result.value.more }];
    case undefined:
      return [];
    default:
      return assertNever(result);
  }
}
