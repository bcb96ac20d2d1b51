// Bootstraps a group on a running node. The initial membership is installed as a snapshot without a body, by the same path as a
// leader's snapshot, so a crash leaves either the old state or the new one.

import { create, toBinary } from "@bufbuild/protobuf";
import {
  ConfStateSchema,
  type Snapshot,
  SnapshotMetadataSchema,
  SnapshotSchema,
} from "../../../gen/eraftpb_pb.js";
import {
  type MembershipRecord,
  MembershipRecordSchema,
  SnapshotDescriptorSchema,
} from "../../../gen/records/raft_pb.js";
import type { Cancel } from "../../../util/clock.js";
import { canonicalAddress, isSameAddress } from "../../../util/same-address.js";
import { toError } from "../../../util/thrown.js";
import type { Status } from "../../core/status.js";
import type { NodeId, Term } from "../../core/types.js";
import type { CallOptions } from "../calls/calls.js";
import { invalid, RaftNodeError } from "../errors.js";
import {
  BOOTSTRAP_INDEX,
  BOOTSTRAP_TERM,
  fromRecord,
  isVoter,
  type Membership,
  memberIds,
} from "../membership/membership.js";
import { readNodeId, refused, requireAddress } from "../membership/membership-change.js";
import type { Peers } from "../membership/peers.js";
import type { NodeContext } from "../node-context.js";
import type { EventHub } from "../status/events.js";
import { bootstrapIdOf } from "./bootstrap-id.js";

export interface InitializeContext extends Pick<NodeContext, "calls" | "term"> {
  readonly events: Pick<EventHub, "on">;
  readonly options: { readonly id: NodeId };
  readonly peers: Pick<Peers, "membership">;
  addressProblem(address: string): string | undefined;
  bootstrap(snapshot: Snapshot): void;
  coreStatus(): Status;
}

/** A member of a new group, as passed to `RaftNode.initialize`. */
export interface InitialMember {
  readonly id: NodeId;
  /** `host:port` */
  readonly address: string;
  /** Whether the member is a learner. Default false. */
  readonly learner?: boolean | undefined;
}

export const MAX_MEMBERS = 100;

/**
 * Builds the bootstrap record, which is the same on every member.
 * @throws RaftNodeError `invalidArgument`
 */
export function bootstrapRecord(
  members: readonly InitialMember[],
  mayShareAddress = false,
): MembershipRecord {
  if (members.length > MAX_MEMBERS)
    throw invalid(`${members.length} members, at most ${MAX_MEMBERS} are allowed`);
  const owners = new Map<string, NodeId>();
  const ids = new Set<NodeId>();
  for (const { id, address } of members) {
    readNodeId(id);
    if (ids.has(id)) throw invalid(`node ${id} is named twice`);
    if (address === "") throw invalid(`node ${id} needs an address, host:port`);
    const owner = owners.get(canonicalAddress(address));
    if (owner !== undefined && !mayShareAddress)
      throw invalid(`nodes ${owner} and ${id} have the same address ${address}`);
    ids.add(id);
    owners.set(canonicalAddress(address), id);
  }
  const idsOf = (isLearner: boolean) =>
    members.filter(({ learner = false }) => learner === isLearner).map(({ id }) => id);
  const confState = create(ConfStateSchema, { voters: idsOf(false), learners: idsOf(true) });
  return create(MembershipRecordSchema, {
    confState,
    bootstrapId: bootstrapIdOf(confState),
    index: BOOTSTRAP_INDEX,
    addresses: members.map(({ id, address }) => ({ id, address })),
  });
}

export async function initialize(
  context: InitializeContext,
  members: readonly InitialMember[],
  options: CallOptions | undefined,
): Promise<Membership> {
  const { id } = context.options;
  const record = bootstrapRecord(members);
  const wanted = fromRecord(record);
  if (!isVoter(wanted, id)) {
    throw invalid(`this node, ${id}, is not among the voters: call one of them, or add it to the list`);
  }
  const { membership } = context.peers;
  if (membership.voters.length > 0) return requireSame(membership, wanted);
  // Validate only now: an existing group may have stored addresses that fail this check, and repeating the call must
  // still succeed.
  for (const member of members)
    requireAddress(member.id, member.address, (address) => context.addressProblem(address));
  // Open the call first, so that nothing changes if it cannot start.
  const initialized = nextMembership(context, wanted, options);
  // If the next step throws, no caller holds this promise.
  initialized.catch(() => {});
  // A node that has already heard from a group, or was initialized twice, waits for the pending membership.
  context.bootstrap(bootstrapSnapshot(record));
  return initialized;
}

function nextMembership(
  context: InitializeContext,
  wanted: Membership,
  options: CallOptions | undefined,
): Promise<Membership> {
  let cancel: Cancel = () => {};
  const call = context.calls.open<Membership>("membership", options, {
    // If the log is not empty, the membership is just still being written to disk.
    expired: () => (context.coreStatus().lastIndex > 0n ? undefined : waitsForLeader(context.term)),
    outcome: () => "the group may have been created",
    ended: () => cancel(),
  });
  cancel = context.events.on("membership", ({ membership }) => {
    try {
      call.resolve(requireSame(membership, wanted));
    } catch (error) {
      call.reject(toError(error));
    }
  });
  return call.promise;
}

function waitsForLeader(term: Term): RaftNodeError {
  return new RaftNodeError(
    "deadlineExceeded",
    `this node has received messages of a group in term ${term}, and waits for its leader to add it; ` +
      "if that group no longer exists, stop this node, empty its data folder and start it again",
  );
}

/** Wraps the bootstrap record in a snapshot for the core. */
export function bootstrapSnapshot(record: MembershipRecord): Snapshot {
  const { confState } = record;
  const descriptor = create(SnapshotDescriptorSchema, { membership: record });
  return create(SnapshotSchema, {
    data: toBinary(SnapshotDescriptorSchema, descriptor),
    metadata: create(SnapshotMetadataSchema, {
      index: BOOTSTRAP_INDEX,
      term: BOOTSTRAP_TERM,
      ...(confState === undefined ? {} : { confState }),
    }),
  });
}

/** Accepts an existing group with exactly the requested members, whichever call created it. */
function requireSame(membership: Membership, wanted: Membership): Membership {
  const ids = memberIds(membership);
  const isSame =
    ids.join() === memberIds(wanted).join() &&
    ids.every(
      (id) =>
        isVoter(membership, id) === isVoter(wanted, id) &&
        isSameAddress(membership.addresses.get(id), wanted.addresses.get(id)),
    );
  if (isSame) return membership;
  throw refused(
    `this node already belongs to a group with the nodes ${ids.join(", ")}: change its membership instead`,
  );
}
