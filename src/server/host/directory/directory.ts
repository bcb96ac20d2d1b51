// This process's copy of the process directory. Copies are exchanged during operations, status queries and the creation of
// groups, so an idle cluster spends nothing on them. See docs/internals/decisions/0028.

import { create, equals, fromJsonString, toJsonString } from "@bufbuild/protobuf";
import {
  type DirectoryEntry,
  DirectoryEntrySchema,
  type GroupDeletion,
  type ProcessDirectory,
  ProcessDirectorySchema,
  ProcessState,
} from "../../../gen/raftnode/host_pb.js";
import { deletedGroups } from "../../../protocol/host-reports.js";
import { type GroupId, type NodeId, sortedIds } from "../../../raft/core/types.js";
import { invalid } from "../../../raft/runtime/errors.js";
import { requireDialable } from "../../../rpc/dialing/address.js";
import type { Logger } from "../../../util/logger.js";
import { SerialQueue } from "../../../util/serial-queue.js";
import { DurableTextFile } from "../../files/durable-text-file.js";
import { roleOf } from "../../group-zero.js";
import { advertisedAddress } from "../../process/addresses.js";
import { directoryFile } from "../../process/host-folder.js";
import type { HostProcess } from "../../process/host-process.js";
import { type MemberList, readId } from "../../process/node-options.js";
import { MAX_ZONE_LENGTH, mergeDeletions, mergeEntries, mergeSummaries, newerOperation } from "./entries.js";

export interface DirectoryOptions {
  readonly zone: string;
  /** The processes that the application has named. */
  readonly seeds: ReadonlyMap<NodeId, string>;
  /** Returns this process's address in its groups' memberships, if it has one. */
  readonly memberAddress: () => string | undefined;
}

type DirectoryChange = Partial<Pick<ProcessDirectory, "entries" | "operation" | "groupSummaries">> & {
  readonly deletions?: readonly GroupDeletion[];
};

const MAX_ENTRIES = 10_000;

export class Directory {
  #current: ProcessDirectory;
  #saved: ProcessDirectory;
  readonly #saves = new SerialQueue();
  #deletions: readonly GroupDeletion[];
  #deleted: ReadonlySet<GroupId>;
  #onSaved: (() => void) | undefined;

  private constructor(
    private readonly host: HostProcess,
    private readonly options: DirectoryOptions,
    private readonly file: DurableTextFile,
    saved: ProcessDirectory,
  ) {
    this.#current = saved;
    this.#saved = saved;
    this.#deletions = saved.deletions;
    this.#deleted = deletedGroups(saved.deletions);
    this.#merge({ entries: [...options.seeds].map(([id, address]) => firstEntry(id, address)) });
    host.cleanup.add(() => this.#saves.settled());
  }

  static async open(host: HostProcess, options: DirectoryOptions): Promise<Directory> {
    const { file, saved } = await openDirectoryFile(host.options.dataDir, host.logger);
    // `peers` corrects an address that no operation has set, such as one from a restore.
    for (const entry of saved.entries)
      if (entry.version === 0n) entry.address = options.seeds.get(entry.id) ?? entry.address;
    return new Directory(host, options, file, saved);
  }

  get current(): ProcessDirectory {
    return this.#current;
  }

  /** Stays the same array until a record changes. */
  get deletions(): readonly GroupDeletion[] {
    return this.#deletions;
  }

  /** Whether the group was deleted in the whole cluster. */
  isDeleted(id: GroupId): boolean {
    return this.#deleted.has(id);
  }

  /** Returns undefined unless the group is deleted. */
  deletionOf(id: GroupId): GroupDeletion | undefined {
    return this.isDeleted(id) ? this.#deletions.find(({ group }) => group === id) : undefined;
  }

  /** Sets the function that is called whenever a change has become durable. */
  onSaved(listener: () => void): void {
    this.#onSaved = listener;
  }

  get zone(): string {
    return this.options.zone;
  }

  /** The address that others dial. One derived from `listen` comes last, because it may be a name that only resolves here. */
  get ownAddress(): string {
    const { options } = this.host;
    const listed = this.#current.entries.find(({ id }) => id === options.id)?.address;
    return options.advertise ?? this.options.memberAddress() ?? listed ?? advertisedAddress(options);
  }

  /** Returns the other processes in this one's groups or directory, ordered by id. The groups' addresses take precedence. */
  peers(): MemberList {
    const listed = this.#current.entries.filter(({ state }) => state !== ProcessState.REMOVED);
    const addresses = new Map(listed.map(({ id, address }) => [id, address]));
    for (const [id, address] of this.host.network.transport.members) addresses.set(id, address);
    addresses.delete(this.host.options.id);
    return sortedIds(addresses.keys()).map((id) => ({ id, address: addresses.get(id) ?? "" }));
  }

  /**
   * Merges a change, lists this process and the members of its groups, and resolves when the result is durable.
   * @throws RaftNodeError `invalidArgument` for an invalid entry, or a file system error
   */
  async update(change: DirectoryChange): Promise<ProcessDirectory> {
    this.#merge(change);
    // These records spread by themselves, and must not make the cluster remember a node that has left its last group.
    if (!change.groupSummaries?.length || change.entries?.length) this.#listMembers();
    const result = this.#current;
    await this.#save();
    return result;
  }

  #listMembers(): void {
    const { options, network } = this.host;
    const listed = new Set(this.#current.entries.map(({ id }) => id));
    const members = this.peers().filter(({ id }) => !listed.has(id) && network.identities.isMember(id));
    const own = listed.has(options.id) ? [] : [firstEntry(options.id, this.ownAddress)];
    this.#merge({ entries: [...own, ...members.map(({ id, address }) => firstEntry(id, address))] });
  }

  /** Merges a peer's copy in the background. A failure is only logged, because the next exchange repeats the merge. */
  learn(copy: ProcessDirectory | undefined): void {
    if (copy === undefined || copy.entries.length === 0) return;
    this.update(copy).catch((error: unknown) =>
      this.host.logger.warn({ error }, "the node directory of a peer could not be saved"),
    );
  }

  #merge({ entries: given = [], operation, deletions = [], groupSummaries = [] }: DirectoryChange): void {
    for (const entry of given) checkEntry(entry);
    if (deletions.some(({ group }) => roleOf(group).isPermanent)) throw invalid("group 0 cannot be deleted");
    const { zone } = this;
    // A process is the authority on its own zone.
    const entries = mergeEntries([...this.#current.entries, ...given]).map((entry) =>
      entry.id === this.host.options.id && entry.zone !== zone
        ? { ...entry, zone, version: entry.version + 1n }
        : entry,
    );
    const summaries = mergeSummaries([...this.#current.groupSummaries, ...groupSummaries]);
    if (Math.max(entries.length, summaries.length) > MAX_ENTRIES)
      throw invalid(`a cluster may have at most ${MAX_ENTRIES} nodes`);
    const stamped = operation && { ...operation, updatedMs: operation.updatedMs || BigInt(Date.now()) };
    const before = this.#deletions;
    this.#deletions = mergeDeletions(before, deletions);
    if (this.#deletions !== before) this.#deleted = deletedGroups(this.#deletions);
    const merged = create(ProcessDirectorySchema, {
      entries,
      deletions: [...this.#deletions],
      groupSummaries: summaries,
      operation: newerOperation(this.#current.operation, stamped),
    });
    if (!equals(ProcessDirectorySchema, merged, this.#current)) this.#current = merged;
  }

  #save(): Promise<void> {
    return this.#saves.add(async () => {
      const next = this.#current;
      if (next === this.#saved) return;
      await this.file.write(toJsonString(ProcessDirectorySchema, next));
      this.#saved = next;
      this.#onSaved?.();
    });
  }
}

/** Reads the directory of a data folder. It is empty if the file is missing or unreadable. */
export async function openDirectoryFile(
  dataDir: string,
  logger: Logger,
): Promise<{ file: DurableTextFile; saved: ProcessDirectory }> {
  const path = directoryFile(dataDir);
  const file = new DurableTextFile(path, logger);
  try {
    const text = (await file.read()) ?? "{}";
    return { file, saved: fromJsonString(ProcessDirectorySchema, text, { ignoreUnknownFields: true }) };
  } catch (error) {
    logger.warn({ file: path, error }, "the node directory is unreadable; peers will supply it again");
    return { file, saved: create(ProcessDirectorySchema) };
  }
}

/** Creates an entry with version 0, which any other entry of the process replaces. */
export function firstEntry(id: NodeId, address: string): DirectoryEntry {
  return create(DirectoryEntrySchema, { id, address });
}

function checkEntry({ id, address, zone }: DirectoryEntry): void {
  requireDialable(address, `the address of node ${readId(id, "the id of a node", invalid)}`, invalid);
  if (zone.length > MAX_ZONE_LENGTH) throw invalid(`a zone may have at most ${MAX_ZONE_LENGTH} characters`);
}
