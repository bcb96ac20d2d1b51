// The members of a group with their roles and addresses: Raft's ConfState plus the addresses, which Raft does not track.

import { create, fromBinary } from "@bufbuild/protobuf";
import type { ConfState } from "../../../gen/eraftpb_pb.js";
import { ConfStateSchema } from "../../../gen/eraftpb_pb.js";
import type { MemberAddress, MembershipRecord } from "../../../gen/records/raft_pb.js";
import {
  MemberAddressSchema,
  MembershipContextSchema,
  MembershipRecordSchema,
} from "../../../gen/records/raft_pb.js";
import { withJson } from "../../core/json-view.js";
import { type LogIndex, type NodeId, sortedIds } from "../../core/types.js";

/** The applied membership of a group. It is immutable: each change creates a new one. */
export interface Membership {
  /** The index of the entry or snapshot that produced this membership. */
  readonly index: LogIndex;
  /** The voters, sorted by id like all lists in this object. */
  readonly voters: readonly NodeId[];
  /** The voters of the outgoing configuration. Non-empty only during joint consensus. */
  readonly votersOutgoing: readonly NodeId[];
  readonly learners: readonly NodeId[];
  /** Outgoing voters that become learners when the group leaves the joint configuration. */
  readonly learnersNext: readonly NodeId[];
  /** Whether Raft leaves the joint configuration automatically. */
  readonly autoLeave: boolean;
  /** The `host:port` of each member whose address is known. */
  readonly addresses: ReadonlyMap<NodeId, string>;
  /** Identifies the group's initial members and state. Absent if the group's log records none. */
  readonly bootstrapId?: bigint;
  /** @internal Set from a restore or a recovery until the group has jumped (`IndexJump`). Only version 0.15.0 has set more than 1. */
  readonly pendingJumps?: number;
  /** @internal The term in which the group has last continued after a restore or a recovery. */
  readonly jumpTerm?: bigint;
}

/** What a membership passes on to the next one. */
type Lineage = Pick<Partial<MembershipRecord>, "bootstrapId" | "pendingJumps" | "jumpTerm">;

/** The index at which the log of a new cluster begins. It has no snapshot and no state. */
export const BOOTSTRAP_INDEX: LogIndex = 1n;
/** The term of the initial log on every member. */
export const BOOTSTRAP_TERM = 1n;

/** The membership of a node that knows no members yet. */
export const NO_MEMBERSHIP: Membership = membershipOf(create(ConfStateSchema), 0n, new Map());

/** Combines a ConfState with addresses. Addresses of non-members are dropped. */
export function membershipOf(
  confState: ConfState,
  index: LogIndex,
  addresses: ReadonlyMap<NodeId, string>,
  { bootstrapId, pendingJumps, jumpTerm }: Lineage = {},
): Membership {
  const known = new Map<NodeId, string>();
  const membership = {
    index,
    voters: sortedIds(confState.voters),
    votersOutgoing: sortedIds(confState.votersOutgoing),
    learners: sortedIds(confState.learners),
    learnersNext: sortedIds(confState.learnersNext),
    autoLeave: confState.autoLeave,
    addresses: known,
    ...(bootstrapId !== undefined && { bootstrapId }),
    ...(pendingJumps !== undefined && { pendingJumps }),
    ...(jumpTerm !== undefined && { jumpTerm }),
  };
  for (const id of memberIds(membership)) {
    const address = addresses.get(id);
    if (address !== undefined) known.set(id, address);
  }
  return withJson(membership);
}

/**
 * Returns the membership that results from the change at `index`.
 * @param context the context of the change
 */
export function membershipAfter(
  before: Membership,
  confState: ConfState,
  index: LogIndex,
  context: Uint8Array,
): Membership {
  const addresses = new Map([...before.addresses, ...addressesIn(context)]);
  return membershipOf(confState, index, addresses, before);
}

/** A change proposed by another program may carry a different kind of context, which yields no addresses. */
function addressesIn(context: Uint8Array): ReadonlyMap<NodeId, string> {
  try {
    return addressMap(fromBinary(MembershipContextSchema, context).addresses);
  } catch {
    return new Map();
  }
}

export function fromRecord(record: MembershipRecord): Membership {
  const confState = record.confState ?? create(ConfStateSchema);
  return membershipOf(confState, record.index, addressMap(record.addresses), record);
}

export function toRecord(membership: Membership): MembershipRecord {
  return create(MembershipRecordSchema, {
    confState: confStateOf(membership),
    index: membership.index,
    addresses: addressList(membership.addresses),
    bootstrapId: membership.bootstrapId,
    pendingJumps: membership.pendingJumps,
    jumpTerm: membership.jumpTerm,
  });
}

export function confStateOf(membership: Membership): ConfState {
  return create(ConfStateSchema, {
    voters: [...membership.voters],
    votersOutgoing: [...membership.votersOutgoing],
    learners: [...membership.learners],
    learnersNext: [...membership.learnersNext],
    autoLeave: membership.autoLeave,
  });
}

/** All members, in id order: voters of both configurations and learners. */
export function memberIds(membership: Omit<Membership, "addresses">): readonly NodeId[] {
  return sortedIds(
    new Set([
      ...membership.voters,
      ...membership.votersOutgoing,
      ...membership.learners,
      ...membership.learnersNext,
    ]),
  );
}

export function isMember(membership: Membership, id: NodeId): boolean {
  return isVoter(membership, id) || isLearner(membership, id);
}

/** Whether the node is a voter of the incoming or the outgoing configuration. */
export function isVoter(membership: Membership, id: NodeId): boolean {
  return membership.voters.includes(id) || membership.votersOutgoing.includes(id);
}

export function isLearner(membership: Membership, id: NodeId): boolean {
  return membership.learners.includes(id) || membership.learnersNext.includes(id);
}

/**
 * Whether the node is a former member. The last membership that a removed node saves excludes it, and serves as its tombstone. A
 * node that waits to be added has no such record, and the bootstrap membership removes no node.
 */
export function wasRemoved(membership: Membership, id: NodeId): boolean {
  return membership.index > BOOTSTRAP_INDEX && !isMember(membership, id);
}

export function isJoint(membership: Membership): boolean {
  return membership.votersOutgoing.length > 0;
}

export function addressMap(list: readonly MemberAddress[]): Map<NodeId, string> {
  return new Map(list.map(({ id, address }) => [id, address]));
}

export function addressList(addresses: ReadonlyMap<NodeId, string>): MemberAddress[] {
  return sortedIds(addresses.keys()).map((id) =>
    create(MemberAddressSchema, { id, address: addresses.get(id) ?? "" }),
  );
}
