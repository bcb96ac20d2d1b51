// The groups of a process: opens, finds, removes and closes them. What becomes of one is nothing to the others.

import { existsSync } from "node:fs";
import { rm } from "node:fs/promises";
import { dirname } from "node:path";
import { type GroupId, sortedIds } from "../../../core/types.js";
import { NodeRemoved, RaftNodeError } from "../../../node/errors.js";
import { awaitsInitialState, hasInitialState } from "../../../node/membership/bootstrap-id.js";
import { acceptInvitation, type Invitation } from "../../../node/membership/readmission.js";
import type { StateMachine } from "../../../node/ports.js";
import { isDamage } from "../../../storage/storage-fault.js";
import { syncFolder } from "../../../storage/storage-files.js";
import { toError } from "../../../util/thrown.js";
import type { GroupSettings } from "../../group/group-options.js";
import type { GroupBootstrap } from "../../group/group-startup.js";
import { type OpenGroup, openGroup } from "../../group/open-group.js";
import { groupFolder, groupsWithFolder } from "../host-folder.js";
import type { HostProcess } from "../host-process.js";
import { shutdownGraceMs } from "../listeners.js";

/**
 * - `opening`: its state is not there yet.
 * - `running`
 * - `failed`: `error` says why. It does nothing any more, and can be opened again.
 */
export type GroupState = "opening" | "running" | "failed";

export interface HostedGroup<M extends StateMachine> {
  readonly id: GroupId;
  readonly state: GroupState;
  readonly error: Error | undefined;
  /** Undefined while it is opened or removed, and when that has failed. */
  readonly open: OpenGroup<M> | undefined;
}

interface Place<M extends StateMachine> {
  readonly id: GroupId;
  state: GroupState;
  error: Error | undefined;
  open: OpenGroup<M> | undefined;
  opening: Promise<OpenGroup<M>>;
}

/** Opened side by side when a process starts: most of the time goes to the disk. */
const MAX_CONCURRENT_OPENS = 16;
/** That peers can bring: each takes up memory and files. */
const MAX_GROUPS = 100_000;

export class HostedGroups<M extends StateMachine> {
  readonly #host: HostProcess;
  readonly #settingsOf: (id: GroupId) => GroupSettings<M>;
  readonly #places = new Map<GroupId, Place<M>>();
  readonly #removing = new Map<GroupId, Promise<void>>();
  /** When all that were found at the start had been opened, or could not be. */
  #openedMs: number | undefined;
  #isClosing = false;
  /** Why no group can go on. */
  #fatal: Error | undefined;
  #closing: Promise<void> | undefined;

  constructor(host: HostProcess, settingsOf: (id: GroupId) => GroupSettings<M>) {
    this.#host = host;
    this.#settingsOf = settingsOf;
    host.cleanup.add(() => this.#closeAll());
    void host.fatal.then((error) => {
      this.#fatal = error;
      for (const { open } of this.#places.values()) open?.started.node.fail(error);
    });
  }

  /**
   * Opens a group, or begins it; one that is open, or about to be, is the same for all callers. One that has failed is opened
   * anew, and so is one that waits for its members and is told them: a peer may have brought it, or a crash left it, before it
   * had begun.
   * @throws as `embedRaftNode`; StorageFault `removed`; why no group can go on
   */
  async open(id: GroupId, begin: GroupBootstrap): Promise<OpenGroup<M>> {
    const open = await this.#openOnce(id, begin);
    const { bootstrapId } = open.started.node.membership;
    if (begin.state === undefined || bootstrapId === undefined || hasInitialState(bootstrapId)) return open;
    throw new RaftNodeError(
      "invalidArgument",
      `group ${id} has already begun without an initial state, so the given state would be lost: use an id that is not in use`,
    );
  }

  async #openOnce(id: GroupId, begin: GroupBootstrap): Promise<OpenGroup<M>> {
    this.#requireOpen();
    await this.#removing.get(id);
    this.#requireOpen();
    const known = this.#places.get(id);
    if (known !== undefined && known.state !== "failed") {
      const open = await known.opening;
      if (!lacks(open, begin)) return open;
      // A caller that was told at the same time may have been quicker.
      if (this.#isClosing || this.#removing.has(id) || this.#places.get(id) !== known)
        return this.#openOnce(id, begin);
    }
    const opening = this.#open(id, begin, known);
    const place: Place<M> = { id, state: "opening", error: undefined, open: undefined, opening };
    this.#places.set(id, place);
    try {
      place.open = await opening;
      place.state = "running";
      void place.open.started.node.fatal.then((error) => fail(place, error));
      if (this.#fatal !== undefined) place.open.started.node.fail(this.#fatal);
      return place.open;
    } catch (error) {
      fail(place, error);
      // What never was a group here is none that has failed.
      if (!this.#host.logs.groupIds.includes(id)) this.#places.delete(id);
      throw error;
    }
  }

  /** Those that were found at the start are not all there yet. */
  get isOpening(): boolean {
    return this.#openedMs === undefined;
  }

  /** How long all of those have been open, or could not be opened; undefined: they are not all there yet. */
  get openForMs(): number | undefined {
    return this.#openedMs === undefined ? undefined : this.#host.clock.nowMs() - this.#openedMs;
  }

  /** Opens those that are on the disk. Whatever stands in the way of one is logged, and seen in `list`. */
  async openAll(): Promise<void> {
    const { logs, logger, network } = this.#host;
    await this.#removeLeftovers();
    const waiting = sortedIds(logs.groupIds).values();
    const openSome = async (): Promise<void> => {
      for (const id of waiting) {
        if (this.#fatal !== undefined) return;
        try {
          await this.open(id, { members: [] });
        } catch (error) {
          logger.error({ group: id.toString(), error }, "a group could not be opened; the others continue");
        }
      }
    };
    await Promise.all(Array.from({ length: MAX_CONCURRENT_OPENS }, openSome));
    network.identities.allOpen();
    this.#openedMs = this.#host.clock.nowMs();
  }

  /**
   * A peer has messages for a group that is not here: it is to be a member, and its leader sends it the state. What stands in the way
   * is logged, now and then: the peer tries again.
   */
  async join(id: GroupId, invitation?: Invitation): Promise<void> {
    const { logs, groupLoggers } = this.#host;
    if (this.isOpening || this.#isClosing || this.#removing.has(id)) return;
    const place = this.#places.get(id);
    if (place !== undefined && (id === 0n || !isObsolete(place.error))) return;
    const wasHere = place !== undefined || logs.isRemoved(id);
    if (wasHere && invitation === undefined) return;
    const logger = groupLoggers.of(id);
    if (this.#places.size >= MAX_GROUPS) {
      logger.warn(
        { groups: MAX_GROUPS },
        "rejected a new group from a peer: this process has as many groups as it may have",
      );
    } else if (logs.space !== "ok") {
      logger.warn({ space: logs.space }, "rejected a new group from a peer: the disk is full");
    } else {
      try {
        if (wasHere && invitation !== undefined)
          await this.#whileRemoving(id, () => this.#readmit(id, invitation));
        if (!logs.isRemoved(id)) await this.open(id, { members: [] });
      } catch (error) {
        logger.warn({ error }, "a new group from a peer could not be opened");
      }
    }
  }

  find(id: GroupId): HostedGroup<M> | undefined {
    return this.#places.get(id);
  }

  list(): readonly HostedGroup<M>[] {
    return sortedIds(this.#places.keys()).flatMap((id) => this.#places.get(id) ?? []);
  }

  /** Leaves a tombstone, so that only an invitation brings the group back. It can be repeated. */
  remove(id: GroupId): Promise<void> {
    return this.#removing.get(id) ?? this.#whileRemoving(id, () => this.#remove(id));
  }

  /** The group is not opened meanwhile. */
  #whileRemoving(id: GroupId, work: () => Promise<void>): Promise<void> {
    const removing = work().finally(() => this.#removing.delete(id));
    this.#removing.set(id, removing);
    return removing;
  }

  /** Deletes what is left of the old replica, and gives the group an empty log unless the invitation is outdated. */
  async #readmit(id: GroupId, invitation: Invitation): Promise<void> {
    const { logs, groupLoggers, options } = this.#host;
    const logger = groupLoggers.of(id);
    const fields = { leader: invitation.leader.toString(), term: invitation.term, index: invitation.index };
    await this.#remove(id);
    const tombstone = logs.tombstoneOf(id);
    if (tombstone === undefined) return;
    const log = acceptInvitation(invitation, tombstone);
    if (log === undefined) {
      logger.warn(
        fields,
        "ignored an invitation to a group: it is older than the log of the replica that was deleted here",
      );
      return;
    }
    // The old state must not reappear beside the new log after a power failure.
    const groupsFolder = dirname(groupFolder(options.dataDir, id));
    if (existsSync(groupsFolder)) await syncFolder(groupsFolder);
    await logs.readmitGroup(id, log);
    logger.info(fields, "this process was added to the group again, and starts an empty replica");
  }

  /** Transfers leadership of all groups that are led here, lets open calls end, and closes the process with all its groups. */
  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  async #close(): Promise<void> {
    this.#isClosing = true;
    const open = this.list().flatMap((group) => group.open ?? []);
    await Promise.all(open.map(({ started }) => started.node.handOver()));
    const graceMs = shutdownGraceMs(this.#host.options);
    await Promise.all(open.map(({ started }) => started.calls.drain(graceMs)));
    await this.#host.cleanup.run(this.#host.logger);
  }

  async #open(id: GroupId, begin: GroupBootstrap, before: Place<M> | undefined): Promise<OpenGroup<M>> {
    await before?.open?.close();
    return openGroup(this.#host, id, this.#settingsOf(id), begin);
  }

  async #remove(id: GroupId): Promise<void> {
    this.#requireOpen();
    if (id === 0n) {
      throw new RaftNodeError(
        "invalidArgument",
        "group 0 cannot be removed: delete the data folder of the process instead",
      );
    }
    const { logs, options } = this.#host;
    // One that was begun in this turn, before this, has its place only then.
    await Promise.resolve();
    const place = this.#places.get(id);
    const open = await place?.opening.catch(() => undefined);
    await open?.started.node.handOver();
    // Calls to it are answered from now on as for a group that is not here.
    if (place !== undefined) place.open = undefined;
    await open?.close();
    try {
      await logs.removeGroup(id);
    } catch (error) {
      if (place !== undefined) fail(place, error);
      throw error;
    }
    this.#places.delete(id);
    await rm(groupFolder(options.dataDir, id), { recursive: true, force: true });
  }

  /** A crash may have come between the tombstone of a group and the end of its files. What cannot be deleted does no harm. */
  async #removeLeftovers(): Promise<void> {
    const { logs, logger, options } = this.#host;
    const logFailure = (error: unknown) => {
      logger.warn({ error }, "files of a removed group could not be deleted; the next start tries again");
    };
    const ids = await groupsWithFolder(options.dataDir).catch(logFailure);
    for (const id of ids ?? []) {
      if (logs.isRemoved(id))
        await rm(groupFolder(options.dataDir, id), { recursive: true, force: true }).catch(logFailure);
    }
  }

  async #closeAll(): Promise<void> {
    this.#isClosing = true;
    await Promise.allSettled(this.#removing.values());
    const open = await Promise.all(
      [...this.#places.values()].map(({ opening }) => opening.catch(() => undefined)),
    );
    await Promise.all(open.map((group) => group?.close()));
  }

  #requireOpen(): void {
    if (this.#isClosing) throw new RaftNodeError("nodeStopped", "this process is shutting down");
    if (this.#fatal !== undefined) throw this.#fatal;
  }
}

/** Whether a replica that failed with this error has no data worth keeping, so that a new one may replace it. */
function isObsolete(error: Error | undefined): boolean {
  return error instanceof NodeRemoved || isDamage(error);
}

function fail(place: Pick<Place<StateMachine>, "state" | "error">, error: unknown): void {
  place.error = toError(error);
  place.state = "failed";
}

/** Whether the replica still needs the members or the state that it is given now. */
function lacks<M extends StateMachine>({ started }: OpenGroup<M>, begin: GroupBootstrap): boolean {
  if (begin.members.length === 0) return false;
  const { membership, lastIndex } = started.node.status();
  if (membership.voters.length === 0) return true;
  return begin.state !== undefined && awaitsInitialState(membership.bootstrapId, lastIndex);
}
