// Keeps the store's records of the members up to date. Each node publishes its own name and client address. The leader records
// alarms, promotes the learners that were added as future voters, and deletes the records of former members.

import type { KvMember, KvMemberProfile } from "../gen/records/store_pb.js";
import type { NodeId } from "../raft/core/types.js";
import { isMember, isVoter } from "../raft/runtime/membership/membership.js";
import type { RaftGroup } from "../server/embedded-node.js";
import type { Clock } from "../util/clock.js";
import { encodeMemberChange } from "./kv/commands/kv-command.js";
import { formatWith, hasFeature } from "./kv/kv-formats.js";
import type { KvStateMachine } from "./kv/kv-state-machine.js";

export type MemberProfile = Pick<KvMemberProfile, "name" | "clientAddress">;

export interface MemberRecordsOptions
  extends Pick<RaftGroup<KvStateMachine>, "node" | "stateMachine" | "formats" | "write" | "logger"> {
  /** Returns the profile of this node, given its address in the membership. */
  readonly profileAt: (address: string) => MemberProfile;
  readonly clock: Clock;
}

const CHECK_INTERVAL_MS = 500;

/** Returns the name of a member that has not been given one. */
export function defaultMemberName(id: NodeId): string {
  return `node-${id}`;
}

/** Runs until the node stops. A check that finds nothing to do sends no message. */
export function maintainMemberRecords(options: MemberRecordsOptions): void {
  const { node, stateMachine, clock, logger } = options;
  let isChecking = false;
  const check = async (): Promise<void> => {
    if (isChecking) return;
    isChecking = true;
    const records = node.isLeader ? stateMachine.members.records : [];
    const steps = [
      publish(options),
      recordAlarms(options),
      ...records.map((record) => maintain(record, options)),
    ];
    // The next check repeats whatever has failed.
    for (const step of await Promise.allSettled(steps)) {
      if (step.status === "rejected")
        logger.debug({ error: step.reason }, "a member's record is not up to date");
    }
    isChecking = false;
  };
  void node.stopped.then(clock.every(CHECK_INTERVAL_MS, () => void check()));
}

async function publish({
  node,
  stateMachine,
  formats,
  write,
  profileAt,
}: MemberRecordsOptions): Promise<void> {
  const { id, membership } = node;
  const address = membership.addresses.get(id);
  if (address === undefined || node.leaderId === undefined) return;
  const own = profileAt(address);
  // A learner publishes even the default profile, which shows that it has started.
  const implied = isVoter(membership, id) ? { name: defaultMemberName(id), clientAddress: "" } : undefined;
  const known = stateMachine.members.get(id)?.profile ?? implied;
  if (known?.name === own.name && known.clientAddress === own.clientAddress) return;
  if (node.isLeader) await formats.require(formatWith("memberRecords"));
  if (!hasFeature(stateMachine.commandFormats.allowed, "memberRecords")) return;
  await write(encodeMemberChange({ id, change: { case: "publish", value: own } }), { alwaysForward: true });
}

/** The leader records the alarms, because a node without space applies no entries, and so cannot tell what it may write. */
async function recordAlarms({ node, stateMachine, formats }: MemberRecordsOptions): Promise<void> {
  const { members, commandFormats } = stateMachine;
  if (!node.isLeader || !hasFeature(commandFormats.allowed, "spaceAlarms")) return;
  const differs = (id: NodeId, isShort: boolean): boolean =>
    (members.get(id)?.isSpaceShort === true) !== isShort;
  const { progress, space } = node.status();
  // A follower's responses only say that it declines leadership, which can have other causes.
  const isInDoubt = progress.some(
    ({ id, recentActive }) => id !== node.id && recentActive && differs(id, !node.internals.hasFreeSpace(id)),
  );
  const found = new Map([[node.id, space !== "ok"]]);
  for (const { id, metrics } of isInDoubt ? await formats.survey() : [])
    if (metrics !== undefined) found.set(id, metrics.outOfSpace);
  for (const [id, value] of found) {
    if (differs(id, value))
      await node.propose(encodeMemberChange({ id, change: { case: "spaceShort", value } }), {
        essential: true,
      });
  }
}

async function maintain({ id, profile, promote }: KvMember, { node }: MemberRecordsOptions): Promise<void> {
  if (!isMember(node.membership, id)) {
    await node.propose(encodeMemberChange({ id, change: { case: "forget", value: true } }), {
      essential: true,
    });
  } else if (promote && profile !== undefined) {
    if (!isVoter(node.membership, id)) await node.promote(id);
    await node.propose(encodeMemberChange({ id, change: { case: "promote", value: false } }));
  }
}
