// Tracks the data folder identities of a process and its peers across all groups (see MemberIdentities). The term reported for a
// folder is the term of group 0 plus the folder's epoch, which stands for all other groups.

import { create } from "@bufbuild/protobuf";
import { ConfStateSchema } from "../../../gen/eraftpb_pb.js";
import type { Report } from "../../../protocol/folder-records.js";
import type { GroupId, NodeId, Term } from "../../../raft/core/types.js";
import {
  BOOTSTRAP_TERM,
  type Membership,
  memberIds,
  membershipOf,
} from "../../../raft/runtime/membership/membership.js";
import type { Clock } from "../../../util/clock.js";
import type { Logger } from "../../../util/logger.js";
import { GROUP_ZERO, roleOf } from "../../group-zero.js";
import { FolderEpoch } from "./folder-epoch.js";
import { MemberIdentities, type Rejection } from "./member-identities.js";

export interface HostIdentitiesOptions {
  /** The log's folder. A process that loses it gets a new store identity. */
  readonly dir: string;
  readonly self: NodeId;
  /** Whether the folder contains group 0, open or not. */
  readonly hasGroup0: boolean;
  /** Whether it contains any other group. Default false. */
  readonly hasOtherGroups?: boolean | undefined;
  readonly clock: Pick<Clock, "nowMs">;
  readonly logger: Logger;
}

interface KnownGroup {
  readonly membership: Membership;
  readonly durableTerm: () => Term;
}

/** The groups whose terms cannot be read, because they were closed or may fail to open. */
interface ClosedGroups {
  mayHaveElected: boolean;
}

export class HostIdentities {
  readonly #identities: MemberIdentities;
  readonly #groups: Map<GroupId, KnownGroup>;
  /** The number of groups that each node is a member of. */
  readonly #groupsOf = new Map<NodeId, number>();
  /** The members known before startup. They count as members until all groups are open. */
  #knownBefore: readonly NodeId[];

  private constructor(
    identities: MemberIdentities,
    private readonly epoch: FolderEpoch,
    groups: Map<GroupId, KnownGroup>,
    private readonly closedGroups: ClosedGroups,
  ) {
    this.#identities = identities;
    this.#groups = groups;
    this.#knownBefore = [...identities.members];
    this.#count(this.#knownBefore, 1);
  }

  /** @throws StorageFault if a file is invalid, or a file system error */
  static async open(options: HostIdentitiesOptions): Promise<HostIdentities> {
    const groups = new Map<GroupId, KnownGroup>();
    // The epoch stays 0 until a group has held an election.
    const terms = () =>
      [...groups]
        .flatMap(([id, { durableTerm }]) => (roleOf(id).definesCluster ? [] : durableTerm()))
        .filter((term) => term > BOOTSTRAP_TERM);
    const epoch = await FolderEpoch.open({ ...options, terms });
    /** The last known term of group 0. Undefined until the group has been opened. */
    let term = options.hasGroup0 ? undefined : 0n;
    const durableTerm = (): Term | undefined => {
      // Keep the last term after the group is closed.
      term = groups.get(GROUP_ZERO)?.durableTerm() ?? term;
      return term === undefined ? undefined : term + epoch.current;
    };
    const closedGroups: ClosedGroups = { mayHaveElected: options.hasOtherGroups === true };
    // The epoch follows an election only after some seconds.
    const hasUncountedElection = (): boolean => closedGroups.mayHaveElected || terms().length > 0;
    const identities = await MemberIdentities.open({ ...options, durableTerm, hasUncountedElection });
    return new HostIdentities(identities, epoch, groups, closedGroups);
  }

  isMember(id: NodeId): boolean {
    return this.#groupsOf.has(id);
  }

  /** What this process knows, including its own folder. */
  get report(): Report {
    return this.#identities.report;
  }

  get knowsAllMembers(): boolean {
    return this.#identities.knowsAllMembers;
  }

  /** The peer whose report has suspended this process, if any. */
  get suspendedBy(): NodeId | undefined {
    return this.#identities.suspendedBy;
  }

  /** Call this once all groups found on disk are open. */
  allOpen(): void {
    const before = this.#knownBefore;
    this.#knownBefore = [];
    if (this.#count(before, -1)) this.#publishMembers();
  }

  /** Records the current members of a group. */
  adopt(id: GroupId, membership: Membership, durableTerm: () => Term): void {
    const before = this.#groups.get(id);
    this.#groups.set(id, { membership, durableTerm });
    const joined = this.#count(memberIds(membership), 1);
    const left = before !== undefined && this.#count(memberIds(before.membership), -1);
    if (joined || left || roleOf(id).definesCluster) this.#publishMembers();
  }

  /** Forgets a group that was closed. Its members stay known until the next membership update. */
  forget(id: GroupId): void {
    const before = this.#groups.get(id);
    this.#groups.delete(id);
    if (before === undefined) return;
    this.#count(memberIds(before.membership), -1);
    this.closedGroups.mayHaveElected = true;
  }

  /** Returns the header that is sent with every request to another process. */
  identityHeader(): string {
    return this.#identities.identityHeader();
  }

  verifyPeer(from: NodeId, identityHeader: string): Rejection | undefined {
    return this.#identities.verifyPeer(from, identityHeader);
  }

  verifyRejection(from: NodeId, identityHeader: string): Rejection | undefined {
    return this.#identities.verifyRejection(from, identityHeader);
  }

  /** Resolves when all pending writes are durable. */
  async close(): Promise<void> {
    await Promise.all([this.epoch.idle(), this.#identities.close()]);
  }

  #publishMembers(): void {
    const confState = create(ConfStateSchema, { voters: [...this.#groupsOf.keys()] });
    const index = this.#groups.get(GROUP_ZERO)?.membership.index ?? 0n;
    this.#identities.adopt(membershipOf(confState, index, new Map()));
  }

  /** Returns whether a member has joined its first group, or left its last one. */
  #count(members: readonly NodeId[], change: 1 | -1): boolean {
    let isChanged = false;
    for (const id of members) {
      const groups = (this.#groupsOf.get(id) ?? 0) + change;
      if (groups === 0) this.#groupsOf.delete(id);
      else this.#groupsOf.set(id, groups);
      if (groups === 0 || (groups === 1 && change === 1)) isChanged = true;
    }
    return isChanged;
  }
}
