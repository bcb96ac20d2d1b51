// Saves backups, remembers what each must contain, and restores them.

import type { GroupId } from "../../../src/raft/core/types.js";
import { Violation } from "./cluster.js";
import type { Disturbance, Operator } from "./operator.js";

/** What a backup is known to contain. */
interface Contents {
  readonly words: readonly string[];
  /** The group of each word that has not moved meanwhile. */
  readonly groups: ReadonlyMap<string, GroupId>;
  readonly doomed: ReadonlySet<GroupId>;
}

export class Backups {
  #saved: Contents | undefined;
  /** A backup that is resumed contains what the cluster had at its first attempt. */
  #begun: Contents | undefined;

  constructor(
    private readonly operator: Operator,
    private readonly path: string,
  ) {}

  get exists(): boolean {
    return this.#saved !== undefined;
  }

  /** The groups that can be restored into the running cluster. */
  get groups(): GroupId[] {
    return [...new Set(this.#saved?.groups.values())].filter((id) => id !== 0n);
  }

  async save(disturbance: Disturbance | undefined): Promise<void> {
    const { cluster, ledger } = this.operator;
    const before = this.#now();
    const begun = common(this.#begun ?? before, before);
    const { status } = await this.operator.run(["snapshot", "save", this.path, "--overwrite"], disturbance);
    // The command warns that it cannot save groups that only unreachable nodes have.
    const reached = cluster.machines.filter(({ wasTroubled }) => !wasTroubled);
    const missed = ledger.wordsAtRisk(cluster.groupsWithoutMemberOn(reached), reached);
    const known = common(begun, {
      ...this.#now(),
      words: ledger.required.filter((word) => !missed.includes(word)),
    });
    this.#begun = status === 0 ? undefined : begun;
    // A command that was interrupted at its very end has replaced the earlier backup.
    this.#saved = status === 0 ? known : this.#saved && common(this.#saved, known);
  }

  /** Gives up the cluster, and restores the backup into a new one. */
  async restoreAll(): Promise<void> {
    const { cluster, ledger, random, replicas } = this.operator;
    for (const machine of cluster.machines) await cluster.giveUp(machine);
    const machines = Array.from({ length: random.pick([1, 3, 3, 4]) }, () => cluster.add());
    const members = machines.map(({ id, address }) => `${id}=${address}`).join();
    cluster.clusterId = cluster.newClusterId();
    for (const { id, folder } of machines) {
      const target = [
        "--data",
        folder,
        "--id",
        `${id}`,
        "--cluster-id",
        cluster.clusterId,
        "--members",
        members,
      ];
      const { status, error } = await this.operator.run(["snapshot", "restore", this.path, ...target]);
      if (status !== 0) throw new Violation(`the backup cannot be restored: ${error?.message}`);
    }
    ledger.reset(this.#saved?.doomed);
    ledger.require(this.#saved?.words ?? []);
    replicas.clear();
    for (const machine of machines) {
      machine.isEndpoint = true;
      await cluster.start(machine);
    }
  }

  async restoreGroup(group: GroupId, disturbance: Disturbance | undefined): Promise<void> {
    const { ledger, replicas } = this.operator;
    ledger.deleted.delete(group);
    replicas.delete(group);
    // The group gets back the words that it has split off since.
    ledger.setBack.push(group);
    const args = ["group", "restore", `${group}`, this.path];
    const { status } = await this.operator.run(args, disturbance);
    if (status !== 0) return;
    ledger.doomed.delete(group);
    ledger.require([...(this.#saved?.groups ?? [])].flatMap(([word, id]) => (id === group ? word : [])));
  }

  #now(): Contents {
    const { ledger } = this.operator;
    return { words: ledger.required, groups: ledger.groupsOfWords(), doomed: new Set(ledger.doomed) };
  }
}

/** Returns what is known of a backup that may be either of two. */
function common(one: Contents, other: Contents): Contents {
  const inOther = new Set(other.words);
  const words = one.words.filter((word) => inOther.has(word));
  return {
    words,
    groups: new Map(
      [...one.groups].filter(([word, group]) => words.includes(word) && other.groups.get(word) === group),
    ),
    doomed: new Set([...one.doomed, ...other.doomed]),
  };
}
