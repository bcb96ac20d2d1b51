// etcd's Lease service, translated to the leases of KvService.

import { create } from "@bufbuild/protobuf";
import { Code, ConnectError, type HandlerContext, type ServiceImpl } from "@connectrpc/connect";
import {
  Lease,
  type LeaseKeepAliveResponse,
  LeaseKeepAliveResponseSchema,
  type LeaseLeasesResponse,
  LeaseLeasesResponseSchema,
  LeaseStatusSchema,
  LeaseTimeToLiveResponseSchema,
} from "../../gen/etcd/rpc_pb.js";
import {
  GrantLeaseRequestSchema,
  KeepLeaseRequestSchema,
  RevokeLeaseRequestSchema,
} from "../../gen/raftnode/kv_pb.js";
import { errorDetail } from "../../protocol/connect-errors.js";
import { durationMs, longMs, shortMs } from "../../protocol/long-duration.js";
import { sortInSlices } from "../../util/sliced-sort.js";
import { mapInSlices, runInTurns, type Work } from "../../util/work.js";
import { forwardInSlices, preEncoded } from "../kv/commands/sliced-protobuf.js";
import { keyBytes } from "../kv/kv-key.js";
import { MAX_LEASE_TTL_MS, MIN_LEASE_TTL_MS } from "../kv/kv-limits.js";
import { leaseHandlers } from "../kv/service/kv-lease-handlers.js";
import { streamWithEtcdErrors, withEtcdErrors } from "./etcd-errors.js";
import { type EtcdParts, etcdHeader } from "./etcd-parts.js";

/** A client renews all of its leases on one stream. Renewals that are in flight together share a confirmation of leadership. */
const MAX_RENEWALS_PER_STREAM = 128;

export function etcdLease(parts: EtcdParts): ServiceImpl<typeof Lease> {
  const { calls, writer, machine, reauthorize, clock } = parts;
  const native = leaseHandlers(parts);

  /** A TTL of 0 means that there is no such lease. */
  const keepAlive = async (ID: bigint, context: HandlerContext): Promise<LeaseKeepAliveResponse> => {
    // The header is taken first: the lease was alive at that revision.
    const response = create(LeaseKeepAliveResponseSchema, {
      header: etcdHeader(parts, machine.revision),
      ID,
    });
    try {
      const request = create(KeepLeaseRequestSchema, { leaseId: BigInt.asUintN(64, ID) });
      const { ttlMs, longTtlMs } = await native.keepLease(request, context);
      response.TTL = wholeSeconds(durationMs(ttlMs, longTtlMs));
    } catch (error) {
      if (errorDetail(error)?.reason !== "leaseNotFound") throw error;
    }
    return response;
  };

  return {
    leaseGrant: ({ ID, TTL }, context) =>
      withEtcdErrors(async () => {
        const ttlMs = Math.max(Number(TTL) * 1_000, MIN_LEASE_TTL_MS);
        if (ttlMs > MAX_LEASE_TTL_MS)
          throw new ConnectError("etcdserver: too large lease TTL", Code.OutOfRange);
        const request = create(GrantLeaseRequestSchema, {
          leaseId: BigInt.asUintN(64, ID),
          ttlMs: shortMs(ttlMs),
          longTtlMs: longMs(ttlMs),
        });
        const { leaseId, refused, revision } = await native.grantLease(request, context);
        if (refused) throw new ConnectError("etcdserver: lease already exists", Code.FailedPrecondition);
        return {
          header: etcdHeader(parts, revision),
          ID: BigInt.asIntN(64, leaseId),
          TTL: wholeSeconds(ttlMs),
        };
      }),
    leaseRevoke: ({ ID }, context) =>
      withEtcdErrors(async () => {
        const request = create(RevokeLeaseRequestSchema, { leaseId: BigInt.asUintN(64, ID) });
        const { revoked, revision } = await native.revokeLease(request, context);
        if (!revoked) throw new ConnectError("etcdserver: requested lease not found", Code.NotFound);
        return { header: etcdHeader(parts, revision) };
      }),
    leaseKeepAlive: (requests, context) =>
      streamWithEtcdErrors(
        calls.respondToEach(context, requests, MAX_RENEWALS_PER_STREAM, ({ ID }) => keepAlive(ID, context)),
      ),
    leaseTimeToLive: (request, context) =>
      withEtcdErrors(() =>
        calls.write(context, {
          repeatable: true,
          here: async (call) => {
            const found = await writer.lessor.find(BigInt.asUintN(64, request.ID), call);
            const header = etcdHeader(parts, machine.revision);
            if (found === undefined) {
              return create(LeaseTimeToLiveResponseSchema, { header, ID: request.ID, TTL: -1n });
            }
            // Keys may have been attached while the request waited.
            if (request.keys) reauthorize(context, request);
            const response = create(LeaseTimeToLiveResponseSchema, {
              header,
              ID: request.ID,
              TTL: wholeSeconds(found.remainingMs),
              grantedTTL: wholeSeconds(found.lease.ttlMs),
            });
            if (request.keys)
              response.keys = await runInTurns(mapInSlices(found.lease.keys, keyBytes), clock);
            return runInTurns(
              preEncoded(LeaseTimeToLiveResponseSchema, response, response.keys.length),
              clock,
            );
          },
          there: (transport, call) =>
            forwardInSlices(transport, Lease.method.leaseTimeToLive, request, call, clock),
        }),
      ),
    // The ids are replicated state, so any node can list them. The oldest lease comes first.
    leaseLeases: (_, context) =>
      withEtcdErrors(() => calls.read(context, {}, () => runInTurns(listLeases(parts), clock))),
  };
}

function* listLeases(parts: EtcdParts): Work<LeaseLeasesResponse> {
  const { leases, revision } = parts.machine;
  const response = create(LeaseLeasesResponseSchema, { header: etcdHeader(parts, revision) });
  const sorted = yield* sortInSlices([...leases], (a, b) => Number(a.grantedIndex - b.grantedIndex));
  response.leases = yield* mapInSlices(sorted, ({ id }) =>
    create(LeaseStatusSchema, { ID: BigInt.asIntN(64, id) }),
  );
  return yield* preEncoded(LeaseLeasesResponseSchema, response, sorted.length);
}

function wholeSeconds(ms: number): bigint {
  return BigInt(Math.floor(ms / 1_000));
}
