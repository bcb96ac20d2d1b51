// etcd's Lock and Election services. The node waits on the client's behalf.

import { create } from "@bufbuild/protobuf";
import { Code, ConnectError, type HandlerContext, type ServiceImpl } from "@connectrpc/connect";
import type { Election, LeaderKey } from "../../gen/etcd/election_pb.js";
import type { Lock } from "../../gen/etcd/lock_pb.js";
import {
  DeleteRangeRequestSchema,
  PutRequestSchema,
  TxnRequestSchema,
  type TxnResponse,
} from "../../gen/etcd/rpc_pb.js";
import {
  GrantLeaseRequestSchema,
  KeepLeaseRequestSchema,
  RevokeLeaseRequestSchema,
} from "../../gen/raftnode/kv_pb.js";
import { responseMemoryOf } from "../../rpc/memory/reservation.js";
import { leaseHandlers } from "../kv/service/kv-lease-handlers.js";
import { streamWithEtcdErrors, withEtcdErrors } from "./etcd-errors.js";
import { type EtcdParts, etcdHeader } from "./etcd-parts.js";
import { cleanUp, EtcdQueue, type QueueEntry } from "./etcd-queue.js";
import type { EtcdStore } from "./etcd-store.js";

/** The TTL of the lease for a client that has none. It bounds how long others wait if that client disappears. */
const OWN_LEASE_MS = 60_000;

export function etcdLock(parts: EtcdParts, store: EtcdStore): ServiceImpl<typeof Lock> {
  const queue = new EtcdQueue(parts, store);
  const withLease = leaseProvider(parts);
  return {
    lock: ({ name, lease: given }, context) =>
      withEtcdErrors(() =>
        withLease(given, context, async (lease) => {
          const entry = await queue.enter(name, lease, undefined, context);
          await queue.untilFirst(name, entry, context);
          return { header: etcdHeader(parts, parts.machine.revision), key: entry.key };
        }),
      ),
    unlock: ({ key }, context) =>
      withEtcdErrors(async () => {
        const value = create(DeleteRangeRequestSchema, { key });
        const success = [{ request: { case: "requestDeleteRange", value } } as const];
        return headerOf(await store.txn(create(TxnRequestSchema, { success }), context));
      }),
  };
}

export function etcdElection(parts: EtcdParts, store: EtcdStore): ServiceImpl<typeof Election> {
  const queue = new EtcdQueue(parts, store);
  const withLease = leaseProvider(parts);

  const proclaim = async (leader: LeaderKey | undefined, value: Uint8Array, context: HandlerContext) => {
    const { key, revision, lease } = queueEntryOf(leader);
    const put = create(PutRequestSchema, { key, value, lease });
    const response = await queue.ifCreatedAt(revision, key, { case: "requestPut", value: put }, context);
    if (!response.succeeded) throw new ConnectError("election: not leader", Code.FailedPrecondition);
    return headerOf(response);
  };

  return {
    campaign: ({ name, lease: given, value }, context) =>
      withEtcdErrors(() =>
        withLease(given, context, async (lease) => {
          const entry = await queue.enter(name, lease, value, context);
          const leader = { name, key: entry.key, rev: entry.revision, lease };
          await queue.untilFirst(name, entry, context);
          return { header: etcdHeader(parts, parts.machine.revision), leader };
        }),
      ),
    proclaim: ({ leader, value }, context) => withEtcdErrors(() => proclaim(leader, value, context)),
    leader: ({ name }, context) =>
      withEtcdErrors(async () => {
        const { kv, header } = await queue.holder(name, context, responseMemoryOf(context, "read"));
        if (kv === undefined) throw new ConnectError("election: no leader", Code.NotFound);
        return { kv, ...(header && { header }) };
      }),
    observe: ({ name }, context) => streamWithEtcdErrors(queue.holders(name, context)),
    resign: ({ leader }, context) =>
      withEtcdErrors(async () => {
        const { key, revision } = queueEntryOf(leader);
        const value = create(DeleteRangeRequestSchema, { key });
        return headerOf(
          await queue.ifCreatedAt(revision, key, { case: "requestDeleteRange", value }, context),
        );
      }),
  };
}

/** Provides a lease for callers without one. The lease is renewed while the client waits, and has its full TTL left on success. */
function leaseProvider(parts: EtcdParts) {
  const leases = leaseHandlers(parts);
  return async <T>(
    given: bigint,
    context: HandlerContext,
    run: (lease: bigint) => Promise<T>,
  ): Promise<T> => {
    if (given !== 0n) return run(given);
    const request = create(GrantLeaseRequestSchema, { ttlMs: OWN_LEASE_MS });
    const { leaseId = 0n } = await leases.grantLease(request, context);
    const keep = () => leases.keepLease(create(KeepLeaseRequestSchema, { leaseId }), context);
    // A failed renewal is retried at the next interval. A lost lease is detected when its key is missing.
    const stop = parts.clock.every(OWN_LEASE_MS / 3, () => void Promise.resolve(keep()).catch(() => {}));
    try {
      const result = await run(BigInt.asIntN(64, leaseId));
      await keep();
      return result;
    } catch (error) {
      // Revoke the lease: the client does not know it, and a key whose write was still in flight would block others.
      const revocation = create(RevokeLeaseRequestSchema, { leaseId });
      await cleanUp(context, async (own) => leases.revokeLease(revocation, own));
      throw error;
    } finally {
      stop();
    }
  };
}

/** Returns the transaction's header. It has the revision of the write, which this node may not have applied yet. */
function headerOf({ header }: TxnResponse): Pick<TxnResponse, "header"> {
  return header === undefined ? {} : { header };
}

function queueEntryOf(leader: LeaderKey | undefined): QueueEntry & { readonly lease: bigint } {
  if (leader === undefined) {
    throw new ConnectError('"leader" field must be provided', Code.InvalidArgument);
  }
  return { key: leader.key, revision: leader.rev, lease: leader.lease };
}
