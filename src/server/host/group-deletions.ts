// Deletes groups in the whole cluster. A deletion is a record in the directory. Every process that has the record deletes its own
// replica, and passes the record on until all others have confirmed it, so it also reaches those that are down now.

import { create } from "@bufbuild/protobuf";
import { type GroupDeletion, GroupDeletionSchema } from "../../gen/raftnode/host_pb.js";
import type { GroupId, NodeId } from "../../raft/core/types.js";
import { invalid } from "../../raft/runtime/errors.js";
import type { StateMachine } from "../../raft/runtime/ports/state-machine.js";
import { delay } from "../../util/delay.js";
import { roleOf } from "../group-zero.js";
import type { HostProcess } from "../process/host-process.js";
import type { MemberList } from "../process/node-options.js";
import type { Directory } from "./directory/directory.js";
import { mergeDeletions } from "./directory/entries.js";
import type { HostedGroups } from "./groups/hosted-groups.js";
import { callEach } from "./place-group.js";

const CALL = { timeoutMs: 5_000 };
/** The pause before each round in the background. Deletions that follow each other closely share a round. */
const ROUND_MS = 2_000;

export class GroupDeletions {
  /** The records that each process has confirmed since this one started. */
  readonly #confirmed = new Map<NodeId, readonly GroupDeletion[]>();
  readonly #closing = new AbortController();
  #isSpreading = false;

  constructor(
    private readonly host: HostProcess,
    private readonly groups: Pick<HostedGroups<StateMachine>, "find" | "list" | "remove" | "requireOpen">,
    private readonly directory: Directory,
  ) {
    host.cleanup.add(async () => this.#closing.abort());
  }

  /** Begins to complete deletions in the background. It costs nothing once all processes have confirmed them. */
  start(): void {
    this.directory.onSaved(() => void this.#spread());
    void this.#spread();
  }

  /**
   * Resolves with the processes that have not confirmed the deletion.
   * @throws RaftNodeError, or a storage error
   */
  async delete(group: GroupId): Promise<NodeId[]> {
    const { directory } = this;
    if (roleOf(group).isPermanent)
      throw invalid("group 0 cannot be deleted: it shares the data folder of the node");
    const bootstrapId =
      this.groups.find(group)?.open?.started.node.membership.bootstrapId ??
      directory.deletionOf(group)?.bootstrapId ??
      0n;
    for (;;) {
      this.groups.requireOpen();
      const known = directory.deletions.find((record) => record.group === group)?.version ?? 0n;
      const version = BigInt(Math.max(Date.now(), Number(known) + 1));
      await directory.update({ deletions: [create(GroupDeletionSchema, { group, version, bootstrapId })] });
      const [pending] = await Promise.all([this.#inform(), this.deleteHere()]);
      // A peer may have had a later record, which this deletion must supersede.
      if (directory.deletions.find((record) => record.group === group)?.revoked !== true) return pending;
    }
  }

  /** Deletes this process's replicas of deleted groups. */
  async deleteHere(): Promise<void> {
    await Promise.all(this.#leftovers().map((id) => this.groups.remove(id)));
  }

  #leftovers(): GroupId[] {
    const here = new Set([...this.host.logs.groupIds, ...this.groups.list().map(({ id }) => id)]);
    return [...here].filter((id) => this.directory.isDeleted(id));
  }

  #uninformed(): MemberList {
    return this.directory.peers().filter(({ id }) => this.#confirmed.get(id) !== this.directory.deletions);
  }

  /** Sends the records once to each process that may lack them, including those that the responses name. Returns those that failed. */
  async #inform(): Promise<NodeId[]> {
    const { directory } = this;
    const called = new Set<NodeId>();
    const pending = new Set<NodeId>();
    for (;;) {
      const peers = this.#uninformed().filter(({ id }) => !called.has(id));
      if (peers.length === 0) return directory.peers().flatMap(({ id }) => (pending.has(id) ? id : []));
      for (const { id } of peers) for (const set of [called, pending]) set.add(id);
      const { deletions } = directory;
      const own = { entries: directory.current.entries, deletions: [...deletions] };
      await callEach(this.host, peers, async (client, recipient) => {
        const options = { ...CALL, signal: this.#closing.signal };
        const { directory: theirs } = await client.updateDirectory({ recipient, directory: own }, options);
        // A process has confirmed the records only if its response has them.
        if (theirs === undefined || mergeDeletions(theirs.deletions, deletions) !== theirs.deletions) return;
        this.#confirmed.set(recipient.processId, deletions);
        pending.delete(recipient.processId);
        await directory.update(theirs);
      });
    }
  }

  async #spread(): Promise<void> {
    if (this.#isSpreading || this.directory.deletions.length === 0) return;
    this.#isSpreading = true;
    const { clock, logger } = this.host;
    const { signal } = this.#closing;
    while (!signal.aborted && this.#leftovers().length + this.#uninformed().length > 0) {
      await this.deleteHere().catch((error: unknown) => {
        logger.warn({ error }, "the replica of a deleted group could not be deleted; this is retried");
      });
      await delay(clock, ROUND_MS, signal);
      if (!signal.aborted) await this.#inform();
    }
    this.#isSpreading = false;
  }
}
