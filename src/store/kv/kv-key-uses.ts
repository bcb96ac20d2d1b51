// The keys that each request of the store's APIs reads and writes, for tokens that are limited to some keys. Such tokens cannot
// make requests that are not listed here.

import {
  type DescMessage,
  type DescMethod,
  isMessage,
  type Message,
  type MessageShape,
} from "@bufbuild/protobuf";
import * as election from "../../gen/etcd/election_pb.js";
import * as lock from "../../gen/etcd/lock_pb.js";
import * as etcd from "../../gen/etcd/rpc_pb.js";
import * as own from "../../gen/raftnode/kv_pb.js";
import type { KeyUse } from "../../server/services/access/key-limits.js";
import { etcdSpan } from "./commands/kv-etcd-range.js";
import { keyText } from "./kv-key.js";
import { type KeySpan, keySpan, prefixSpan, singleSpan } from "./kv-key-range.js";
import type { KvLeases } from "./metadata/kv-leases.js";
import type { ReadonlyLeaseKeys } from "./metadata/lease-keys.js";

type Leases = Pick<KvLeases, "get">;
type Uses = (request: Message, leases: Leases) => readonly SpanUse[] | undefined;

export interface SpanUse extends KeyUse {
  /** Undefined if no key is involved, or only those of a lease. */
  readonly span: KeySpan | undefined;
  readonly leasedKeys?: ReadonlyLeaseKeys;
}

function rule<D extends DescMessage>(
  schema: D,
  uses: (request: MessageShape<D>, leases: Leases) => readonly SpanUse[],
): readonly [string, Uses] {
  return [
    schema.typeName,
    (request, leases) => (isMessage(request, schema) ? uses(request, leases) : undefined),
  ];
}

const EVERY_KEY = prefixSpan("");

const RULES: ReadonlyMap<string, Uses> = new Map([
  rule(own.GetRequestSchema, ({ key }) => [reads(singleSpan(key))]),
  rule(own.ExistsRequestSchema, ({ key, revisionOnly }) => (revisionOnly ? [] : [reads(singleSpan(key))])),
  rule(own.RangeRequestSchema, ({ range }) => [reads(keySpan(range))]),
  rule(own.WatchRequestSchema, ({ range }) => [reads(keySpan(range))]),
  rule(own.SetRequestSchema, ({ key, leaseId, condition }, leases) => [
    writes(singleSpan(key)),
    ...alsoReads(singleSpan(key), condition.case !== undefined),
    ...leased(leases, leaseId),
  ]),
  rule(own.DeleteRequestSchema, ({ key, ifModRevision }) => [
    writes(singleSpan(key)),
    ...alsoReads(singleSpan(key), ifModRevision !== undefined),
  ]),
  rule(own.DeleteRangeRequestSchema, ({ range, previousEntries, ifUnchangedSince }) =>
    deleteOwnRange({ range, previousEntries: previousEntries || ifUnchangedSince !== undefined }),
  ),
  rule(own.TxnRequestSchema, ({ compare, success, failure }, leases) => [
    ...compare.map(({ key }) => reads(singleSpan(key))),
    ...[...success, ...failure].flatMap((part) => ownOperation(part, leases)),
  ]),
  rule(own.GrantLeaseRequestSchema, () => [WRITES_NOTHING]),
  rule(own.KeepLeaseRequestSchema, ({ leaseId }, leases) => leased(leases, leaseId)),
  rule(own.RevokeLeaseRequestSchema, ({ leaseId }, leases) => leased(leases, leaseId)),
  rule(own.LeasesRequestSchema, () => [reads(EVERY_KEY)]),

  rule(etcd.RangeRequestSchema, ({ key, rangeEnd }) => [reads(etcdSpan(key, rangeEnd))]),
  rule(etcd.PutRequestSchema, put),
  rule(etcd.DeleteRangeRequestSchema, deleteEtcdRange),
  rule(etcd.TxnRequestSchema, etcdTxn),
  rule(etcd.WatchRequestSchema, ({ requestUnion }) => {
    if (requestUnion.case !== "createRequest") return [];
    const { key, rangeEnd } = requestUnion.value;
    return [reads(etcdSpan(key, rangeEnd))];
  }),
  rule(etcd.LeaseGrantRequestSchema, () => [WRITES_NOTHING]),
  rule(etcd.LeaseKeepAliveRequestSchema, ({ ID }, leases) => leased(leases, ID)),
  rule(etcd.LeaseRevokeRequestSchema, ({ ID }, leases) => leased(leases, ID)),
  rule(etcd.LeaseTimeToLiveRequestSchema, ({ ID, keys }, leases) =>
    keys ? usesLeasedKeys(leases, ID, false) : [],
  ),
  rule(etcd.LeaseLeasesRequestSchema, () => []),
  rule(lock.LockRequestSchema, ({ name, lease }, leases) => queue(name, lease, leases)),
  rule(lock.UnlockRequestSchema, ({ key }) => [writes(singleSpan(keyText(key)))]),
  rule(election.CampaignRequestSchema, ({ name, lease }, leases) => queue(name, lease, leases)),
  rule(election.ProclaimRequestSchema, ({ leader }, leases) => queueEntry(leader, leases)),
  rule(election.ResignRequestSchema, ({ leader }, leases) => queueEntry(leader, leases)),
  rule(election.LeaderRequestSchema, ({ name }) => [reads(queueSpan(name))]),

  // These reveal the status and addresses of nodes, but nothing from the store.
  rule(etcd.MemberListRequestSchema, () => []),
  rule(etcd.StatusRequestSchema, () => []),
  rule(etcd.AlarmRequestSchema, () => []),
  rule(etcd.AuthStatusRequestSchema, () => []),
]);

/** @param leases the leases of this node. A forwarded call is authorized again on the leader. */
export function kvKeyUses(
  leases: Leases,
): (method: DescMethod, request: Message) => readonly SpanUse[] | undefined {
  return (_, request) => RULES.get(request.$typeName)?.(request, leases);
}

function uses(span: KeySpan, isWrite: boolean): SpanUse {
  return {
    span,
    isWrite,
    isWithin: (prefix) => {
      const whole = prefixSpan(prefix);
      if (Buffer.compare(span.start, whole.start) < 0) return false;
      if (whole.end === undefined) return true;
      return span.end !== undefined && Buffer.compare(span.end, whole.end) <= 0;
    },
  };
}

const reads = (span: KeySpan) => uses(span, false);
const writes = (span: KeySpan) => uses(span, true);
/** A write that reveals the previous state also needs read permission. */
const alsoReads = (span: KeySpan, revealsState: boolean) => (revealsState ? [reads(span)] : []);
/** A write to the store that changes no key. */
const WRITES_NOTHING: SpanUse = { span: undefined, isWrite: true, isWithin: () => true };

function usesLeasedKeys(leases: Leases, id: bigint, isWrite: boolean): readonly SpanUse[] {
  const leasedKeys = leases.get(BigInt.asUintN(64, id))?.keys;
  if (leasedKeys === undefined) return [];
  const isWithinAny = (prefixes: readonly string[]): boolean =>
    leasedKeys.areWithin(prefixes.map(prefixSpan));
  return [{ span: undefined, leasedKeys, isWrite, isWithin: (prefix) => isWithinAny([prefix]), isWithinAny }];
}

/** A call that revokes a lease, keeps it alive, or attaches a key to it affects all keys that are attached. */
function leased(leases: Leases, id: bigint): readonly SpanUse[] {
  if (id === 0n) return [];
  return [WRITES_NOTHING, ...usesLeasedKeys(leases, id, true)];
}

function ownOperation({ operation }: own.TxnOperation, leases: Leases): readonly SpanUse[] {
  switch (operation.case) {
    case "set":
      return [writes(singleSpan(operation.value.key)), ...leased(leases, operation.value.leaseId)];
    case "delete":
      return [writes(singleSpan(operation.value.key))];
    case "deleteRange":
      return deleteOwnRange(operation.value);
    case "get":
      return [reads(singleSpan(operation.value.key))];
    case "range":
      return [reads(keySpan(operation.value.range))];
    case undefined:
      return [];
  }
}

function put({ key, lease, prevKv }: etcd.PutRequest, leases: Leases): readonly SpanUse[] {
  const span = singleSpan(keyText(key));
  return [writes(span), ...alsoReads(span, prevKv), ...leased(leases, lease)];
}

function deleteEtcdRange({ key, rangeEnd, prevKv }: etcd.DeleteRangeRequest): readonly SpanUse[] {
  const span = etcdSpan(key, rangeEnd);
  return [writes(span), ...alsoReads(span, prevKv)];
}

function deleteOwnRange({
  range,
  previousEntries,
}: Pick<own.DeleteRangeRequest, "range" | "previousEntries">): readonly SpanUse[] {
  const span = keySpan(range);
  return [writes(span), ...alsoReads(span, previousEntries)];
}

function etcdTxn({ compare, success, failure }: etcd.TxnRequest, leases: Leases): readonly SpanUse[] {
  return [
    ...compare.map(({ key, rangeEnd }) => reads(etcdSpan(key, rangeEnd))),
    ...[...success, ...failure].flatMap((part) => etcdOperation(part, leases)),
  ];
}

function etcdOperation({ request }: etcd.RequestOp, leases: Leases): readonly SpanUse[] {
  switch (request.case) {
    case "requestRange":
      return [reads(etcdSpan(request.value.key, request.value.rangeEnd))];
    case "requestPut":
      return put(request.value, leases);
    case "requestDeleteRange":
      return deleteEtcdRange(request.value);
    case "requestTxn":
      return etcdTxn(request.value, leases);
    case undefined:
      return [];
  }
}

/** Each client that waits for a lock or campaigns has a key under the name. */
function queueSpan(name: Uint8Array): KeySpan {
  return prefixSpan(`${keyText(name)}/`);
}

/** Like `queueEntry`, this also needs read permission, because the call reaches the leader as transactions with comparisons. */
function queue(name: Uint8Array, lease: bigint, leases: Leases): readonly SpanUse[] {
  const span = queueSpan(name);
  return [reads(span), writes(span), ...leased(leases, lease)];
}

function queueEntry(leader: election.LeaderKey | undefined, leases: Leases): readonly SpanUse[] {
  if (leader === undefined) return [];
  const { key, lease } = leader;
  const span = singleSpan(keyText(key));
  return [reads(span), writes(span), ...leased(leases, lease)];
}
