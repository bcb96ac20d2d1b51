// etcd's Cluster service: lists and changes the membership through the calls of RaftAdminService. A new member is already running
// with an id chosen by its operator, so the node at the given address is asked for its id.

import { create } from "@bufbuild/protobuf";
import { Code, type HandlerContext, type ServiceImpl } from "@connectrpc/connect";
import type { Cluster } from "../../gen/etcd/rpc_pb.js";
import {
  AddLearnerRequestSchema,
  type MembershipResponse,
  PromoteLearnerRequestSchema,
  RemoveNodeRequestSchema,
  UpdateAddressRequestSchema,
} from "../../gen/service_pb.js";
import { isMember, isVoter } from "../../node/membership/membership.js";
import { addressProblem } from "../../services/address.js";
import { errorDetail } from "../../services/connect-errors.js";
import { membershipMessage } from "../../services/membership/membership-message.js";
import { etcdError, withEtcdErrors } from "./etcd-errors.js";
import { type EtcdParts, etcdHeader } from "./etcd-parts.js";

export function etcdCluster(parts: EtcdParts): ServiceImpl<typeof Cluster> {
  const { calls, node, scheme, membershipCalls: changes, clientsAddresses } = parts;
  const urls = (address: string) => (address === "" ? [] : [`${scheme}://${address}`]);

  const answer = async (membership = membershipMessage(node.membership)) => {
    const clientsAt = await clientsAddresses();
    return {
      // etcd sets no revision here.
      header: etcdHeader(parts, 0n),
      members: membership.members.map(({ id, address, learner }) => ({
        ID: id,
        name: `node-${id}`,
        isLearner: learner,
        peerURLs: urls(address),
        clientURLs: urls(clientsAt.get(address) ?? address),
      })),
    };
  };

  /** Runs a membership change, and uses etcd's error if the member does not exist. */
  const change = (id: bigint, context: HandlerContext, run: () => Promise<MembershipResponse>) =>
    withEtcdErrors(async () => {
      try {
        return await answer((await run()).membership);
      } catch (error) {
        if (errorDetail(error)?.reason !== "membershipRefused") throw error;
        const isKnown = () => isMember(node.membership, id);
        // Confirm with a linearizable read: this node may lag, and clients treat "not found" as "removed".
        if (isKnown() || (await calls.read(context, {}, isKnown).catch(() => true))) throw error;
        throw etcdError("etcdserver: member not found", Code.NotFound);
      }
    });

  const addressOf = (urls: readonly string[]): string => {
    const [url = "", ...others] = urls;
    if (others.length === 0 && url.startsWith(`${scheme}://`)) {
      const address = url.slice(`${scheme}://`.length).replace(/\/$/, "");
      if (addressProblem(address) === undefined) return address;
    }
    const how = `name the one address of the node, as in ${scheme}://10.0.0.4:7001`;
    throw etcdError(`etcdserver: given member URLs are invalid: ${how}`, Code.InvalidArgument);
  };

  return {
    memberList: ({ linearizable }, context) =>
      withEtcdErrors(() =>
        linearizable ? calls.read(context, {}, () => answer()) : calls.local("read", context, () => answer()),
      ),
    memberAdd: ({ peerURLs, isLearner }, context) =>
      withEtcdErrors(async () => {
        const address = addressOf(peerURLs);
        if (!isLearner) {
          const how =
            "add it as a learner (--learner), and promote it when it has caught up (member promote)";
          const problem = `a new member has nothing of the log yet, and cannot vote: ${how}`;
          throw etcdError(problem, Code.FailedPrecondition);
        }
        const nodeId = await changes.idAt(address, context);
        const request = create(AddLearnerRequestSchema, { nodeId, address });
        const { header, members } = await answer((await changes.addLearner(request, context)).membership);
        const member = members.find(({ ID }) => ID === nodeId);
        return { header, members, ...(member && { member }) };
      }),
    memberPromote: ({ ID }, context) =>
      change(ID, context, async () => {
        if (isVoter(node.membership, ID)) {
          throw etcdError("etcdserver: can only promote a learner member", Code.FailedPrecondition);
        }
        const request = create(PromoteLearnerRequestSchema, { nodeId: ID });
        return changes.promoteLearner(request, context);
      }),
    memberRemove: ({ ID }, context) => {
      const request = create(RemoveNodeRequestSchema, { nodeId: ID });
      return change(ID, context, () => changes.removeNode(request, context));
    },
    memberUpdate: ({ ID, peerURLs }, context) =>
      change(ID, context, async () => {
        const request = create(UpdateAddressRequestSchema, { nodeId: ID, address: addressOf(peerURLs) });
        return changes.updateAddress(request, context);
      }),
  };
}
