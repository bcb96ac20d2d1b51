// RaftAdminService. Changes of membership and leadership are forwarded to the leader; snapshots and compaction are local.

import type { MessageInitShape } from "@bufbuild/protobuf";
import { create } from "@bufbuild/protobuf";
import type { ConnectRouter } from "@connectrpc/connect";
import type { ReadStateRequest, ReadStateResponseSchema } from "../../gen/raftnode/admin_pb.js";
import {
  CompactResponseSchema,
  RaftAdminService,
  TakeSnapshotResponseSchema,
  TransferLeaderResponseSchema,
} from "../../gen/raftnode/admin_pb.js";
import type { NodeId } from "../../raft/core/types.js";
import { ServiceError } from "../../raft/routing/errors.js";
import type { InitialMember } from "../../raft/runtime/bootstrap/initialize.js";
import type { CallOptions } from "../../raft/runtime/calls/calls.js";
import { RaftNodeError } from "../../raft/runtime/errors.js";
import type { Membership } from "../../raft/runtime/membership/membership.js";
import type { NodeInternals } from "../../raft/runtime/node-internals.js";
import type { CompactedLog, CompactLogOptions } from "../../raft/runtime/requests/maintenance.js";
import { callUnary } from "../../rpc/dialing/unary.js";
import {
  type ChangedNode,
  type MembershipCallsOptions,
  membershipCalls,
  membershipResponse,
  requireAddress,
  requireId,
} from "./membership/membership-calls.js";
import { type SkipEntryParts, skipEntryCalls } from "./skip-entry.js";
import {
  LONG_WORK_BUDGET,
  requireState,
  SnapshotDownloads,
  type SnapshottedNode,
  snapshotInfo,
} from "./snapshot-download.js";
import { type ComparedNode, stateRepairCalls } from "./state-comparison.js";

/** The part of a RaftNode that this service uses. */
export interface AdministeredNode extends SnapshottedNode, ChangedNode, ComparedNode {
  /** @internal */
  readonly internals: Pick<NodeInternals, "openSnapshot" | "changeMembershipTo" | "inspectState">;
  transferLeadership(to?: NodeId, options?: CallOptions): Promise<NodeId>;
  initialize(members: readonly InitialMember[], options?: CallOptions): Promise<Membership>;
  compact(options?: CompactLogOptions): Promise<CompactedLog>;
}

/** Reads and changes the log level of a running node. */
export interface LogLevelControl {
  readonly levels: readonly string[];
  current(): Promise<string>;
  /** @param level one of `levels` */
  change(level: string): Promise<void>;
}

/** Returns one page of a state machine's state. */
export type StateReader = (
  request: ReadStateRequest,
  signal: AbortSignal,
) => Promise<MessageInitShape<typeof ReadStateResponseSchema>>;

/** The options of `adminRoutes` for any kind of state machine. */
export interface AdminServiceOptions extends MembershipCallsOptions {
  readonly node: AdministeredNode;
  /** Without it, `LogLevel` fails with `unsupported`. */
  readonly logLevel?: LogLevelControl | undefined;
  /** Without it, `SkipEntry` fails with `unsupported`. */
  readonly skipping?: SkipEntryParts | undefined;
}

export function adminService(
  options: AdminServiceOptions & { readonly readState?: StateReader | undefined },
): (router: ConnectRouter) => void {
  const { node, calls, logLevel, readState } = options;
  const downloads = new SnapshotDownloads(node);
  return (router) =>
    router.service(RaftAdminService, {
      initialize: (request, context) =>
        calls.own(context, async (options) => {
          const members = request.members.map(({ id, address, learner }) => ({
            id: requireId(id),
            address: requireAddress(address),
            learner,
          }));
          return membershipResponse(await node.initialize(members, options));
        }),
      ...membershipCalls(options),
      ...stateRepairCalls(node, calls),
      transferLeader: (request, context) =>
        calls.write(context, {
          needsNoState: true,
          here: async (options) => {
            const to = request.nodeId === 0n ? undefined : request.nodeId;
            return create(TransferLeaderResponseSchema, {
              leaderId: await node.transferLeadership(to, options),
            });
          },
          there: (transport, options) =>
            callUnary(transport, RaftAdminService.method.transferLeader, request, options),
        }),
      takeSnapshot: (_, context) =>
        calls.own(
          context,
          async (options) => {
            requireState(node);
            return create(TakeSnapshotResponseSchema, {
              snapshot: snapshotInfo(await node.takeSnapshot(options), node.clusterId),
            });
          },
          LONG_WORK_BUDGET,
        ),
      compact: (request, context) =>
        calls.own(
          context,
          async (options) => {
            const { firstIndex, fileBytes, freeBytes, fileKept } = await node.compact({
              ...options,
              upTo: request.upToIndex === 0n ? undefined : request.upToIndex,
              file: request.file,
            });
            return create(CompactResponseSchema, {
              firstIndex,
              fileBytes: BigInt(fileBytes),
              freeBytes: BigInt(freeBytes),
              fileKept: fileKept === true,
            });
          },
          LONG_WORK_BUDGET,
        ),
      ...skipEntryCalls(calls, options.skipping),
      logLevel: ({ level }, context) => calls.own(context, () => changeLogLevel(logLevel, level)),
      readState: (request, context) =>
        calls.own(context, async () => {
          if (readState === undefined) {
            throw new ServiceError(
              "unsupported",
              "this node runs no typed machine, so it cannot show its state",
            );
          }
          requireState(node);
          return readState(request, context.signal);
        }),
      downloadSnapshot: ({ take, linearizable }, context) =>
        calls.stream(context, async function* (signal) {
          requireState(node);
          if (linearizable) await calls.read(context, {}, () => {});
          yield* downloads.download(take, signal);
        }),
    });
}

/** Returns the level after the change. An empty `level` changes nothing. */
export async function changeLogLevel(logLevel: LogLevelControl | undefined, level: string) {
  if (logLevel === undefined) {
    throw new ServiceError("unsupported", "this node does not support changing its log level");
  }
  const { levels } = logLevel;
  if (level !== "" && !levels.includes(level)) {
    const known = levels.join(", ");
    throw new RaftNodeError("invalidArgument", `level is ${JSON.stringify(level)}: give one of ${known}`);
  }
  if (level !== "") await logLevel.change(level);
  return { level: await logLevel.current(), levels: [...levels] };
}
