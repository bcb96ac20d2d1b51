// Draws what happens next: an operator's command, a program's call, or a fault.

import { truncateSync } from "node:fs";
import { join } from "node:path";
import type { Finding } from "../../../src/admin/diagnosis/finding.js";
import type { GroupId } from "../../../src/raft/core/types.js";
import { LOG_FILE } from "../../../src/raft/storage/storage-files.js";
import type { Random } from "../../../src/testing/time/random.js";
import { Backups } from "./backups.js";
import { type Cluster, Violation } from "./cluster.js";
import { AdviceFollower } from "./follow-advice.js";
import type { Ledger } from "./ledger.js";
import type { Machine } from "./machine.js";
import type { Disturbance, Operator, Result } from "./operator.js";
import type { Replica } from "./replica.js";

type Action = readonly [weight: number, run: () => Promise<unknown>];

const MAX_MACHINES = 6;
const MAX_GROUPS = 6;
const DAMAGED_LOG_BYTES = 9_000;
/** Below and above the deadlines of probes and surveys. */
const DELAYS_MS = [150, 700, 1_200, 2_500, 6_000];

export class Actions {
  readonly #cluster: Cluster;
  readonly #ledger: Ledger;
  readonly #random: Random;
  readonly #backups: Backups;
  #lastGroup = 10n;

  constructor(
    private readonly operator: Operator,
    dir: string,
  ) {
    this.#cluster = operator.cluster;
    this.#ledger = operator.ledger;
    this.#random = operator.random;
    this.#backups = new Backups(operator, join(dir, "backup"));
  }

  async next(): Promise<void> {
    const hasRoom = this.#cluster.machines.length < MAX_MACHINES;
    const actions: Action[] = [
      [hasRoom ? 3 : 0, () => this.#add()],
      [hasRoom ? 3 : 0, () => this.#replace()],
      [3, () => this.#remove()],
      [2, () => this.#move()],
      [1, () => this.#member("promote", this.#anyNode().id)],
      [this.#backups.exists ? 2 : 4, () => this.#backups.save(this.#disturbance())],
      [this.#backups.exists ? 1.5 : 0, () => this.#backups.restoreAll()],
      [1, () => this.#set()],
      [1, () => this.#recoverByMistake()],
      [2, () => this.#kill()],
      [2, async () => this.#slowDown()],
      [2, () => this.#lose()],
      [this.#cluster.machines.length === 1 ? 8 : 0, () => this.#damageSoleVoter()],
      [3, () => this.#relieve()],
      [1, () => this.check()],
      ...(this.#cluster.isSingleGroup ? [] : this.#ofManyGroups()),
    ];
    let left = this.#random.between(
      0,
      actions.reduce((sum, [weight]) => sum + weight, 0),
    );
    for (const [weight, run] of actions) {
      left -= weight;
      if (left < 0) return void (await run());
    }
  }

  /** Ends the delays, follows the advice, and checks the data. Nodes that are down stay down until the advice starts them. */
  async check(): Promise<void> {
    this.#endDelays();
    await new AdviceFollower(this.operator).heal();
    await this.#ledger.check();
  }

  #ofManyGroups(): Action[] {
    const groups = new Set(this.#ledger.writable().map(({ groupId }) => groupId));
    const deletable = [...groups].filter((id) => id !== 0n);
    const mayGrow = groups.size < MAX_GROUPS;
    return [
      [3, () => this.#member("drain", this.#anyNode().id)],
      [3, () => this.#member("rebalance", ...(this.#random.chance(0.5) ? ["--replicas", "3"] : []))],
      [groups.size > 0 ? 2 : 0, () => this.#changeOneGroup(this.#random.pick([...groups]))],
      [deletable.length > 1 ? 1.5 : 0, () => this.#delete(this.#random.pick(deletable))],
      [this.#backups.groups.length > 0 ? 5 : 0, () => this.#restoreGroup()],
      [mayGrow ? 2 : 0, () => this.#create()],
      [mayGrow && !this.#cluster.isDatabase ? 2 : 0, () => this.#split()],
    ];
  }

  #anyNode(): Machine {
    return this.#random.pick(this.#cluster.machines.filter(({ isEndpoint }) => isEndpoint));
  }

  /** Returns the id of a node that the cluster knows, which may be lost. */
  #anyMember(): bigint {
    const named = [...this.#cluster.memberships().values()].flatMap(({ voters, learners }) => [
      ...voters,
      ...learners,
    ]);
    return this.#random.pick([...new Set([this.#anyNode().id, ...named])]);
  }

  async #member(...words: readonly (string | bigint)[]): Promise<Result> {
    const args = ["member", ...words.map(String)];
    const result = await this.operator.run(args, this.#disturbance());
    if (result.status !== 0 && this.#random.chance(0.3)) {
      this.#endDelays();
      await new AdviceFollower(this.operator).insist(args, result);
    }
    return result;
  }

  #disturbance(): Disturbance | undefined {
    const { note } = this.operator;
    const interrupt = (): void => {
      note("  interrupt the command");
      process.emit("SIGHUP", "SIGHUP");
    };
    const killCommand = (): void => {
      // Without a network, the command cannot clean up.
      note("  cut the network");
      for (const { link } of this.#cluster.running) link?.cut();
      interrupt();
    };
    const others = this.#cluster.isSingleGroup
      ? []
      : [() => this.#split(), () => this.#create(), () => this.#deleteFromCode()];
    const happen = this.#random.pick([
      interrupt,
      killCommand,
      () => this.#kill(),
      () => this.#slowDown(),
      ...others,
    ]);
    return this.#random.chance(0.5)
      ? { after: Math.ceil(2 ** this.#random.between(3, 9)), happen }
      : undefined;
  }

  async #add(): Promise<void> {
    const machine = this.#cluster.machines.find(({ isEndpoint }) => !isEndpoint) ?? this.#cluster.add();
    await this.#cluster.start(machine);
    const { status } = await this.#member("add", machine.id, machine.address);
    if (status === 0 && this.#random.chance(0.5)) await this.#member("promote", machine.id);
  }

  async #replace(): Promise<void> {
    const id = this.#anyMember();
    const machine = this.#cluster.add();
    await this.#cluster.start(machine);
    await this.#member("replace", id, "--with", `${machine.id}=${machine.address}`);
  }

  async #remove(): Promise<void> {
    if (this.#cluster.machines.filter(({ isEndpoint }) => isEndpoint).length < 2) return;
    const shrink = !this.#cluster.isSingleGroup && this.#random.chance(0.3);
    await this.#member("remove", this.#anyMember(), ...(shrink ? ["--shrink"] : []));
  }

  async #move(): Promise<void> {
    const machine = this.#anyNode();
    await machine.stop();
    machine.port = this.#cluster.freePort();
    await this.#cluster.start(machine);
    if (!machine.isGone) await this.#member("update", machine.id, machine.address);
  }

  /** Exchanges one node for a new one. */
  async #set(): Promise<void> {
    const cluster = this.#cluster;
    const kept = this.#random.shuffled(cluster.machines.filter(({ isEndpoint }) => isEndpoint)).slice(1);
    if (kept.length < 2) return;
    const machine = cluster.add();
    await cluster.start(machine);
    const scope = cluster.isSingleGroup ? [] : ["--all-groups"];
    await this.#member("set", ...kept.map(({ id }) => id), `${machine.id}=${machine.address}`, ...scope);
  }

  /** Recovers a node although its groups have a majority without it, which would fork them. */
  async #recoverByMistake(): Promise<void> {
    const cluster = this.#cluster;
    const machine = this.#anyNode();
    await machine.stop();
    const isAlive = ({ node: { membership } }: Replica): boolean => {
      const { voters, addresses } = membership;
      const running = cluster.running.filter(
        ({ id, address }) => voters.includes(id) && addresses.get(id) === address,
      );
      return voters.includes(machine.id) && running.length > voters.length / 2;
    };
    if (machine.replicas.length > 0 && machine.replicas.every(isAlive)) {
      const { status } = await this.operator.run([
        "recover",
        machine.folder,
        "--confirm",
        cluster.clusterId,
        "--reuse-cluster-id",
      ]);
      if (status === 0) throw new Violation("recover has forked groups whose majority runs");
    }
    await cluster.start(machine);
  }

  #changeOneGroup(group: GroupId): Promise<unknown> {
    const { id, address } = this.#anyNode();
    const change = this.#random.pick([
      ["add", id, address],
      ["add", id, address],
      ["promote", id],
      ["remove", id],
    ]);
    return this.#member(...change, "--group", group);
  }

  async #create(): Promise<void> {
    const hosts = this.#cluster.running.flatMap(({ host, isEndpoint }) => (isEndpoint && host) || []);
    if (hosts.length === 0) return;
    const host = this.#random.pick(hosts);
    this.#lastGroup += 1n;
    const group = { id: this.#lastGroup, replicas: this.#random.pick([1, 2, 3, 3, 3]) };
    this.operator.note(`node ${host.id} creates group ${group.id} with ${group.replicas} replicas`);
    this.operator.replicas.set(group.id, group.replicas);
    await host.createGroup(group).catch((error: Error) => this.operator.note(`  ${error.message}`));
  }

  async #split(): Promise<void> {
    const replicas = this.#ledger.writable();
    if (replicas.length === 0 || this.#cluster.isDatabase) return;
    const parent = this.#random.pick(replicas);
    this.operator.note(`split group ${parent.groupId}`);
    await parent.write("split").catch((error: Error) => this.operator.note(`  ${error.message}`));
  }

  async #delete(group: GroupId): Promise<void> {
    this.#ledger.giveUpGroup(group);
    const args = ["group", "delete", `${group}`, "--confirm", this.#cluster.clusterId];
    const { status } = await this.operator.run(args, this.#disturbance());
    if (status === 0) this.#ledger.noteDeletion(group);
  }

  async #restoreGroup(): Promise<void> {
    const group = this.#random.pick(this.#backups.groups);
    if (this.#cluster.memberships().has(group)) await this.#delete(group);
    await this.#backups.restoreGroup(group, this.#disturbance());
  }

  async #deleteFromCode(): Promise<void> {
    const groups = new Set(this.#ledger.writable().flatMap(({ groupId }) => (groupId === 0n ? [] : groupId)));
    const { id, host } = this.#anyNode();
    if (groups.size < 2 || host === undefined) return;
    const group = this.#random.pick([...groups]);
    this.operator.note(`node ${id} deletes group ${group}`);
    this.#ledger.giveUpGroup(group);
    await host.deleteGroup(group).then(
      () => this.#ledger.noteDeletion(group),
      (error: Error) => this.operator.note(`  ${error.message}`),
    );
  }

  async #kill(): Promise<void> {
    const machine = this.#anyNode();
    this.operator.note(`kill node ${machine.id}`);
    await machine.stop(true);
  }

  #slowDown(): void {
    const machine = this.#anyNode();
    if (machine.link === undefined) return;
    machine.wasTroubled = true;
    machine.link.delayMs = this.#random.pick(DELAYS_MS);
    this.operator.note(`delay node ${machine.id} by ${machine.link.delayMs} ms`);
  }

  /** Only a backup helps once no member with data is left, so one always stays. */
  async #lose(): Promise<void> {
    const machine = this.#anyNode();
    const others = this.#cluster.machines.filter((other) => other !== machine && other.isEndpoint);
    if (this.#cluster.membersOn(others).some((replica) => replica.words().length > 0))
      await this.operator.lose(machine);
  }

  /** No other node has the data, so the advice must lead to a backup, and name the loss, before it gives up the folder. */
  async #damageSoleVoter(): Promise<void> {
    if (!this.#backups.exists) await this.#backups.save(undefined);
    if (!this.#backups.exists) return;
    const machine = this.#anyNode();
    this.operator.note(`damage the log of node ${machine.id}`);
    await machine.stop(true);
    truncateSync(join(machine.folder, "log", LOG_FILE), DAMAGED_LOG_BYTES);
    const { lines } = await this.operator.run(["doctor", machine.folder]);
    const { findings }: { findings: Finding[] } = JSON.parse(lines.join(""));
    const { advice = "none" } =
      findings
        .flatMap(({ remedy }) => remedy?.options ?? [])
        .find((option) => /only voter|folder away/.test(option.advice)) ?? {};
    if (!/keep its data folder.*restore a backup.*loses/.test(advice))
      throw new Violation(`the advice for a sole voter loses its data without saying so: ${advice}`);
    this.operator.note(`follow: ${advice}`);
    await this.#backups.restoreAll();
  }

  async #relieve(): Promise<void> {
    this.#endDelays();
    for (const machine of this.#cluster.machines) await this.#cluster.start(machine);
  }

  #endDelays(): void {
    for (const { id, link } of this.#cluster.running) {
      if (link === undefined || link.delayMs === 0) continue;
      this.operator.note(`end the delay of node ${id}`);
      link.delayMs = 0;
    }
  }
}
