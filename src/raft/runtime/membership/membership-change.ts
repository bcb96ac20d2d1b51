// Validates a caller's membership change and encodes it as a proposal.

import { create, toBinary } from "@bufbuild/protobuf";
import {
  ConfChangeTransition,
  ConfChangeType,
  type ConfChangeV2,
  ConfChangeV2Schema,
} from "../../../gen/eraftpb_pb.js";
import { MembershipContextSchema } from "../../../gen/records/raft_pb.js";
import { isSameAddress } from "../../../util/same-address.js";
import { shown } from "../../../util/shown.js";
import { assertNever } from "../../core/errors.js";
import { givenId } from "../../core/input/given-id.js";
import type { ProgressStatus } from "../../core/status.js";
import type { LogIndex, NodeId } from "../../core/types.js";
import type { CallOptions } from "../calls/calls.js";
import { type ErrorFacts, withFacts } from "../error-facts.js";
import { invalid, RaftNodeError } from "../errors.js";
import { addressList, isJoint, isLearner, isMember, isVoter, type Membership } from "./membership.js";

/** One step of a membership change: adds, promotes, demotes or removes a member, or changes its address. */
export type MembershipStep =
  | { readonly type: "addVoter"; readonly id: NodeId; readonly address: string }
  | { readonly type: "addLearner"; readonly id: NodeId; readonly address: string }
  /** Makes a learner a voter. If `address` is given, it replaces the member's address. */
  | { readonly type: "promote"; readonly id: NodeId; readonly address?: string | undefined }
  /** Makes a voter a learner. If `address` is given, it replaces the member's address. */
  | { readonly type: "demote"; readonly id: NodeId; readonly address?: string | undefined }
  | { readonly type: "remove"; readonly id: NodeId }
  /** Changes the member's address. */
  | { readonly type: "updateAddress"; readonly id: NodeId; readonly address: string };

/** A list of membership steps. A single step is applied directly; several are applied together through joint consensus. */
export type MembershipChange = readonly MembershipStep[];

/** `T` with an `id` that may be a positive bigint or safe integer. */
export type WithGivenId<T extends { readonly id: NodeId }> = T extends unknown
  ? Omit<T, "id"> & { readonly id: NodeId | number }
  : never;

/** Options for a membership change. */
export interface MembershipOptions extends CallOptions {
  /** Allows a change that leaves too few reachable voters or promotes a lagging learner. */
  readonly force?: boolean | undefined;
  /**
   * If the change removes the vote of this leader, transfers leadership first and rejects with `notLeader`. The caller then
   * retries on the new leader, and the group is never leaderless. If the transfer fails, this node makes the change itself. But
   * without `force`, it rejects with `proposalDropped` if some of the old voters stay, and those that respond are no majority of the old ones.
   *
   * Default false: this node makes the change, and the others elect a leader after an election timeout. Whenever a leader has
   * removed itself with `force`, without this option, or together with all other voters, keep it running until another node leads.
   */
  readonly handOver?: boolean | undefined;
}

const MAX_STEPS = 64;
export const MAX_ID = 2n ** 64n - 1n;

/** @throws RaftNodeError `invalidArgument` */
export function readNodeId(given: NodeId | number): NodeId {
  const id = givenId(given);
  if (typeof id === "bigint" && id > 0n && id <= MAX_ID) return id;
  throw invalid(
    `${typeof id === "bigint" ? id : shown(id)} is not a node id: ids are integers in [1, ${MAX_ID}]`,
  );
}

/** The leader's state against which a change is checked. */
export interface MembershipFacts {
  readonly membership: Membership;
  readonly lastIndex: LogIndex;
  readonly progress: readonly ProgressStatus[];
  /** Whether a member has been in contact recently. */
  readonly isActive: (id: NodeId) => boolean;
  /** See `PeerTransport`. */
  readonly addressProblem: (address: string) => string | undefined;
  /** A learner that lacks more entries than this has not caught up. */
  readonly maxLagEntries: number;
  readonly force: boolean;
}

/** @throws RaftNodeError `invalidArgument` for a malformed change, `membershipRefused` for one that is not allowed now. */
export function checkMembershipChange(change: MembershipChange, facts: MembershipFacts): void {
  if (change.length === 0) throw invalid("a membership change needs at least one step");
  if (change.length > MAX_STEPS) throw invalid(`a membership change may have at most ${MAX_STEPS} steps`);
  if (new Set(change.map(({ id }) => id)).size < change.length) {
    throw invalid("a node may appear only once in a membership change");
  }
  if (isJoint(facts.membership)) throw refusedWhileJoint();
  for (const step of change) checkStep(step, change, facts);
  checkQuorum(change, facts);
}

function checkStep(step: MembershipStep, change: MembershipChange, facts: MembershipFacts): void {
  const { membership } = facts;
  switch (step.type) {
    case "addVoter":
    case "addLearner":
      if (isMember(membership, step.id)) throw refused(`node ${step.id} is already a member`);
      checkAddress(step.id, step.address, change, facts);
      return;
    case "promote":
      if (isVoter(membership, step.id)) throw refused(`node ${step.id} is already a voter`);
      if (!isLearner(membership, step.id))
        throw refused(`node ${step.id} is not a learner: add it as one first`);
      if (step.address !== undefined) checkAddress(step.id, step.address, change, facts);
      checkCaughtUp(step.id, facts);
      return;
    case "demote":
      if (!isMember(membership, step.id)) throw refused(`node ${step.id} is not a member`);
      if (isLearner(membership, step.id)) throw refused(`node ${step.id} is already a learner`);
      if (step.address !== undefined) checkAddress(step.id, step.address, change, facts);
      return;
    case "remove":
      if (!isMember(membership, step.id)) throw refused(`node ${step.id} is not a member`);
      return;
    case "updateAddress":
      if (!isMember(membership, step.id)) throw refused(`node ${step.id} is not a member`);
      checkAddress(step.id, step.address, change, facts);
      return;
    default:
      assertNever(step);
  }
}

function checkAddress(
  id: NodeId,
  address: string,
  change: MembershipChange,
  { membership, addressProblem }: MembershipFacts,
): void {
  // A stored address may fail this check, and its member may keep it.
  if (!isSameAddress(membership.addresses.get(id), address)) requireAddress(id, address, addressProblem);
  for (const [owner, used] of membership.addresses) {
    if (isSameAddress(used, address) && owner !== id && !releasesAddress(owner, address, change)) {
      throw refused(`address ${address} belongs to node ${owner}`, {
        condition: "addressTaken",
        ownerId: owner,
      });
    }
  }
  const twice = change.find((step) => step.id !== id && isSameAddress(newAddressOf(step), address));
  if (twice !== undefined) throw invalid(`nodes ${id} and ${twice.id} have the same address ${address}`);
}

/** @throws RaftNodeError `invalidArgument` for an address that cannot be dialled */
export function requireAddress(
  id: NodeId,
  address: string,
  addressProblem: MembershipFacts["addressProblem"],
): void {
  if (address === "") throw invalid(`node ${id} needs an address, host:port`);
  const problem = addressProblem(address);
  if (problem !== undefined) throw invalid(`the address of node ${id}, ${problem}`);
}

/** Whether the change removes the address's owner or moves it to another address. */
function releasesAddress(owner: NodeId, address: string, change: MembershipChange): boolean {
  const step = change.find(({ id }) => id === owner);
  if (step === undefined) return false;
  const next = newAddressOf(step);
  return step.type === "remove" || (next !== undefined && !isSameAddress(next, address));
}

function newAddressOf(step: MembershipStep): string | undefined {
  return "address" in step ? step.address : undefined;
}

function checkCaughtUp(id: NodeId, facts: MembershipFacts): void {
  if (facts.force) return;
  const matched = facts.progress.find((peer) => peer.id === id)?.matched ?? 0n;
  const lag = facts.lastIndex - matched;
  if (matched === 0n || lag > BigInt(facts.maxLagEntries)) {
    throw refused(
      `learner ${id} has not caught up: it holds the log up to ${matched} of ${facts.lastIndex}; ` +
        "wait, or force it",
      { condition: "learnerBehind" },
    );
  }
}

/** The active voters must be a majority after the change, or the group could no longer commit. */
function checkQuorum(change: MembershipChange, facts: MembershipFacts): void {
  const voters = votersAfter(change, facts.membership);
  if (voters.size === 0) throw refused("a group needs at least one voter");
  const unchanged = change.every(({ type }) => type === "updateAddress" || type === "addLearner");
  if (facts.force || unchanged) return;
  const active = [...voters].filter((id) => facts.isActive(id));
  const needed = Math.floor(voters.size / 2) + 1;
  if (active.length < needed) {
    throw refused(
      `only ${active.length} of the ${voters.size} voters after the change respond, and ${needed} are needed; start ` +
        "the others first, add new ones as learners, or force it",
      { condition: "votersUnreachable" },
    );
  }
}

export function votersAfter(change: MembershipChange, membership: Membership): ReadonlySet<NodeId> {
  const voters = new Set(membership.voters);
  for (const { type, id } of change) {
    if (type === "addVoter" || type === "promote") voters.add(id);
    if (type === "remove" || type === "demote") voters.delete(id);
  }
  return voters;
}

/** Builds the proposal. Its context carries the new addresses and a unique request id. */
export function encodeMembershipChange(
  change: MembershipChange,
  membership: Membership,
  requestId: Uint8Array,
): ConfChangeV2 {
  const addresses = new Map<NodeId, string>();
  for (const step of change) {
    const address = newAddressOf(step);
    if (address !== undefined) addresses.set(step.id, address);
  }
  const context = create(MembershipContextSchema, { addresses: addressList(addresses), requestId });
  return create(ConfChangeV2Schema, {
    transition: ConfChangeTransition.Auto,
    changes: changesOf(change).map((step) => ({
      type: confChangeTypeOf(step, membership),
      nodeId: step.id,
    })),
    context: toBinary(MembershipContextSchema, context),
  });
}

/** Addresses travel in the context and need no Raft step. An extra step would only force joint consensus. */
function changesOf(change: MembershipChange): MembershipChange {
  const changing = change.filter(({ type }) => type !== "updateAddress");
  return changing.length > 0 ? changing : change.slice(0, 1);
}

function confChangeTypeOf(step: MembershipStep, membership: Membership): ConfChangeType {
  switch (step.type) {
    case "addVoter":
    case "promote":
      return ConfChangeType.AddNode;
    case "addLearner":
    case "demote":
      return ConfChangeType.AddLearnerNode;
    case "remove":
      return ConfChangeType.RemoveNode;
    case "updateAddress":
      // Adding a member in its current role changes only its address.
      return isLearner(membership, step.id) ? ConfChangeType.AddLearnerNode : ConfChangeType.AddNode;
    default:
      return assertNever(step);
  }
}

export function refused(message: string, facts?: ErrorFacts): RaftNodeError {
  return withFacts(new RaftNodeError("membershipRefused", message), facts);
}

export function refusedWhileJoint(): RaftNodeError {
  return refused("another change is pending: joint consensus is in progress", { condition: "changePending" });
}
