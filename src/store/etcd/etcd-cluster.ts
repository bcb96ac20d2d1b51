// etcd's Cluster service: lists and changes the membership through the calls of RaftAdminService. As in etcd, a member can be added
// or moved before a node runs at its address.

import { randomInt } from "node:crypto";
import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { Code, ConnectError, type HandlerContext, type ServiceImpl } from "@connectrpc/connect";
import type { Cluster, MemberSchema, ResponseHeader } from "../../gen/etcd/rpc_pb.js";
import {
  AddLearnerRequestSchema,
  type MembershipResponse,
  PromoteLearnerRequestSchema,
  RemoveNodeRequestSchema,
  UpdateAddressRequestSchema,
} from "../../gen/raftnode/admin_pb.js";
import { errorDetail, factsOfResponse } from "../../protocol/connect-errors.js";
import type { NodeId } from "../../raft/core/types.js";
import { isMember, isVoter } from "../../raft/runtime/membership/membership.js";
import { addressProblem } from "../../rpc/dialing/address.js";
import { membershipMessage } from "../../server/services/membership/membership-message.js";
import { isSameAddress } from "../../util/same-address.js";
import { messageOf } from "../../util/thrown.js";
import { encodeMemberChange } from "../kv/commands/kv-command.js";
import { hasFeature } from "../kv/kv-formats.js";
import { defaultMemberName } from "../member-records.js";
import { etcdError, withEtcdErrors } from "./etcd-errors.js";
import { type EtcdParts, etcdHeader } from "./etcd-parts.js";

interface MemberList {
  readonly header: ResponseHeader;
  readonly members: MessageInitShape<typeof MemberSchema>[];
}

export function etcdCluster(parts: EtcdParts): ServiceImpl<typeof Cluster> {
  const { calls, node, machine, scheme, membershipCalls: changes, clientsAddresses, write } = parts;
  const urls = (address: string): string[] => (address === "" ? [] : [`${scheme}://${address}`]);
  const hasRecords = (): boolean => hasFeature(machine.commandFormats.allowed, "memberRecords");

  const list = async (membership = membershipMessage(node.membership)): Promise<MemberList> => {
    const { unconfirmedAddress } = node.internals;
    const members = membership.members.map(async ({ id, address, learner }) => {
      const member = { ID: id, isLearner: learner, peerURLs: urls(address) };
      const profile = machine.members.get(id)?.profile;
      if (unconfirmedAddress !== undefined) {
        // Clients replace their endpoints with this list, so it must not be empty.
        const peerURLs = urls(id === node.id ? unconfirmedAddress : "");
        const clientURLs = urls((await clientsAddresses()).get(address) ?? "");
        return { ...member, name: profile?.name ?? defaultMemberName(id), peerURLs, clientURLs };
      }
      if (profile !== undefined)
        return { ...member, name: profile.name, clientURLs: urls(profile.clientAddress || address) };
      // etcd's tools recognise a member that has not started by its empty name.
      if (learner && hasRecords()) return member;
      // Nothing is published during an upgrade, so query the members.
      const clientAddress = (await clientsAddresses()).get(address) ?? address;
      return { ...member, name: defaultMemberName(id), clientURLs: urls(clientAddress) };
    });
    // etcd sets no revision here.
    return { members: await Promise.all(members), header: etcdHeader(parts, 0n) };
  };

  /** Runs a membership change, and uses etcd's error if the member does not exist. */
  const change = (
    id: NodeId,
    context: HandlerContext,
    run: () => Promise<MembershipResponse>,
  ): Promise<MemberList> =>
    withEtcdErrors(async () => {
      try {
        return await list((await run()).membership);
      } catch (error) {
        if (!isRefusal(error)) throw error;
        const isKnown = (): boolean => isMember(node.membership, id);
        // Confirm with a linearizable read: this node may lag, and clients treat "not found" as "removed".
        if (isKnown() || (await calls.read(context, {}, isKnown).catch(() => true))) throw error;
        throw etcdError("etcdserver: member not found", Code.NotFound);
      }
    });

  const addressOf = (urls: readonly string[]): string => {
    const [url = "", ...others] = urls;
    const address = url.slice(`${scheme}://`.length).replace(/\/$/, "");
    if (others.length > 0 || !url.startsWith(`${scheme}://`) || addressProblem(address) !== undefined) {
      const how = `specify exactly one address for the node, as in ${scheme}://10.0.0.4:7001`;
      throw etcdError(`etcdserver: given member URLs are invalid: ${how}`, Code.InvalidArgument);
    }
    return address;
  };

  /** Resolves with undefined if no node of this cluster runs at the address. */
  const runningAt = (address: string, context: HandlerContext): Promise<NodeId | undefined> =>
    changes.idAt(address, context).catch((error: unknown) => {
      if (isRefusal(error)) return undefined;
      throw error;
    });

  const promoteLater = async (id: NodeId): Promise<void> => {
    try {
      await write(encodeMemberChange({ id, change: { case: "promote", value: true } }), {
        alwaysForward: true,
      });
    } catch (error) {
      const problem = `member ${id.toString(16)} was added as a learner, but may need "member promote"`;
      throw new ConnectError(`${problem}: ${messageOf(error)}`, Code.Unknown);
    }
  };

  return {
    memberList: ({ linearizable }, context) =>
      withEtcdErrors(() =>
        linearizable ? calls.read(context, {}, () => list()) : calls.local("read", context, () => list()),
      ),
    memberAdd: ({ peerURLs, isLearner }, context) =>
      withEtcdErrors(async () => {
        const address = addressOf(peerURLs);
        // A script may have just removed the member that had this address.
        await calls.own(context, (call) => node.readIndex(call));
        if ([...node.membership.addresses.values()].some((used) => isSameAddress(used, address)))
          throw etcdError("etcdserver: Peer URLs already exists", Code.FailedPrecondition);
        if (!isLearner && !hasRecords()) {
          const how =
            "add it as a learner (--learner), and promote it when it has caught up (member promote)";
          throw etcdError(
            `a voter can be added only when every node is upgraded: ${how}`,
            Code.FailedPrecondition,
          );
        }
        const runningId = await runningAt(address, context);
        const nodeId = runningId ?? newMemberId();
        // A voter that has not started would count against the quorum, so every member begins as a learner.
        const request = create(AddLearnerRequestSchema, { nodeId, address, force: runningId === undefined });
        const { membership } = await changes.addLearner(request, context);
        if (!isLearner) await promoteLater(nodeId);
        const { header, members } = await list(membership);
        const member = members.find(({ ID }) => ID === nodeId);
        return { header, members, ...(member && { member }) };
      }),
    memberPromote: ({ ID }, context) =>
      change(ID, context, async () => {
        if (isVoter(node.membership, ID)) {
          throw etcdError("etcdserver: can only promote a learner member", Code.FailedPrecondition);
        }
        const request = create(PromoteLearnerRequestSchema, { nodeId: ID });
        return changes.promoteLearner(request, context).catch((error: unknown) => {
          if (factsOfResponse(error)?.condition !== "learnerBehind") throw error;
          // etcd's tools retry after this message.
          const lags = "etcdserver: can only promote a learner member which is in sync with leader";
          throw etcdError(lags, Code.FailedPrecondition);
        });
      }),
    memberRemove: ({ ID }, context) => {
      const request = create(RemoveNodeRequestSchema, { nodeId: ID });
      return change(ID, context, () => changes.removeNode(request, context));
    },
    memberUpdate: ({ ID, peerURLs }, context) =>
      change(ID, context, async () => {
        const address = addressOf(peerURLs);
        const force = (await runningAt(address, context)) === undefined;
        const request = create(UpdateAddressRequestSchema, { nodeId: ID, address, force });
        return changes.updateAddress(request, context);
      }),
  };
}

function isRefusal(error: unknown): boolean {
  return errorDetail(error)?.reason === "membershipRefused";
}

/**
 * Returns a random id, because the ids of former members are unknown and must not be reused. etcdctl prints it in hexadecimal, where
 * it begins with a letter and so cannot be mistaken for a decimal id.
 */
function newMemberId(): NodeId {
  return BigInt(randomInt(0xa000_0000, 0x1_0000_0000));
}
