// Splits a group: the parent's `apply` hands a part of its state to a new group with the same members.

import { createHash } from "node:crypto";
import { rm } from "node:fs/promises";
import { join } from "node:path";
import type { GroupId, LogIndex, NodeId } from "../../../raft/core/types.js";
import {
  type BootstrapId,
  bootstrapIdOf,
  splitStateId,
} from "../../../raft/runtime/bootstrap/bootstrap-id.js";
import type { InitialMember } from "../../../raft/runtime/bootstrap/initialize.js";
import { invalid } from "../../../raft/runtime/errors.js";
import type { Membership } from "../../../raft/runtime/membership/membership.js";
import type { StateMachine } from "../../../raft/runtime/ports/state-machine.js";
import { messageOf } from "../../../util/thrown.js";
import type { GroupBootstrap, SnapshotBody } from "../../group/group-startup.js";
import type { GroupKind } from "../../group/kinds/group-kind.js";
import type { StartedNode } from "../../group/start-node.js";
import { roleOf } from "../../group-zero.js";
import { groupFolder } from "../../process/host-folder.js";
import type { HostProcess } from "../../process/host-process.js";
import { newChildId } from "./child-id.js";
import type { HostedGroups } from "./hosted-groups.js";

export interface ChildGroup {
  readonly id: GroupId;
  readonly members: readonly InitialMember[];
  readonly bootstrapId: BootstrapId;
}

export interface Split {
  readonly parent: GroupId;
  readonly id: GroupId;
  readonly state: SnapshotBody;
  /** Returns the record of the new group's id, if a group with that id is deleted in the whole cluster. */
  readonly deletion?: () => { readonly bootstrapId: bigint } | undefined;
  /** Whether no other group can have the id. Default: the caller knows that. */
  readonly ownsId?: (child: ChildGroup) => Promise<boolean>;
  /** Opens a new state machine in a folder. */
  readonly openMachine?: (id: GroupId, dir: string) => StateMachine | Promise<StateMachine>;
}

/** A program may keep its state machines by group id, so the one that only shows an empty state does not get a real group's. */
const SCRATCH_GROUP = 2n ** 64n - 1n;

/** The ids that were made during a parent's call of `apply` after this index. No command of that call can contain one. */
const idsOfApply = new WeakMap<StartedNode, { readonly applied: LogIndex; readonly ids: Set<GroupId> }>();

/** Fails a parent whose new group could not be created. Its own files are intact, whatever the cause says. */
class SplitFailed extends Error {
  override readonly name = "SplitFailed";

  constructor(id: GroupId, cause: unknown) {
    super(`the split into group ${id} failed: ${messageOf(cause)}`, { cause });
  }
}

/** A state machine that awaits a split may wrap its error. */
export function isSplitFailure(error: unknown): boolean {
  return error instanceof SplitFailed || (error instanceof Error && error.cause instanceof SplitFailed);
}

/** Keeps a state machine from making the id for its split when it is created. Each member would move the part into another group. */
export class ConstructorGuard {
  /** The groups whose state machines are being created. */
  readonly #creating = new Set<GroupId>();

  watch<M extends StateMachine>(id: GroupId, kind: GroupKind<M>): GroupKind<M> {
    const openStateMachine = async (dir: string): Promise<M> => {
      this.#creating.add(id);
      try {
        return await kind.openStateMachine(dir);
      } finally {
        this.#creating.delete(id);
      }
    };
    return { ...kind, openStateMachine };
  }

  refuseChildId(parent: GroupId): void {
    if (!this.#creating.has(parent)) return;
    throw invalid(
      `the state machine of group ${parent} is being created, and each member would get another id: call ` +
        `host.newChildId(${parent}) just before you propose a split, and put the id into the command`,
    );
  }
}

/** See `RaftHost.newChildId`. */
export function idForSplit<M extends StateMachine>(groups: HostedGroups<M>, parent: GroupId): GroupId {
  const id = newChildId(parent);
  const started = groups.find(parent)?.open?.started;
  if (started?.node.internals.isApplying === true) idsOfThisApply(started).add(id);
  return id;
}

function idsOfThisApply(started: StartedNode): Set<GroupId> {
  const { applied } = started.node;
  const known = idsOfApply.get(started);
  const ids = known?.applied === applied ? known.ids : new Set<GroupId>();
  idsOfApply.set(started, { applied, ids });
  return ids;
}

/**
 * The parent's command does not count as applied before the new group is durable, so a crash repeats the split.
 * @throws RaftNodeError `invalidArgument`, at once, unless the parent is applying commands
 */
export function splitGroup<M extends StateMachine>(
  host: HostProcess,
  groups: HostedGroups<M>,
  split: Split,
): Promise<void> {
  const { parent, id } = split;
  if (id === parent || roleOf(id).isPermanent)
    throw invalid(
      `group ${parent} cannot be split into group ${id}: take the id from host.newChildId(${parent})`,
    );
  const started = groups.find(parent)?.open?.started;
  if (started === undefined) throw invalid(`group ${parent} is not open on this node`);
  return started.node.internals.extendApply(async () => {
    const members = membersOfChild(started.node.membership);
    if (!members.some((member) => member.id === host.options.id)) return;
    const mustMatch = isFirstApplication(started) || host.splits.isRefused(parent, id);
    const part = digested(split.state);
    const child: ChildGroup = { id, members, bootstrapId: bootstrapIdOfChild(parent, members) };
    if (idsOfThisApply(started).has(id))
      await refuse(host, split, "apply has called host.newChildId itself, and each member has another id");
    if ((await split.ownsId?.(child)) === false)
      await refuse(
        host,
        split,
        `this id is not from host.newChildId(${parent}), and another group may have it`,
      );
    const { pendingJumps } = started.node.membership;
    await createChild(host, groups, { ...split, state: part.body }, { members, pendingJumps });
    if (!mustMatch) return;
    if (!isOwnChild(host, groups, split, child))
      await refuse(host, split, "another group has or had this id");
    const digest = await part.digest();
    const isSecond = (await host.splits.firstPart(parent, id, digest)) !== digest;
    // A command that a client has retried finds nothing left to move.
    if (isSecond && !(await isEmptyPart(host, split, digest)))
      await refuse(host, split, "an earlier command has given another part to this id");
  });
}

/** A stream can be read only once, so `digest` reads whatever the new group has not. */
function digested(state: SnapshotBody): { readonly body: SnapshotBody; digest(): Promise<string> } {
  const hash = createHash("sha256");
  async function* chunks(): AsyncGenerator<Uint8Array> {
    for await (const chunk of state instanceof Uint8Array ? [state] : state) {
      hash.update(chunk);
      yield chunk;
    }
  }
  const body = chunks();
  const digest = async (): Promise<string> => {
    while ((await body.next()).done !== true);
    return hash.digest("hex");
  };
  return { body, digest };
}

/** Only the state machine knows how it writes an empty state, so a new one is asked. If that fails, the part counts as data. */
async function isEmptyPart(
  host: HostProcess,
  { parent, id, openMachine }: Split,
  digest: string,
): Promise<boolean> {
  const hash = createHash("sha256");
  if (hash.copy().digest("hex") === digest) return true;
  const dir = join(groupFolder(host.options.dataDir, parent), `empty-state-${id}`);
  try {
    const machine = await openMachine?.(SCRATCH_GROUP, dir);
    try {
      const snapshot = await machine?.snapshot();
      await snapshot?.write(async (chunk) => void hash.update(chunk)).finally(() => snapshot.release());
    } finally {
      await machine?.close();
    }
    return hash.digest("hex") === digest;
  } catch (error) {
    host.groupLoggers.of(parent).warn({ error }, "a part could not be compared with an empty state");
    return false;
  } finally {
    await rm(dir, { recursive: true, force: true });
  }
}

async function refuse({ splits }: HostProcess, { parent, id }: Split, problem: string): Promise<never> {
  await splits.refuse(parent, id);
  throw new SplitFailed(
    id,
    `${problem}, so the part that moves would be lost: if another member has completed this split, start that member and restart this node. If none has, call host.newChildId(${parent}) once, make apply pass that constant for this command on every node, and restart them`,
  );
}

/**
 * A command that is applied again may meet other members than the first time, and a new group that has since been restored from a
 * backup. So it cannot recognize the group that it has created.
 */
function isFirstApplication({ node, lastIndexAtStart }: StartedNode): boolean {
  return node.applied >= lastIndexAtStart && node.applied >= node.membership.index;
}

/** The new group may be here already, or even be removed, because other members have applied the command earlier. */
function isOwnChild<M extends StateMachine>(
  { logs }: HostProcess,
  groups: HostedGroups<M>,
  { deletion }: Split,
  { id, bootstrapId }: ChildGroup,
): boolean {
  const found = logs.tombstoneOf(id) ?? groups.find(id)?.open?.started.node.membership ?? deletion?.();
  return (found?.bootstrapId ?? bootstrapId) === bootstrapId;
}

function bootstrapIdOfChild(parent: GroupId, members: readonly InitialMember[]): BootstrapId {
  const idsOf = (learner: boolean): NodeId[] =>
    members.flatMap((each) => (each.learner === learner ? each.id : []));
  return bootstrapIdOf({ voters: idsOf(false), learners: idsOf(true) }, splitStateId(parent));
}

async function createChild<M extends StateMachine>(
  { logs, groupLoggers }: HostProcess,
  groups: HostedGroups<M>,
  { parent, id, state }: Split,
  inherited: Pick<GroupBootstrap, "members" | "pendingJumps">,
): Promise<void> {
  if (logs.isRemoved(id) || groups.isDeleted(id)) return;
  try {
    await groups.open(id, { ...inherited, state, stateId: splitStateId(parent), isSplit: true });
  } catch (error) {
    // Once the new group's state is on disk, its failure does not fail the parent.
    const isOwnFailure = groups.find(id)?.state === "failed" && logs.hasStarted(id);
    if (!isOwnFailure && !logs.isRemoved(id)) throw new SplitFailed(id, error);
    groupLoggers
      .of(id)
      .warn({ error, parent: parent.toString() }, "a group that was split off could not be opened");
  }
}

/** A membership change that is in progress counts as completed. */
function membersOfChild({ voters, learners, learnersNext, addresses }: Membership): readonly InitialMember[] {
  const member = (id: NodeId, learner: boolean): InitialMember => ({
    id,
    address: addresses.get(id) ?? "",
    learner,
  });
  return [
    ...voters.map((id) => member(id, false)),
    ...[...learners, ...learnersNext].map((id) => member(id, true)),
  ];
}
