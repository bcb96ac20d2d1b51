// Membership changes as calls that run on the leader, whichever node receives them. RaftAdminService and other operator APIs
// share them.

import { create, type DescMessage, type DescMethodUnary, type MessageShape } from "@bufbuild/protobuf";
import type { HandlerContext } from "@connectrpc/connect";
import {
  type AddLearnerRequest,
  type ChangeMembershipRequest,
  type MembershipResponse,
  MembershipResponseSchema,
  type PromoteLearnerRequest,
  RaftAdminService,
  type RemoveNodeRequest,
  type UpdateAddressRequest,
} from "../../../gen/raftnode/admin_pb.js";
import type { Member } from "../../../gen/raftnode/metrics_pb.js";
import type { NodeId } from "../../../raft/core/types.js";
import type { CallOptions } from "../../../raft/runtime/calls/calls.js";
import { invalid } from "../../../raft/runtime/errors.js";
import type { Membership } from "../../../raft/runtime/membership/membership.js";
import type { NodeInternals } from "../../../raft/runtime/node-internals.js";
import { addressProblem } from "../../../rpc/dialing/address.js";
import type { PeerDialer } from "../../../rpc/dialing/peer-dialer.js";
import { callUnary } from "../../../rpc/dialing/unary.js";
import { isSameAddress } from "../../../util/same-address.js";
import type { AuthorizedOptions } from "../leader/current-rules.js";
import type { LeaderCalls } from "../leader/leader-calls.js";
import { membershipMessage } from "./membership-message.js";
import { idAt, type MemberAddress, requireReachable } from "./reachability.js";

export interface ForceOptions extends CallOptions {
  readonly force?: boolean | undefined;
  /**
   * A leader that would lose its vote first transfers leadership. The call then fails with `notLeader`, so retry on the new
   * leader.
   */
  readonly handOver?: boolean | undefined;
}

/** The part of a RaftNode that these calls use. */
export interface ChangedNode {
  readonly clusterId: string;
  readonly membership: Membership;
  addLearner(id: NodeId, address: string, options?: ForceOptions): Promise<Membership>;
  promote(id: NodeId, options?: ForceOptions): Promise<Membership>;
  removeNode(id: NodeId, options?: ForceOptions): Promise<Membership>;
  updateAddress(id: NodeId, address: string, options?: ForceOptions): Promise<Membership>;
  /** @internal */
  readonly internals: Pick<NodeInternals, "changeMembershipTo">;
}

export interface MembershipCallsOptions {
  readonly node: ChangedNode;
  readonly calls: LeaderCalls;
  /** Dials new members to check their addresses. */
  readonly dialer: PeerDialer;
  /** Returns the command format that members must be able to read; see `CommandFormats.allowed`. */
  readonly commandFormat?: (() => number | undefined) | undefined;
  /** Returns the format of typed machines that members must support. */
  readonly typedMachineFormat?: (() => number) | undefined;
}

/** The membership calls of RaftAdminService, plus `idAt`. */
export interface MembershipCalls {
  addLearner(request: AddLearnerRequest, context: HandlerContext): Promise<MembershipResponse>;
  promoteLearner(request: PromoteLearnerRequest, context: HandlerContext): Promise<MembershipResponse>;
  removeNode(request: RemoveNodeRequest, context: HandlerContext): Promise<MembershipResponse>;
  changeMembership(request: ChangeMembershipRequest, context: HandlerContext): Promise<MembershipResponse>;
  updateAddress(request: UpdateAddressRequest, context: HandlerContext): Promise<MembershipResponse>;
  /** Returns the id of this cluster's node at an address, whether or not it is a member. */
  idAt(address: string, context: HandlerContext): Promise<NodeId>;
}

export function membershipCalls({
  node,
  calls,
  dialer,
  commandFormat,
  typedMachineFormat,
}: MembershipCallsOptions): MembershipCalls {
  const reachability = () => ({ dialer, clusterId: node.clusterId, commandFormat, typedMachineFormat });
  const checkAddresses = async (
    members: readonly MemberAddress[],
    call: ForceOptions & AuthorizedOptions,
  ): Promise<void> => {
    await requireReachable(members, reachability(), call);
    // That can take seconds, in which the caller may have lost its permission.
    call.requireSameRules?.();
  };
  const change = <Request extends DescMessage>(
    context: HandlerContext,
    method: DescMethodUnary<Request, typeof MembershipResponseSchema>,
    request: MessageShape<Request> & { readonly force: boolean },
    changed: (options: ForceOptions) => Promise<Membership>,
  ) =>
    calls.write(context, {
      here: async (call) => membershipResponse(await changed({ ...call, force: request.force })),
      there: (transport, options) => callUnary(transport, method, request, options),
    });
  const { addLearner, promoteLearner, removeNode, changeMembership, updateAddress } = RaftAdminService.method;
  return {
    addLearner: (request, context) =>
      change(context, addLearner, request, async (options) => {
        const { id, address } = requireMember(request);
        await checkAddresses([{ id, address }], options);
        return node.addLearner(id, address, options);
      }),
    promoteLearner: (request, context) =>
      change(context, promoteLearner, request, async (options) =>
        node.promote(requireId(request.nodeId), options),
      ),
    removeNode: (request, context) =>
      change(context, removeNode, request, async (options) =>
        node.removeNode(requireId(request.nodeId), { ...options, handOver: true }),
      ),
    changeMembership: (request, context) =>
      change(context, changeMembership, request, async (options) => {
        const { members } = request;
        const moving = changedAddresses(node.membership, members);
        requireMembers(members, moving);
        await checkAddresses(moving, options);
        return node.internals.changeMembershipTo(members, { ...options, handOver: true });
      }),
    updateAddress: (request, context) =>
      change(context, updateAddress, request, async (options) => {
        const { nodeId: id, address } = request;
        if (!isSameAddress(node.membership.addresses.get(id), address)) {
          await checkAddresses([requireMember(request)], options);
        }
        return node.updateAddress(id, address, options);
      }),
    idAt: (address, context) =>
      calls.own(context, (call) => idAt(requireAddress(address), reachability(), call)),
  };
}

export function membershipResponse(membership: Membership): MembershipResponse {
  return create(MembershipResponseSchema, { membership: membershipMessage(membership) });
}

function requireMember({ nodeId, address }: Pick<AddLearnerRequest, "nodeId" | "address">): MemberAddress {
  return { id: requireId(nodeId), address: requireAddress(address) };
}

export function requireId(id: NodeId): NodeId {
  if (id > 0n) return id;
  throw invalid("node_id is missing: give the id of a node, 1 or higher");
}

export function requireAddress(address: string): string {
  const problem = addressProblem(address);
  if (problem === undefined) return address;
  throw invalid(`address ${problem}`);
}

function requireMembers(members: readonly Member[], moving: readonly MemberAddress[]): void {
  if (members.length === 0) throw invalid("members is empty: list all members");
  if (members.some(({ id }) => id === 0n)) {
    throw invalid("a member has no id: ids are 1 or higher");
  }
  // Only new addresses are checked, because a member may keep a stored address that is invalid.
  for (const { id, address } of moving) {
    const problem = addressProblem(address);
    if (problem !== undefined) {
      throw invalid(`the address of node ${id}, ${problem}`);
    }
  }
}

/** Returns the members whose address is new or has changed. */
function changedAddresses(membership: Membership, members: readonly Member[]): readonly MemberAddress[] {
  return members.filter(
    ({ id, address }) => address !== "" && !isSameAddress(membership.addresses.get(id), address),
  );
}
