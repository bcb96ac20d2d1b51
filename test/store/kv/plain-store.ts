// A reference model of the key-value store, which keeps a full copy of all entries for every revision. Each command works on its
// own copy, which is discarded if the command fails.

import type { MessageInitShape } from "@bufbuild/protobuf";
import type {
  Compare as EtcdCompare,
  TxnRequest as EtcdTxnRequest,
  TxnResponseSchema as EtcdTxnResponseSchema,
  RangeRequest,
  RequestOp,
  ResponseOpSchema,
} from "../../../src/gen/etcd/rpc_pb.js";
import type {
  Compare,
  KeyRange,
  TxnOperation,
  TxnRequest,
  TxnResultSchema,
} from "../../../src/gen/raftnode/kv_pb.js";
import type { KvCommand, KvResultSchema } from "../../../src/gen/records/store_pb.js";
import { keyText } from "../../../src/store/kv/kv-key.js";

type Result = MessageInitShape<typeof KvResultSchema>;
type EtcdResult = MessageInitShape<typeof EtcdTxnResponseSchema>;
/** A predicate on hex-encoded keys, which sort like their bytes. */
type Test = (key: string) => boolean;

export interface PlainEntry {
  readonly value: Uint8Array;
  readonly createRevision: bigint;
  readonly modRevision: bigint;
  readonly version: bigint;
  readonly leaseId: bigint;
}

class NotDone extends Error {
  constructor(readonly result: Result) {
    super("the command is rejected");
  }
}

const hex = (key: string | Uint8Array) => Buffer.from(key).toString("hex");
const order = <T>(a: T, b: T) => (a < b ? -1 : a > b ? 1 : 0);
const valueHex = ({ value }: PlainEntry) => hex(value);

function requireSense(makesSense: boolean): void {
  if (!makesSense) throw new NotDone({ rejected: "why" });
}

/** A command's changes, held until it is known to succeed. */
class Draft {
  readonly entries: Map<string, PlainEntry>;
  readonly leases: Map<bigint, number>;
  isChanged = false;
  readonly #needsLeases: boolean;

  constructor(
    entries: ReadonlyMap<string, PlainEntry>,
    /** Undefined disables the check that leases exist. */
    leases: ReadonlyMap<bigint, number> | undefined,
    readonly next: bigint,
  ) {
    this.entries = new Map(entries);
    this.leases = new Map(leases);
    this.#needsLeases = leases !== undefined;
  }

  put(key: string, value: Uint8Array, leaseId: bigint): PlainEntry | undefined {
    if (this.#needsLeases && leaseId !== 0n && !this.leases.has(leaseId))
      throw new NotDone({ missingLeaseId: leaseId });
    const before = this.entries.get(key);
    const [createRevision, version] = [before?.createRevision ?? this.next, (before?.version ?? 0n) + 1n];
    this.entries.set(key, { value, createRevision, modRevision: this.next, version, leaseId });
    this.isChanged = true;
    return before;
  }

  delete(key: string): boolean {
    const existed = this.entries.delete(key);
    this.isChanged ||= existed;
    return existed;
  }

  find(test: Test): (readonly [string, PlainEntry])[] {
    return [...this.entries].filter(([key]) => test(key)).sort(([a], [b]) => order(a, b));
  }
}

export class PlainStore {
  /** The entries at each revision. */
  readonly states: ReadonlyMap<string, PlainEntry>[] = [new Map()];
  leases: ReadonlyMap<bigint, number> = new Map();
  compactedRevision = 0n;
  commandFormat = 1;
  /** The number of revisions before the first of `states`. */
  leftOut = 0n;
  skippedLeaseIds = 0n;

  get revision(): bigint {
    return this.leftOut + BigInt(this.states.length - 1);
  }

  /** Applies a command. Error messages are placeholders, and users and write ids are not modelled. */
  apply({ command }: KvCommand, index: bigint, term: bigint): Result {
    const draft = new Draft(this.states.at(-1) ?? new Map(), this.leases, this.revision + 1n);
    try {
      const result = this.#do(draft, command, index, term);
      this.leases = draft.leases;
      if (draft.isChanged) this.states.push(draft.entries);
      return { ...result, revision: this.revision };
    } catch (error) {
      if (error instanceof NotDone) return { ...error.result, revision: this.revision };
      throw error;
    }
  }

  #do(draft: Draft, { case: kind, value }: KvCommand["command"], index: bigint, term: bigint): Result {
    switch (kind) {
      case "set": {
        const key = hex(value.key);
        requireUnchanged(draft, key, value.ifModRevision);
        return { existed: draft.put(key, value.value, value.leaseId) !== undefined, modRevision: draft.next };
      }
      case "delete":
        requireUnchanged(draft, hex(value.key), value.ifModRevision);
        return { existed: draft.delete(hex(value.key)) };
      case "deleteRange": {
        const found = draft.find(testOf(value.range));
        const chosen = value.limit === 0 ? found : found.slice(0, value.limit);
        const { ifUnchangedSince: since } = value;
        if (since !== undefined && chosen.some(([, { modRevision }]) => modRevision > since)) {
          throw new NotDone({ refused: true });
        }
        for (const [key] of chosen) draft.delete(key);
        const entries = value.previousEntries ? chosen.map(ownEntry) : [];
        return { deleted: BigInt(chosen.length), entries, more: chosen.length < found.length };
      }
      case "txn":
        return { txn: ownTxn(draft, value) };
      case "etcdTxn":
        for (const list of [value.success, value.failure]) requireSingleWrites(list);
        // A missing key is reported before a missing lease.
        etcdTxn(new Draft(draft.entries, undefined, draft.next), draft.entries, value);
        return { etcdTxn: etcdTxn(draft, new Map(draft.entries), value) };
      case "grantLease": {
        requireSense(value.ttlMs >= 1_000);
        let { leaseId } = value;
        if (draft.leases.has(leaseId)) return { refused: true, leaseId };
        for (let free = index + this.skippedLeaseIds; leaseId === 0n; free += 1n)
          if (!draft.leases.has(free)) leaseId = free;
        draft.leases.set(leaseId, Number(value.ttlMs));
        return { leaseId };
      }
      case "revokeLease": {
        const { leaseId, expiredInTerm } = value;
        if (expiredInTerm !== 0n && expiredInTerm !== term) return {};
        const existed = draft.leases.delete(leaseId);
        if (existed)
          for (const [key, entry] of draft.find(() => true)) if (entry.leaseId === leaseId) draft.delete(key);
        return { existed };
      }
      case "checkpointLeases":
        return { refused: value.term !== term };
      case "allowFormat":
        this.commandFormat = Math.max(this.commandFormat, value);
        return {};
      case "compact": {
        const refused = value <= this.compactedRevision || value > this.revision;
        if (!refused) this.compactedRevision = value;
        return { refused };
      }
      default:
        throw new Error(`${kind} is not known here`);
    }
  }
}

function requireUnchanged({ entries }: Draft, key: string, expected: bigint | undefined): void {
  const modRevision = entries.get(key)?.modRevision ?? 0n;
  if (expected !== undefined && expected !== modRevision) throw new NotDone({ refused: true, modRevision });
}

/** Returns the predicate for a range, and rejects an invalid one. */
function testOf(selection: KeyRange | undefined): Test {
  const range = selection?.range;
  if (range?.case === "key") return (key) => key === hex(range.value);
  if (range?.case === "prefix") return (key) => key.startsWith(hex(range.value));
  const [start, end] = [hex(range?.value?.start ?? ""), hex(range?.value?.end ?? "")];
  requireSense(end === "" || start < end);
  return (key) => key >= start && (end === "" || key < end);
}

const ownEntry = ([key, entry]: readonly [string, PlainEntry]) => ({
  ...entry,
  key: keyText(Buffer.from(key, "hex")),
});

function ownTxn(draft: Draft, { compare, success, failure }: TxnRequest) {
  for (const { relation, target } of compare) requireSense(target.case !== "exists" || relation < 2);
  for (const list of [success, failure]) {
    const deleted = list.flatMap(({ operation: { case: kind, value } }) => {
      if (kind === "range") testOf(value.range);
      return kind === "deleteRange" ? [testOf(value.range)] : [];
    });
    const written = list.flatMap(({ operation: { case: kind, value } }) =>
      kind === "set" || kind === "delete" ? [hex(value.key)] : [],
    );
    requireSense(new Set(written).size === written.length);
    requireSense(!written.some((key) => deleted.some((test) => test(key))));
  }
  const succeeded = compare.every((one) => holds(one, draft.entries.get(hex(one.key))));
  const results = (succeeded ? success : failure).map((operation) => ({
    result: ownResult(draft, operation),
  }));
  return { succeeded, revision: draft.isChanged ? draft.next : draft.next - 1n, results };
}

function holds({ relation, target }: Compare, entry: PlainEntry | undefined): boolean {
  if (target.case === "exists") return (target.value === (entry !== undefined)) === (relation === 0);
  if (target.case === "value")
    return entry !== undefined && relates(relation, order(valueHex(entry), hex(target.value)));
  return target.case !== undefined && relates(relation, order(entry?.[target.case] ?? 0n, target.value));
}

/** EQUAL, NOT_EQUAL, LESS, GREATER. */
const relates = (relation: number, found: number) =>
  [found === 0, found !== 0, found < 0, found > 0][relation] === true;

function ownResult(
  draft: Draft,
  { operation: { case: kind, value } }: TxnOperation,
): NonNullable<MessageInitShape<typeof TxnResultSchema>["result"]> {
  switch (kind) {
    case "set":
      return {
        case: kind,
        value: { existed: draft.put(hex(value.key), value.value, value.leaseId) !== undefined },
      };
    case "delete":
      return { case: kind, value: { deleted: draft.delete(hex(value.key)) } };
    case "get": {
      const [entry] = draft.find((key) => key === hex(value.key)).map(ownEntry);
      return { case: kind, value: entry === undefined ? {} : { entry } };
    }
    case "range": {
      const found = draft.find(testOf(value.range)).map(ownEntry);
      const entries = value.limit === 0 ? found : found.slice(0, value.limit);
      const shown = value.keysOnly
        ? entries.map((entry) => ({ ...entry, value: new Uint8Array() }))
        : entries;
      return { case: kind, value: { entries: shown, more: entries.length < found.length } };
    }
    case "deleteRange": {
      const found = draft.find(testOf(value.range));
      for (const [key] of found) draft.delete(key);
      const entries = value.previousEntries ? found.map(ownEntry) : [];
      return { case: kind, value: { deleted: BigInt(found.length), entries } };
    }
    case undefined:
      throw new Error("there is no operation");
  }
}

function etcdTest({ key, rangeEnd }: { readonly key: Uint8Array; readonly rangeEnd: Uint8Array }): Test {
  const [start, end] = [hex(key), hex(rangeEnd)];
  if (end === "") return (each) => each === start;
  return (each) => each >= start && (end === "00" || each < end);
}

const etcdEntry = ([key, { leaseId, ...entry }]: readonly [string, PlainEntry]) => ({
  ...entry,
  key: Buffer.from(key, "hex"),
  lease: BigInt.asIntN(64, leaseId),
});

/** Rejects a list that writes a key twice. Nested transactions are not checked. */
function requireSingleWrites(list: readonly RequestOp[]): void {
  const puts = list.flatMap(({ request }) => (request.case === "requestPut" ? [hex(request.value.key)] : []));
  const deleted = list.flatMap(({ request }) =>
    request.case === "requestDeleteRange" ? [etcdTest(request.value)] : [],
  );
  requireSense(new Set(puts).size === puts.length && !puts.some((key) => deleted.some((test) => test(key))));
}

/** @param before the state that all comparisons see, including those of nested transactions */
function etcdTxn(draft: Draft, before: ReadonlyMap<string, PlainEntry>, txn: EtcdTxnRequest): EtcdResult {
  const succeeded = txn.compare.every((compare) => {
    const found = [...before].filter(([key]) => etcdTest(compare)(key)).map(([, entry]) => entry);
    return (found.length === 0 ? [undefined] : found).every((entry) => etcdHolds(compare, entry));
  });
  const responses = (succeeded ? txn.success : txn.failure).map((operation) => ({
    response: etcdResult(draft, before, operation),
  }));
  return { succeeded, responses };
}

function etcdHolds({ result, target, targetUnion }: EtcdCompare, entry: PlainEntry | undefined): boolean {
  // EQUAL, GREATER, LESS, NOT_EQUAL.
  const relation = [0, 3, 2, 1][result] ?? 0;
  if (targetUnion.case === "value") {
    return entry !== undefined && relates(relation, order(valueHex(entry), hex(targetUnion.value)));
  }
  const found = [
    entry?.version,
    entry?.createRevision,
    entry?.modRevision,
    undefined,
    BigInt.asIntN(64, entry?.leaseId ?? 0n),
  ];
  return relates(relation, order(found[target] ?? 0n, targetUnion.value ?? 0n));
}

function etcdResult(
  draft: Draft,
  before: ReadonlyMap<string, PlainEntry>,
  { request: { case: kind, value } }: RequestOp,
): NonNullable<MessageInitShape<typeof ResponseOpSchema>["response"]> {
  switch (kind) {
    case "requestPut": {
      const key = hex(value.key);
      const there = draft.entries.get(key);
      requireSense(there !== undefined || !(value.ignoreValue || value.ignoreLease));
      const leaseId = value.ignoreLease ? there?.leaseId : BigInt.asUintN(64, value.lease);
      draft.put(key, (value.ignoreValue ? there?.value : undefined) ?? value.value, leaseId ?? 0n);
      return {
        case: "responsePut",
        value: value.prevKv && there !== undefined ? { prevKv: etcdEntry([key, there]) } : {},
      };
    }
    case "requestDeleteRange": {
      const found = draft.find(etcdTest(value));
      for (const [key] of found) draft.delete(key);
      const prevKvs = value.prevKv ? found.map(etcdEntry) : [];
      return { case: "responseDeleteRange", value: { deleted: BigInt(found.length), prevKvs } };
    }
    case "requestRange":
      return { case: "responseRange", value: etcdRange(draft.find(etcdTest(value)), value) };
    case "requestTxn":
      return { case: "responseTxn", value: etcdTxn(draft, before, value) };
    case undefined:
      throw new Error("there is no operation");
  }
}

export function etcdRange(found: readonly (readonly [string, PlainEntry])[], request: RangeRequest) {
  const { limit, sortOrder, sortTarget, keysOnly, countOnly } = request;
  const isWithin = (revision: bigint, min: bigint, max: bigint) =>
    revision >= min && (max === 0n || revision <= max);
  const direction = sortOrder === 2 ? -1 : 1;
  const rankOf = ([key, entry]: readonly [string, PlainEntry]) =>
    [key, entry.version, entry.createRevision, entry.modRevision, valueHex(entry)][sortTarget] ?? key;
  const within = found
    .filter(([, { modRevision }]) => isWithin(modRevision, request.minModRevision, request.maxModRevision))
    .filter(([, { createRevision }]) =>
      isWithin(createRevision, request.minCreateRevision, request.maxCreateRevision),
    )
    .sort((a, b) => direction * order(rankOf(a), rankOf(b)));
  const shown = countOnly ? [] : limit === 0n ? within : within.slice(0, Number(limit));
  return {
    kvs: shown.map(etcdEntry).map((entry) => (keysOnly ? { ...entry, value: new Uint8Array() } : entry)),
    more: !countOnly && shown.length < within.length,
    count: BigInt(found.length),
  };
}
