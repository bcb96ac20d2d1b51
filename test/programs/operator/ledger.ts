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
  /** The groups whose deletion has succeeded. */
  readonly deleted = new Set<GroupId>();
  /** Set once a recovery may have undone one half of a split. */
  mayHaveDuplicates = false;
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
    this.#written += 1;
    const word = `${chosen.groupId}/${this.#written}`;
    this.#words.set(word, false);
    const isAcknowledged = await chosen.write(word).then(
      () => true,
      () => false,
    );
    if (!isAcknowledged || this.doomed.has(chosen.groupId)) return;
    this.acknowledged += 1;
    if (this.#words.has(word)) this.#words.set(word, true);
  }

  /** Returns the words that members on these machines have applied. */
  heldBy(machines: readonly Machine[]): Set<string> {
    return new Set(this.cluster.membersOn(machines).flatMap((replica) => replica.words()));
  }

  /** Accepts the loss of the words that none of these machines has. */
  keepOnlyWhatIsOn(machines: readonly Machine[]): void {
    const held = this.heldBy(machines);
    for (const word of this.#words.keys()) if (!held.has(word)) this.#words.delete(word);
  }

  /** Accepts the loss of a group. A replica that lags may have words that have moved on, or lack some that are about to arrive. */
  giveUpGroup(id: GroupId): void {
    this.doomed.add(id);
    this.keepOnlyWhatIsOn(this.cluster.machines);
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

  /** Reads all groups of a cluster that `doctor` calls healthy. @throws Violation */
  async check(): Promise<void> {
    const { required } = this;
    const found = new Map<string, GroupId>();
    for (const group of new Set(this.writable().map(({ groupId }) => groupId))) {
      for (const word of await this.#read(group)) {
        const other = found.get(word);
        if (other !== undefined && !this.mayHaveDuplicates)
          throw new Violation(`the word ${word} is in groups ${other} and ${group}`);
        found.set(word, group);
      }
    }
    if (this.deleted.size > 0) await sleep(DELETION_MS);
    for (const { id, host } of this.cluster.running) {
      const left = host?.groups().find((group) => this.deleted.has(group.id));
      if (left !== undefined) throw new Violation(`node ${id} still has the deleted group ${left.id}`);
    }
    const lost = required.filter((word) => !found.has(word));
    if (lost.length > 0) throw new Violation(`acknowledged writes are lost: ${lost.join(" ")}`);
  }

  async #read(group: GroupId): Promise<readonly string[]> {
    let failure: unknown;
    for (let attempt = 0; attempt < READ_ATTEMPTS; attempt += 1) {
      const replica = this.random.pick(this.writable().filter(({ groupId }) => groupId === group));
      try {
        return await replica.read();
      } catch (error) {
        failure = error;
        await sleep(1_000);
      }
    }
    throw new Violation(`doctor finds no problem, but group ${group} cannot be read: ${failure}`);
  }
}
