// Changes of membership as calls, done by the leader wherever they were sent to: by RaftAdminService, and by whatever else lets
// operators change the membership.

import { create, type DescMessage, type DescMethodUnary, type MessageShape } from "@bufbuild/protobuf";
import type { HandlerContext } from "@connectrpc/connect";
import type { NodeId } from "../../core/types.js";
import {
  type AddLearnerRequest,
  type ChangeMembershipRequest,
  type Member,
  type MembershipResponse,
  MembershipResponseSchema,
  type PromoteLearnerRequest,
  RaftAdminService,
  type RemoveNodeRequest,
  type UpdateAddressRequest,
} from "../../gen/service_pb.js";
import { RaftNodeError } from "../../node/errors.js";
import type { Membership } from "../../node/membership/membership.js";
import type { TargetMember } from "../../node/membership/membership-target.js";
import type { CallOptions } from "../../node/requests/calls.js";
import { isSameAddress } from "../../util/same-address.js";
import { addressProblem } from "../address.js";
import type { PeerDialer } from "../leader/forwarding.js";
import type { LeaderCalls } from "../leader/leader-calls.js";
import { callUnary } from "../unary.js";
import { membershipMessage } from "./membership-message.js";
import { idAt, type MemberAddress, requireReachable } from "./reachability.js";

export interface ForceOptions extends CallOptions {
  readonly force?: boolean | undefined;
  /** A leader that loses its vote by the change transfers leadership first; `notLeader`: the next one is to be asked. */
  readonly handOver?: boolean | undefined;
}

/** What is asked of the node here; a RaftNode fits. */
export interface ChangedNode {
  readonly clusterId: string;
  readonly membership: Membership;
  addLearner(id: NodeId, address: string, options?: ForceOptions): Promise<Membership>;
  promote(id: NodeId, options?: ForceOptions): Promise<Membership>;
  removeNode(id: NodeId, options?: ForceOptions): Promise<Membership>;
  updateAddress(id: NodeId, address: string, options?: ForceOptions): Promise<Membership>;
  changeMembershipTo(members: readonly TargetMember[], options?: ForceOptions): Promise<Membership>;
}

export interface MembershipCallsOptions {
  readonly node: ChangedNode;
  readonly calls: LeaderCalls;
  /** How the addresses of new members are tried out. */
  readonly dialer: PeerDialer;
  /** What members must be able to read; see `CommandFormats.allowed`. */
  readonly commandFormat?: (() => number | undefined) | undefined;
}

/** As in RaftAdminService, and one more. */
export interface MembershipCalls {
  addLearner(request: AddLearnerRequest, context: HandlerContext): Promise<MembershipResponse>;
  promoteLearner(request: PromoteLearnerRequest, context: HandlerContext): Promise<MembershipResponse>;
  removeNode(request: RemoveNodeRequest, context: HandlerContext): Promise<MembershipResponse>;
  changeMembership(request: ChangeMembershipRequest, context: HandlerContext): Promise<MembershipResponse>;
  updateAddress(request: UpdateAddressRequest, context: HandlerContext): Promise<MembershipResponse>;
  /** Which node of this cluster, member or not, answers at an address. */
  idAt(address: string, context: HandlerContext): Promise<NodeId>;
}

export function membershipCalls({
  node,
  calls,
  dialer,
  commandFormat,
}: MembershipCallsOptions): MembershipCalls {
  const reachability = () => ({ dialer, clusterId: node.clusterId, commandFormat });
  const change = <Request extends DescMessage>(
    context: HandlerContext,
    method: DescMethodUnary<Request, typeof MembershipResponseSchema>,
    request: MessageShape<Request> & { readonly force: boolean },
    changed: (options: ForceOptions) => Promise<Membership>,
  ) =>
    calls.write(context, {
      here: async (call) => membershipAnswer(await changed({ ...call, force: request.force })),
      there: (transport, options) => callUnary(transport, method, request, options),
    });
  const { addLearner, promoteLearner, removeNode, changeMembership, updateAddress } = RaftAdminService.method;
  return {
    addLearner: (request, context) =>
      change(context, addLearner, request, async (options) => {
        const { id, address } = requireMember(request);
        await requireReachable([{ id, address }], reachability(), options);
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
        await requireReachable(moving, reachability(), options);
        return node.changeMembershipTo(members, { ...options, handOver: true });
      }),
    updateAddress: (request, context) =>
      change(context, updateAddress, request, async (options) => {
        const { nodeId: id, address } = request;
        if (!isSameAddress(node.membership.addresses.get(id), address)) {
          await requireReachable([requireMember(request)], reachability(), options);
        }
        return node.updateAddress(id, address, options);
      }),
    idAt: (address, context) =>
      calls.own(context, (call) => idAt(requireAddress(address), reachability(), call)),
  };
}

export function membershipAnswer(membership: Membership): MembershipResponse {
  return create(MembershipResponseSchema, { membership: membershipMessage(membership) });
}

function requireMember({ nodeId, address }: Pick<AddLearnerRequest, "nodeId" | "address">): MemberAddress {
  return { id: requireId(nodeId), address: requireAddress(address) };
}

export function requireId(id: NodeId): NodeId {
  if (id > 0n) return id;
  throw new RaftNodeError("invalidArgument", "node_id is missing: give the id of a node, 1 or higher");
}

export function requireAddress(address: string): string {
  const problem = addressProblem(address);
  if (problem === undefined) return address;
  throw new RaftNodeError("invalidArgument", `address ${problem}`);
}

function requireMembers(members: readonly Member[], moving: readonly MemberAddress[]): void {
  if (members.length === 0) throw new RaftNodeError("invalidArgument", "members is empty: name all of them");
  if (members.some(({ id }) => id === 0n)) {
    throw new RaftNodeError("invalidArgument", "a member has no id: ids are 1 or higher");
  }
  // An earlier version may have let members in at what would not pass now: they may stay there.
  for (const { id, address } of moving) {
    const problem = addressProblem(address);
    if (problem !== undefined) {
      throw new RaftNodeError("invalidArgument", `the address of node ${id}, ${problem}`);
    }
  }
}

/** Members with a new address, or with their first one. */
function changedAddresses(membership: Membership, members: readonly Member[]): readonly MemberAddress[] {
  return members.filter(
    ({ id, address }) => address !== "" && !isSameAddress(membership.addresses.get(id), address),
  );
}
