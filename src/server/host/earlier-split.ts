// Up to version 0.15.0, the id of a split's new group was in the command. Logs still hold such commands, and a member with that
// version may still write one. Each must create the same group on every member, whichever version applies it.

import { createHash, hash } from "node:crypto";
import { rm } from "node:fs/promises";
import { join } from "node:path";
import type { ProbeGroupResponse } from "../../gen/raftnode/host_pb.js";
import type { GroupId } from "../../raft/core/types.js";
import { NO_BOOTSTRAP_ID } from "../../raft/runtime/bootstrap/bootstrap-id.js";
import type { StateMachine } from "../../raft/runtime/ports/state-machine.js";
import type { SnapshotBody } from "../group/group-startup.js";
import type { StartedNode } from "../group/start-node.js";
import { groupFolder } from "../process/host-folder.js";
import type { Directory } from "./directory/directory.js";
import { type ChildGroup, SplitFailed, type SplitParts } from "./groups/split.js";
import { CALL, callEach } from "./place-group.js";

interface EarlierSplitParts<M extends StateMachine> extends Omit<SplitParts<M>, "earlier"> {
  readonly directory: Pick<Directory, "deletionOf">;
  /** Opens a new state machine in a folder. */
  readonly openMachine: (id: GroupId, dir: string) => StateMachine | Promise<StateMachine>;
}

/** A program may keep its state machines by group id, so the one that only shows an empty state does not get a real group's. */
const SCRATCH_GROUP = 2n ** 64n - 1n;
const RANDOM_BITS = 48;
const LEADING_BIT = 0x8000;

export class EarlierSplits<M extends StateMachine> {
  constructor(private readonly parts: EarlierSplitParts<M>) {}

  /**
   * The library cannot read a command, so it cannot tell that a program has left out the id in it. It knows only where such commands
   * may be: in the logs of members that run version 0.15.0, or have applied a split with it.
   */
  async requireNone(child: ChildGroup): Promise<void> {
    const { host, groups } = this.parts;
    const { id, parent, index, bootstrapId } = child;
    if (host.logs.hasStarted(id) || host.logs.isRemoved(id) || groups.isDeleted(id)) return;
    const [own, others] = await Promise.all([host.splits.lastEarlierIndex(parent), this.#probeOthers(child)]);
    if (others.some((found) => found.bootstrapId === bootstrapId)) return;
    const passId = `If the command at index ${index} contains an id for the new group, apply must pass it to splitGroup as child`;
    if (own >= index || others.some(({ lastEarlierSplit = 0n }) => lastEarlierSplit >= index)) {
      const problem = "version 0.15.0 may have applied this command, and created a group with another id";
      throw new SplitFailed(id, `${problem}. ${passId}. If it contains none, pass ${id}n for this command`);
    }
    if (others.some(({ lastEarlierSplit }) => lastEarlierSplit === undefined)) {
      const problem = "a member runs version 0.15.0, which would create a group with another id";
      throw new SplitFailed(
        id,
        `${problem}. ${passId}. If it contains none, upgrade every node, and restart this one`,
      );
    }
  }

  /** Applies a command that contains its id, and refuses it wherever version 0.15.0 does. */
  async repeat(
    child: ChildGroup,
    started: StartedNode,
    state: SnapshotBody,
    create: (state: SnapshotBody) => Promise<void>,
  ): Promise<void> {
    const { splits } = this.parts.host;
    const { parent, id, index } = child;
    const mustMatch = isFirstApplication(started) || splits.isRefused(parent, id);
    if (!isRandomChildId(parent, id) && !(await this.#isCreated(child)))
      await this.#refuse(child, "the program has chosen this id, and another group may have it");
    const part = digested(state);
    await create(part.body);
    if (mustMatch) await this.#requireFirstPart(child, await part.digest());
    await splits.noteEarlier(parent, index);
  }

  async #requireFirstPart(child: ChildGroup, digest: string): Promise<void> {
    if (!this.#isOwnChild(child)) await this.#refuse(child, "another group has or had this id");
    const isSecond = (await this.parts.host.splits.firstPart(child.parent, child.id, digest)) !== digest;
    // A command that a client has retried finds nothing left to move.
    if (isSecond && !(await this.#isEmptyPart(child, digest)))
      await this.#refuse(child, "an earlier command has given another part to this id");
  }

  /** Version 0.14.0 accepted any id. Such a command keeps it if this node or another member has the group. */
  async #isCreated(child: ChildGroup): Promise<boolean> {
    const { host, groups } = this.parts;
    const { id, bootstrapId } = child;
    // A local replica is compared with the expected group afterwards.
    if (host.logs.hasStarted(id) || host.logs.isRemoved(id) || groups.isDeleted(id)) return true;
    // A replica that version 0.14.0 has removed has no bootstrap id.
    return (await this.#probeOthers(child)).some((found) =>
      found.bootstrapId === NO_BOOTSTRAP_ID ? found.deleted : found.bootstrapId === bootstrapId,
    );
  }

  /** Returns the responses of the members that run. The parent applies nothing meanwhile, so it does not wait for a silent one. */
  async #probeOthers({ id: group, parent, members }: ChildGroup): Promise<readonly ProbeGroupResponse[]> {
    const { host, groups } = this.parts;
    const { liveness } = host.network.transport;
    const hasJustStarted = (groups.openForMs ?? 0) < CALL.timeoutMs;
    const others = members.filter(
      ({ id }) => id !== host.options.id && (hasJustStarted || liveness.isAlive(id)),
    );
    const { responses } = await callEach(host, others, (client, recipient) =>
      client.probeGroup({ recipient, group, parent }, CALL),
    );
    return responses;
  }

  /** The new group may be here already, or even be removed, because other members have applied the command earlier. */
  #isOwnChild({ id, bootstrapId }: ChildGroup): boolean {
    const { host, groups, directory } = this.parts;
    const found =
      host.logs.tombstoneOf(id) ?? groups.find(id)?.open?.started.node.membership ?? directory.deletionOf(id);
    return (found?.bootstrapId ?? bootstrapId) === bootstrapId;
  }

  /** Only the state machine knows how it writes an empty state, so a new one is asked. If that fails, the part counts as data. */
  async #isEmptyPart({ parent, id }: ChildGroup, digest: string): Promise<boolean> {
    const { host, openMachine } = this.parts;
    const empty = createHash("sha256");
    if (empty.copy().digest("hex") === digest) return true;
    const dir = join(groupFolder(host.options.dataDir, parent), `empty-state-${id}`);
    try {
      const machine = await openMachine(SCRATCH_GROUP, dir);
      try {
        const snapshot = await machine.snapshot();
        await snapshot.write(async (chunk) => void empty.update(chunk)).finally(() => snapshot.release());
      } finally {
        await machine.close();
      }
      return empty.digest("hex") === digest;
    } catch (error) {
      host.groupLoggers.of(parent).warn({ error }, "a part could not be compared with an empty state");
      return false;
    } finally {
      await rm(dir, { recursive: true, force: true });
    }
  }

  async #refuse({ parent, id, derivedId }: ChildGroup, problem: string): Promise<never> {
    await this.parts.host.splits.refuse(parent, id);
    throw new SplitFailed(
      id,
      `${problem}, so the part that moves would be lost: if another member has completed this split, start that member and ` +
        `restart this node. If none has, make apply pass ${derivedId}n as child for this command on every node, and restart them`,
    );
  }
}

/** Version 0.15.0 gave a program 48 random bits, behind 16 that are a checksum with the parent's id. */
function isRandomChildId(parent: GroupId, id: GroupId): boolean {
  const random = BigInt.asUintN(RANDOM_BITS, id);
  const checksum = hash("sha256", `${parent} ${random}`, "buffer").readUInt16BE() | LEADING_BIT;
  return id >> BigInt(RANDOM_BITS) === BigInt(checksum);
}

/**
 * A command that is applied again may meet other members than the first time, and a new group that has since been restored from a
 * backup. So it cannot recognize the group that it has created.
 */
function isFirstApplication({ node, lastIndexAtStart }: StartedNode): boolean {
  return node.applied >= lastIndexAtStart && node.applied >= node.membership.index;
}

/** A stream can be read only once, so `digest` reads whatever the new group has not. */
function digested(state: SnapshotBody): { readonly body: SnapshotBody; digest(): Promise<string> } {
  const sum = createHash("sha256");
  async function* chunks(): AsyncGenerator<Uint8Array> {
    for await (const chunk of state instanceof Uint8Array ? [state] : state) {
      sum.update(chunk);
      yield chunk;
    }
  }
  const body = chunks();
  const digest = async (): Promise<string> => {
    while ((await body.next()).done !== true);
    return sum.digest("hex");
  };
  return { body, digest };
}
