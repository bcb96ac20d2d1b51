// etcd's Lease service, on the leases of KvService.

import { create } from "@bufbuild/protobuf";
import { Code, ConnectError, type HandlerContext, type ServiceImpl } from "@connectrpc/connect";
import {
  Lease,
  type LeaseKeepAliveRequest,
  LeaseKeepAliveResponseSchema,
  LeaseLeasesResponseSchema,
  LeaseTimeToLiveResponseSchema,
} from "../../gen/etcd/rpc_pb.js";
import {
  GrantLeaseRequestSchema,
  KeepLeaseRequestSchema,
  RevokeLeaseRequestSchema,
} from "../../gen/service_pb.js";
import { errorDetail } from "../../services/connect-errors.js";
import { callUnary } from "../../services/unary.js";
import { untilAborted } from "../../util/until-aborted.js";
import { keyBytes } from "../kv/kv-key.js";
import { MAX_LEASE_TTL_MS, MIN_LEASE_TTL_MS } from "../kv/kv-limits.js";
import { leaseCalls } from "../kv/leases/kv-lease-calls.js";
import { streamWithEtcdErrors, withEtcdErrors } from "./etcd-errors.js";
import { type EtcdParts, etcdHeader } from "./etcd-parts.js";

const MS_PER_SECOND = 1_000n;

export function etcdLease(parts: EtcdParts): ServiceImpl<typeof Lease> {
  const { calls, writer, machine } = parts;
  const native = leaseCalls(parts);

  async function* keepAlive(requests: AsyncIterable<LeaseKeepAliveRequest>, context: HandlerContext) {
    for await (const { ID } of requests) {
      const header = etcdHeader(parts, machine.revision);
      const TTL = await remaining(ID, context);
      yield create(LeaseKeepAliveResponseSchema, { header, ID, TTL });
    }
  }

  /** Seconds; 0: there is no such lease. */
  const remaining = async (id: bigint, context: HandlerContext): Promise<bigint> => {
    try {
      const leaseId = BigInt.asUintN(64, id);
      const { ttlMs = 0 } = await native.keepLease(create(KeepLeaseRequestSchema, { leaseId }), context);
      return BigInt(ttlMs) / MS_PER_SECOND;
    } catch (error) {
      if (errorDetail(error)?.reason === "leaseNotFound") return 0n;
      throw error;
    }
  };

  return {
    leaseGrant: ({ ID, TTL }, context) =>
      withEtcdErrors(async () => {
        const wantedMs = TTL * MS_PER_SECOND;
        if (wantedMs > BigInt(MAX_LEASE_TTL_MS)) {
          throw new ConnectError("etcdserver: too large lease TTL", Code.OutOfRange);
        }
        const ttlMs = Math.max(Number(wantedMs), MIN_LEASE_TTL_MS);
        const request = create(GrantLeaseRequestSchema, { leaseId: BigInt.asUintN(64, ID), ttlMs });
        const { leaseId = 0n, refused, revision = 0n } = await native.grantLease(request, context);
        if (refused === true)
          throw new ConnectError("etcdserver: lease already exists", Code.FailedPrecondition);
        return {
          header: etcdHeader(parts, revision),
          ID: BigInt.asIntN(64, leaseId),
          TTL: BigInt(ttlMs) / MS_PER_SECOND,
        };
      }),
    leaseRevoke: ({ ID }, context) =>
      withEtcdErrors(async () => {
        const request = create(RevokeLeaseRequestSchema, { leaseId: BigInt.asUintN(64, ID) });
        const { revoked, revision = 0n } = await native.revokeLease(request, context);
        if (revoked !== true) throw new ConnectError("etcdserver: requested lease not found", Code.NotFound);
        return { header: etcdHeader(parts, revision) };
      }),
    leaseKeepAlive: (requests, context) =>
      streamWithEtcdErrors(
        calls.stream(context, (signal) => keepAlive(untilAborted(requests, signal), context)),
      ),
    leaseTimeToLive: (request, context) =>
      withEtcdErrors(() =>
        calls.write(context, {
          here: async (call) => {
            const found = await writer.lessor.find(BigInt.asUintN(64, request.ID), call);
            const header = etcdHeader(parts, machine.revision);
            if (found === undefined) {
              return create(LeaseTimeToLiveResponseSchema, { header, ID: request.ID, TTL: -1n });
            }
            const keys = request.keys ? [...found.lease.keys].sort().map((key) => keyBytes(key)) : [];
            return create(LeaseTimeToLiveResponseSchema, {
              header,
              ID: request.ID,
              TTL: BigInt(Math.ceil(found.remainingMs / 1_000)),
              grantedTTL: BigInt(found.lease.ttlMs) / MS_PER_SECOND,
              keys,
            });
          },
          there: (transport, call) => callUnary(transport, Lease.method.leaseTimeToLive, request, call),
        }),
      ),
    leaseLeases: (request, context) =>
      withEtcdErrors(() =>
        calls.write(context, {
          here: async (call) => {
            const leases = (await writer.lessor.list(call)).map(({ lease }) => ({
              ID: BigInt.asIntN(64, lease.id),
            }));
            const header = etcdHeader(parts, machine.revision);
            return create(LeaseLeasesResponseSchema, { header, leases });
          },
          there: (transport, call) => callUnary(transport, Lease.method.leaseLeases, request, call),
        }),
      ),
  };
}
