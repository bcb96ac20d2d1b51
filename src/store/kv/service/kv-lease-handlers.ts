// The lease methods of KvService. All of them run on the leader.

import { randomBytes } from "node:crypto";
import { create } from "@bufbuild/protobuf";
import type { HandlerContext } from "@connectrpc/connect";
import {
  type GrantLeaseRequest,
  type GrantLeaseResponse,
  GrantLeaseResponseSchema,
  type KeepLeaseRequest,
  type KeepLeaseResponse,
  KeepLeaseResponseSchema,
  KvService,
  type LeaseInfo,
  LeaseInfoSchema,
  type LeasesRequest,
  type LeasesResponse,
  LeasesResponseSchema,
  type RevokeLeaseRequest,
  type RevokeLeaseResponse,
  RevokeLeaseResponseSchema,
} from "../../../gen/raftnode/kv_pb.js";
import type { KvRecord } from "../../../gen/records/store_pb.js";
import { durationMs, longMs, shortMs } from "../../../protocol/long-duration.js";
import { refuseIf } from "../../../raft/runtime/errors.js";
import { callUnary } from "../../../rpc/dialing/unary.js";
import type { LeaderCalls } from "../../../server/services/leader/leader-calls.js";
import type { Clock } from "../../../util/clock.js";
import { mapInSlices, runInTurns } from "../../../util/work.js";
import { encodeGrantLease, encodeRevokeLease } from "../commands/kv-command.js";
import { forwardInSlices, preEncoded } from "../commands/sliced-protobuf.js";
import { formatForTtl } from "../kv-formats.js";
import { ttlProblem } from "../kv-limits.js";
import type { KvWriter } from "../kv-writer.js";
import type { LeaseView } from "../leases/kv-lessor.js";

export interface LeaseHandlersOptions {
  readonly calls: LeaderCalls;
  readonly writer: KvWriter;
  readonly clock: Clock;
  readonly machine: { get(key: string): Pick<KvRecord, "createRevision"> | undefined };
}

export interface LeaseHandlers {
  grantLease(request: GrantLeaseRequest, context: HandlerContext): Promise<GrantLeaseResponse>;
  keepLease(request: KeepLeaseRequest, context: HandlerContext): Promise<KeepLeaseResponse>;
  revokeLease(request: RevokeLeaseRequest, context: HandlerContext): Promise<RevokeLeaseResponse>;
  leases(request: LeasesRequest, context: HandlerContext): Promise<LeasesResponse>;
}

const MAX_SHOWN_KEYS = 100;

export function leaseHandlers({ calls, writer, machine, clock }: LeaseHandlersOptions): LeaseHandlers {
  const { method } = KvService;
  return {
    grantLease: async (request, context) => {
      const ttlMs = durationMs(request.ttlMs, request.longTtlMs);
      calls.local("write", context, () => refuseIf(ttlProblem(ttlMs)));
      return calls.write(context, {
        withoutSignal: true,
        repeatable: request.writeId !== undefined,
        here: async (call) => {
          const command = encodeGrantLease(request.leaseId || randomLeaseId(), ttlMs, request.writeId);
          const { leaseId, refused, revision } = await writer.propose(command, call, formatForTtl(ttlMs));
          return create(GrantLeaseResponseSchema, { leaseId, refused, revision });
        },
        there: (transport, call) => callUnary(transport, method.grantLease, request, call),
      });
    },
    keepLease: async (request, context) =>
      calls.write(context, {
        withoutSignal: true,
        repeatable: true,
        here: async (call) => {
          const ttlMs = await writer.keepLease(request.leaseId, call);
          return create(KeepLeaseResponseSchema, { ttlMs: shortMs(ttlMs), longTtlMs: longMs(ttlMs) });
        },
        there: (transport, call) => callUnary(transport, method.keepLease, request, call),
      }),
    revokeLease: async (request, context) =>
      calls.write(context, {
        withoutSignal: true,
        repeatable: request.writeId !== undefined,
        here: async (call) => {
          const command = encodeRevokeLease(request.leaseId, request.writeId);
          const { existed, revision } = await writer.propose(command, { ...call, essential: true });
          return create(RevokeLeaseResponseSchema, { revoked: existed, revision });
        },
        there: (transport, call) => callUnary(transport, method.revokeLease, request, call),
      }),
    leases: async (request, context) =>
      calls.write(context, {
        withoutSignal: true,
        repeatable: true,
        here: async (call) => {
          const limit = request.limit || Number.POSITIVE_INFINITY;
          const found = await writer.lessor.list(call, { afterId: request.afterLeaseId, limit: limit + 1 });
          const keyCount = Math.min(request.keysPerLease, MAX_SHOWN_KEYS);
          const infos = mapInSlices(found.slice(0, limit), (view) => leaseInfo(view, keyCount, machine));
          const response = create(LeasesResponseSchema, { more: found.length > limit });
          response.leases = await runInTurns(infos, clock);
          return runInTurns(preEncoded(LeasesResponseSchema, response, response.leases.length), clock);
        },
        there: (transport, call) => forwardInSlices(transport, method.leases, request, call, clock),
      }),
  };
}

/**
 * A client may outlive its cluster, and must not renew a stranger's lease in a new one: so ids do not follow from the state.
 * They have 53 bits, so that a JSON number holds them exactly.
 */
function randomLeaseId(): bigint {
  return randomBytes(8).readBigUInt64BE() >> 11n || 1n;
}

function leaseInfo(view: LeaseView, keyCount: number, machine: LeaseHandlersOptions["machine"]): LeaseInfo {
  const { id, ttlMs, keys } = view.lease;
  const remainingMs = Math.floor(view.remainingMs);
  const firstKeys = [];
  for (const key of keys) {
    if (firstKeys.length === keyCount) break;
    firstKeys.push({ key, createRevision: machine.get(key)?.createRevision ?? 0n });
  }
  return create(LeaseInfoSchema, {
    leaseId: id,
    ttlMs: shortMs(ttlMs),
    longTtlMs: longMs(ttlMs),
    remainingMs: shortMs(remainingMs),
    longRemainingMs: longMs(remainingMs),
    keys: keys.size,
    firstKeys,
  });
}
