// Tells the other processes who shares groups with this one, and how few voters its smallest group has. While this process is down,
// a backup can then see whether a group may be missing. That seldom changes, so an idle cluster spends nothing on it.

import { create } from "@bufbuild/protobuf";
import { type NodeGroups, NodeGroupsSchema } from "../../gen/raftnode/host_pb.js";
import { type NodeId, sortedIds } from "../../raft/core/types.js";
import { memberIds } from "../../raft/runtime/membership/membership.js";
import type { StateMachine } from "../../raft/runtime/ports/state-machine.js";
import { type Backoff, fullBackoffMs } from "../../util/backoff.js";
import type { Cancel } from "../../util/clock.js";
import type { HostProcess } from "../process/host-process.js";
import type { Directory } from "./directory/directory.js";
import type { HostedGroups } from "./groups/hosted-groups.js";
import { callEach } from "./place-group.js";

const CALL = { timeoutMs: 5_000 };
/** Changes that follow each other closely share a round. */
const COLLECT_MS = 100;
const RETRIES: Backoff = { firstMs: 1_000, longestMs: 30_000 };

export class GroupSummaries {
  /** The version that each process has received since this one started. */
  readonly #received = new Map<NodeId, bigint>();
  readonly #closing = new AbortController();
  #cancelRound: Cancel | undefined;
  #cancelRetry: Cancel | undefined;

  constructor(
    private readonly host: HostProcess,
    private readonly groups: Pick<HostedGroups<StateMachine>, "list" | "onChanged">,
    private readonly directory: Directory,
  ) {
    host.cleanup.add(async () => {
      this.#closing.abort();
      this.#cancelRound?.();
      this.#cancelRetry?.();
    });
  }

  /** Call it when the groups on disk are open. */
  start(): void {
    this.groups.onChanged(() => this.#schedule());
    this.#schedule();
  }

  #schedule(): void {
    if (this.#closing.signal.aborted) return;
    this.#cancelRound ??= this.host.clock.after(COLLECT_MS, () => {
      this.#cancelRound = undefined;
      void this.#round(0);
    });
  }

  async #round(failures: number): Promise<void> {
    const { clock, logger } = this.host;
    const isDone = await this.#publish().catch((error: unknown) => {
      logger.warn({ error }, "the node directory could not be saved; this is retried");
      return false;
    });
    if (isDone || this.#closing.signal.aborted) return;
    this.#cancelRetry?.();
    this.#cancelRetry = clock.after(fullBackoffMs(RETRIES, failures), () => void this.#round(failures + 1));
  }

  /** Returns whether all peers have the current record. */
  async #publish(): Promise<boolean> {
    const record = this.#currentRecord();
    if (record === undefined) return true;
    const directory = { groupSummaries: [record] };
    await this.directory.update(directory);
    const peers = this.directory.peers().filter(({ id }) => this.#received.get(id) !== record.version);
    const { problems } = await callEach(this.host, peers, async (client, recipient) => {
      await client.updateDirectory({ recipient, directory }, { ...CALL, signal: this.#closing.signal });
      this.#received.set(recipient.processId, record.version);
    });
    return problems.length === 0;
  }

  /** Returns undefined for a process that has never had a group. */
  #currentRecord(): NodeGroups | undefined {
    const node = this.host.options.id;
    const known = this.directory.current.groupSummaries.find((record) => record.node === node);
    const replicas = this.groups.list().map(({ open }) => open?.started.node.membership);
    const memberships = replicas.flatMap((membership) => (membership?.voters.length ? membership : []));
    // A group that is not open may be the one that the known record describes.
    const kept = known !== undefined && known.fewestVoters > 0 && replicas.includes(undefined) ? [known] : [];
    const counts = new Set([
      ...memberships.map(({ voters }) => voters.length),
      ...kept.map((each) => each.fewestVoters),
    ]);
    const fewestVoters = counts.size === 0 ? 0 : Math.min(...counts);
    const members = sortedIds(
      new Set([...memberships.flatMap(memberIds), ...kept.flatMap((each) => each.members)]),
    );
    if (fewestVoters === (known?.fewestVoters ?? 0) && members.join() === (known?.members.join() ?? ""))
      return known;
    const version = BigInt(Math.max(Date.now(), Number(known?.version ?? 0n) + 1));
    return create(NodeGroupsSchema, { node, fewestVoters, members, version });
  }
}
