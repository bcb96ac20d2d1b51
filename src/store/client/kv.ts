// Requests and results of the key-value store as plain objects, and their conversion to messages.

import type { MessageInitShape } from "@bufbuild/protobuf";
import { invalidArgument } from "../../client/error.js";
import type { DeleteRangeOptions, ReadOptions } from "../../client/options.js";
import { ReadConsistency } from "../../gen/raftnode/common_pb.js";
import {
  Compare_Relation,
  type CompareSchema,
  type DeleteRangeRequestSchema,
  type DeleteRangeResponse,
  type KeyValue,
  type TxnOperationSchema,
  type TxnResponse,
  type TxnResult,
} from "../../gen/raftnode/kv_pb.js";
import { assertNever } from "../../raft/core/errors.js";
import { type JsonValue, toJson } from "../../raft/core/json-view.js";
import { shown } from "../../util/shown.js";
import { type KeySelection, type KeySpace, WHOLE_STORE } from "./key-space.js";
import { StoredValue, toBytes, type ValueInput } from "./values.js";

/** A key's value and metadata. The value is available as bytes (`value`), as `text`, and through `json()`. */
export interface KvEntry extends StoredValue {
  /** The store's revisions at which the key was created and last written. */
  readonly createRevision: bigint;
  readonly modRevision: bigint;
  /** The number of writes since the key was created, including the one that created it. */
  readonly version: bigint;
  /** The lease whose end deletes the key. Undefined if the key has no lease. */
  readonly leaseId: bigint | undefined;
}

/** A `KvEntry` together with its key. */
export interface KeyedEntry extends KvEntry {
  readonly key: string;
}

/** The result of `PlacementClient.deleteRange`. */
export interface DeletedRange {
  /** The number of deleted keys. */
  readonly deleted: number;
  /** The revision of the deletion, or the store's current revision if nothing was deleted. */
  readonly revision: bigint;
  /** True if the condition did not hold, so nothing was changed. */
  readonly refused: boolean;
  /** The deleted entries, if `previousEntries` was set. */
  readonly entries: readonly KeyedEntry[];
  /** True if keys remain beyond the `limit`. */
  readonly more: boolean;
}

/** One page of keys, as returned by `PlacementClient.range`. */
export interface RangePage {
  /** The entries, in key order. */
  readonly entries: readonly KeyedEntry[];
  /** The store revision at which this page and all following pages are read. */
  readonly revision: bigint;
  /** The token for the next page. Undefined if this is the last page. */
  readonly nextPageToken: Uint8Array | undefined;
}

/**
 * A condition on a key in a transaction. The default relation is `equal`. A missing key has version and revisions 0n, and every
 * comparison of its value fails.
 */
export type TxnCompare = {
  readonly key: string;
  /** How the key's field must relate to the given value. `exists` supports only `equal` and `notEqual`. */
  readonly relation?: "equal" | "notEqual" | "less" | "greater" | undefined;
} & (
  | { readonly version: bigint }
  | { readonly createRevision: bigint }
  | { readonly modRevision: bigint }
  | { readonly value: ValueInput }
  | { readonly exists: boolean }
);

/** One operation in a transaction. */
export type TxnStep =
  | {
      readonly kind: "set";
      readonly key: string;
      readonly value: ValueInput;
      /** The lease whose end deletes the key. Default: none. */
      readonly leaseId?: bigint | undefined;
    }
  | { readonly kind: "delete"; readonly key: string }
  | {
      /** Deletes every selected key. */
      readonly kind: "deleteRange";
      readonly keys: KeySelection;
      /** Whether to include the deleted entries in the result. */
      readonly previousEntries?: boolean | undefined;
    }
  | { readonly kind: "get"; readonly key: string }
  | {
      readonly kind: "range";
      readonly keys: KeySelection;
      /** The maximum number of entries. At most 1,000, which is the default. */
      readonly limit?: number | undefined;
      readonly keysOnly?: boolean | undefined;
    };

/** A transaction: comparisons, and the steps to run when they succeed or fail. */
export interface Txn {
  /** If all comparisons hold, the `success` steps run. Otherwise the `failure` steps run. */
  readonly compare?: readonly TxnCompare[] | undefined;
  readonly success?: readonly TxnStep[] | undefined;
  readonly failure?: readonly TxnStep[] | undefined;
}

/** The result of one step of a transaction. */
export type TxnStepResult =
  | { readonly kind: "set"; readonly existed: boolean }
  | { readonly kind: "delete"; readonly deleted: boolean }
  | {
      readonly kind: "deleteRange";
      /** The number of deleted keys. */
      readonly deleted: number;
      readonly entries: readonly KeyedEntry[];
    }
  | { readonly kind: "get"; readonly entry: KeyedEntry | undefined }
  | { readonly kind: "range"; readonly entries: readonly KeyedEntry[]; readonly more: boolean };

/** The result of `PlacementClient.txn`. */
export interface TxnOutcome {
  readonly succeeded: boolean;
  /** The store's revision after the transaction. */
  readonly revision: bigint;
  /** One result for each step that ran. */
  readonly results: readonly TxnStepResult[];
}

/** An entry as returned to callers. Its data is per instance, and the accessors for the value are on the prototype. */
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

  /** Defined on the prototype, because a page or an update may hold thousands of entries. */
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
  // The services treat 0 as no limit.
  if (limit === 0) throw invalidArgument("limit must be 1 or higher, is 0: omit it to delete all keys");
  const condition = ifUnchangedSince === undefined ? {} : { ifUnchangedSince };
  return { range: space.range(keys), previousEntries, limit: limit ?? 0, ...condition };
}

export function deletedRange(response: DeleteRangeResponse, space: KeySpace): DeletedRange {
  const { deleted, revision, refused, entries, more } = response;
  return { deleted: Number(deleted), revision, refused, entries: keyedEntries(entries, space), more };
}

const CONSISTENCIES = {
  linearizable: ReadConsistency.LINEARIZABLE,
  leaderLease: ReadConsistency.LEADER_LEASE,
  serializable: ReadConsistency.SERIALIZABLE,
} as const;

export function levelOf(options: ReadOptions | undefined) {
  const { consistency = "linearizable", maxStalenessMs } = options ?? {};
  // The services treat 0 as any age.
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
    throw invalidArgument(`a relation must be ${Object.keys(RELATIONS).join(", ")}, not ${shown(relation)}`);
  }
  // Under another name, a relation would be ignored, and the comparison would test for equality.
  for (const [name, value] of Object.entries(compare)) {
    if (FIELDS.includes(name) || value === relation) continue;
    if (typeof value === "string" && Object.hasOwn(RELATIONS, value))
      throw invalidArgument(
        `a comparison has ${shown(value)} as its field ${name}: name that field relation`,
      );
  }
  return { key: space.toStored(key), relation: RELATIONS[relation], target: targetOf(compare) };
}

const TARGETS = ["version", "createRevision", "modRevision", "value", "exists"];
const FIELDS = ["key", "relation", ...TARGETS];

/** @throws PlacementError `invalidArgument` unless exactly one target is given, because a second one would be ignored */
function targetOf(compare: TxnCompare): MessageInitShape<typeof CompareSchema>["target"] & object {
  const given = TARGETS.filter((target) => Reflect.get(compare, target) !== undefined);
  const [target] = given;
  if (given.length !== 1) {
    const names = given.length === 0 ? "nothing" : given.join(" and ");
    throw invalidArgument(
      `a comparison must have exactly one of ${TARGETS.join(", ")}, not ${names}: write one comparison for each`,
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
      // Untyped callers can reach this case.
      const kind: unknown = Reflect.get(step satisfies never, "kind");
      throw invalidArgument(`a step must be set, delete, deleteRange, get or range, not ${shown(kind)}`);
    }
  }
}

export function txnOutcome({ succeeded, revision, results }: TxnResponse, space: KeySpace): TxnOutcome {
  return { succeeded, revision, results: results.flatMap((result) => stepResult(result, space)) };
}

/** Omits a result of an unknown kind. Only a newer server can send one, and only if it was requested. */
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
