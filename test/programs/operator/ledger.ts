// Writes words, and checks that no acknowledged one is lost unless the operator has accepted that.

import type { GroupId } from "../../../src/raft/core/types.js";
import type { Random } from "../../../src/testing/time/random.js";
import { type Cluster, Violation } from "./cluster.js";
import { sleep } from "./idle-time.js";
import type { Machine } from "./machine.js";
import type { Replica } from "./replica.js";

const READ_ATTEMPTS = 4;
/** A node that returns learns of a deletion within seconds. */
const DELETION_MS = 10_000;

export class Ledger {
  acknowledged = 0;
  /** The groups that the operator has tried to delete. They may or may not exist. */
  doomed = new Set<GroupId>();
  /** The groups whose deletion has succeeded, each with the machines that must know of it. */
  readonly deleted = new Map<GroupId, readonly Machine[]>();
  /** The groups that a recovery or a restore may have set back to before a split. */
  readonly setBack: GroupId[] = [];
  /** The words that must not be lost, if they are acknowledged, and whether they are. */
  readonly #words = new Map<string, boolean>();
  #written = 0;

  constructor(
    private readonly cluster: Cluster,
    private readonly random: Random,
  ) {}

  /** The acknowledged words that the cluster must have. */
  get required(): string[] {
    return [...this.#words].flatMap(([word, isAcknowledged]) => (isAcknowledged ? word : []));
  }

  /** Returns the running replicas that a client may write to. */
  writable(): Replica[] {
    return this.cluster.membersOn(this.cluster.running).filter(({ groupId }) => !this.doomed.has(groupId));
  }

  async write(replica?: Replica): Promise<void> {
    const replicas = replica === undefined ? this.writable() : [replica];
    if (replicas.length === 0) return;
    const chosen = this.random.pick(replicas);
    const word = this.#nextWord(chosen.groupId);
    this.#words.set(word, false);
    const isAcknowledged = await chosen.write(word).then(
      () => true,
      () => false,
    );
    if (!isAcknowledged || this.doomed.has(chosen.groupId)) return;
    this.acknowledged += 1;
    if (this.#words.has(word)) this.#words.set(word, true);
  }

  /** Returns the words that may be in one of these groups, and that no member on these machines has applied. */
  wordsAtRisk(groups: readonly GroupId[], machines: readonly Machine[]): string[] {
    const origins = this.#withAncestors(groups);
    const held = new Set(this.cluster.membersOn(machines).flatMap((replica) => replica.words()));
    return [...this.#words.keys()].filter((word) => origins.has(originOf(word)) && !held.has(word));
  }

  /** Accepts the loss of the words that none of these machines has, in the groups that have no majority on them. */
  keepOnlyWhatIsOn(
    machines: readonly Machine[],
    groups = this.cluster.groupsWithoutMajorityOn(machines),
  ): void {
    for (const word of this.wordsAtRisk(groups, machines)) this.#words.delete(word);
  }

  noteDeletion(id: GroupId): void {
    const informed = this.cluster.running.filter(({ isEndpoint, wasTroubled }) => isEndpoint && !wasTroubled);
    this.deleted.set(id, informed);
  }

  /** Accepts the loss of a group. A replica that lags may have words that have moved on, or lack some that are about to arrive. */
  giveUpGroup(id: GroupId): void {
    this.doomed.add(id);
    this.keepOnlyWhatIsOn(this.cluster.machines, [id]);
    for (const machine of this.cluster.machines)
      for (const word of machine.replicaOf(id)?.words() ?? []) this.#words.delete(word);
  }

  /** Starts over with a new cluster. */
  reset(doomed: ReadonlySet<GroupId> | undefined): void {
    this.#words.clear();
    this.deleted.clear();
    this.doomed = new Set(doomed);
  }

  require(words: readonly string[]): void {
    for (const word of words) this.#words.set(word, true);
  }

  /** Returns the group of each word, according to the most advanced replicas. */
  groupsOfWords(): Map<string, GroupId> {
    const replicas = this.cluster
      .membersOn(this.cluster.machines)
      .sort((a, b) => Number(a.node.applied - b.node.applied));
    const newest = new Map(replicas.map((replica) => [replica.groupId, replica.words()]));
    return new Map([...newest].flatMap(([group, words]) => words.map((word) => [word, group] as const)));
  }

  /** Writes and reads all groups of a cluster that `doctor` calls healthy. @throws Violation */
  async check(): Promise<void> {
    const { required } = this;
    const found = new Map<string, GroupId>();
    for (const group of new Set(this.writable().map(({ groupId }) => groupId))) {
      for (const word of await this.#read(group)) {
        const other = found.get(word);
        const mayBeInBoth = other !== group && this.#withAncestors(this.setBack).has(originOf(word));
        if (other !== undefined && !mayBeInBoth)
          throw new Violation(`the word ${word} is in groups ${other} and ${group}`);
        found.set(word, group);
      }
    }
    if (this.deleted.size > 0) await sleep(DELETION_MS);
    for (const { id, host } of this.cluster.running) {
      const left = host?.groups().find((group) => this.deleted.has(group.id));
      if (left !== undefined) throw new Violation(`node ${id} still has the deleted group ${left.id}`);
    }
    if (this.cluster.fatal !== undefined) throw this.cluster.fatal;
    const lost = required.filter((word) => !found.has(word));
    if (lost.length > 0) throw new Violation(`acknowledged writes are lost: ${lost.join(" ")}`);
  }

  async #read(group: GroupId): Promise<readonly string[]> {
    let failure: unknown;
    for (let attempt = 0; attempt < READ_ATTEMPTS; attempt += 1) {
      const replica = this.random.pick(this.writable().filter(({ groupId }) => groupId === group));
      try {
        await replica.write(this.#nextWord(group));
        return await replica.read();
      } catch (error) {
        failure = error;
        await sleep(1_000);
      }
    }
    throw new Violation(`doctor finds no problem, but group ${group} does not serve: ${failure}`);
  }

  #withAncestors(groups: readonly GroupId[]): Set<GroupId> {
    const all = new Set(groups);
    for (const group of all) all.add(this.cluster.parents.get(group) ?? group);
    return all;
  }

  #nextWord(group: GroupId): string {
    this.#written += 1;
    return `${group}/${this.#written}`;
  }
}

/** Returns the group to which a word was written. */
function originOf(word: string): GroupId {
  return BigInt(word.slice(0, word.indexOf("/")));
}
