// The pods of one seed with their settings, and the callers that write to and read from them.

import { isMember } from "../../../../src/raft/runtime/membership/membership.js";
import type { World } from "../../../../src/testing/cluster/world.js";
import type { Random } from "../../../../src/testing/time/random.js";
import { delay } from "../../../../src/util/delay.js";
import type { Judge } from "./judge.js";
import { PodNetwork } from "./network.js";
import { type Folder, hasData, Pod, type PodEnvironment, type Run } from "./pod.js";

const PODS = 5;

export class Deployment implements PodEnvironment {
  readonly random: Random;
  /** Whether the callers write, or only read. */
  isWriting = true;
  readonly #network: PodNetwork;
  /** Whether faults may cost the majority. */
  readonly #isReckless: boolean;
  /** Whether all pods may be wiped at once, so that the seed sees several clusters form. */
  readonly #startsOver: boolean;
  /** The number of pods in the newest settings. */
  #size: number;
  /** The list with which each pod has last started. */
  readonly #lists = new Map<Pod, readonly Pod[]>();
  #lastId = 0n;
  #networkChanges = 0;
  #writes = 0;

  constructor(
    readonly world: World,
    readonly judge: Judge,
  ) {
    const random = world.random.fork("pods");
    this.random = random;
    this.#network = new PodNetwork(world.clock, judge);
    Object.assign(world, { network: this.#network });
    const maxLatencyMs = random.pick([2, 40, 150]);
    this.#network.latencyMs = () => random.skewed(0.1, maxLatencyMs);
    // The founder has the lowest address, and is not always the first pod.
    const names = random.shuffled(Array.from({ length: PODS }, (_, at) => `pod-${at}:7001`));
    this.#network.pods.push(...names.map((address) => new Pod(address, this)));
    this.#size = random.pick([1, 1, 2, 3, 3, 3, 5]);
    this.#isReckless = random.chance(0.25);
    this.#startsOver = random.chance(0.4);
  }

  get deployed(): readonly Pod[] {
    return this.#network.pods.slice(0, this.#size);
  }

  get runs(): readonly Run[] {
    return this.deployed.flatMap(({ run }) => run ?? []);
  }

  /** The text changes whenever a pod starts, stops or gets another folder, and with the network. */
  describe(): string {
    return [
      this.#networkChanges,
      ...this.deployed.map(({ folder, run }) => `${folder.id} ${run?.startedMs}`),
    ].join();
  }

  newFolder(): Folder {
    this.#lastId += 1n;
    return { id: this.#lastId };
  }

  readonly peersOf: PodEnvironment["peersOf"] = (run) => this.#network.peersOf(run);

  started(run: Run): void {
    const { address } = run.pod;
    const changes = this.#networkChanges;
    this.judge.mounted(this.deployed.map(({ folder }) => folder.id));
    const callers = this.runs
      .filter((other) => other.node.isLeader && this.#network.reach(other, address) === run)
      .filter((leader) => !this.#network.hangs(leader, address))
      .map(({ node }) => ({ node, term: node.term }));
    const stillCalls = ({ node, term }: (typeof callers)[number]): boolean =>
      node.isLeader && node.term === term && [...node.membership.addresses.values()].includes(address);
    this.judge.watch(run, () => changes === this.#networkChanges && callers.some(stillCalls));
  }

  warned(run: Run, message: string): void {
    this.judge.warned(run, message);
  }

  /** @param list by default the newest one, or by chance the one that the pod had before */
  async start(pod: Pod, list?: readonly Pod[]): Promise<void> {
    if (pod.run !== undefined) return;
    const listed = list ?? (this.random.chance(0.5) ? this.#lists.get(pod) : undefined) ?? this.deployed;
    this.#lists.set(pod, listed);
    await this.world.run(pod.start(this.random.shuffled(listed.map(({ address }) => address))));
  }

  /** Starts most of the deployed pods. */
  async startSome(): Promise<void> {
    for (const pod of this.deployed) if (this.random.chance(0.85)) await this.start(pod);
  }

  async grow(): Promise<void> {
    const before = this.#size;
    this.#size = Math.min(PODS, before + this.random.int(1, 3));
    for (const pod of this.deployed.slice(before)) await this.start(pod);
  }

  /** Lowers `replicas`. The pods keep their volumes, and nobody removes their members. */
  shrink(): void {
    for (let count = this.random.int(1, 3); count > 0 && this.#size > 1; count -= 1) {
      const last = this.deployed.at(-1);
      if (last === undefined || !this.mayLose(last)) return;
      last.stop();
      this.#size -= 1;
      this.judge.count("shrunk");
    }
  }

  /** Replaces the pod by one with a new address and an empty volume, as ECS replaces a task. */
  async reschedule(pod: Pod): Promise<void> {
    if (!this.mayLose(pod)) return;
    const { pods } = this.#network;
    pod.stop();
    const successor = new Pod(`task-${this.#lastId}:7001`, this);
    pods[pods.indexOf(pod)] = successor;
    await this.start(successor);
    this.judge.count("rescheduled");
  }

  /** Deploys a pod at this address again, with its folder unless that is lost. All pods stop, to get the new list. */
  redeploy(address: string): void {
    if (this.deployed.some((pod) => pod.address === address)) return;
    const { pods } = this.#network;
    const at = pods.findIndex((pod) => pod.address === address);
    const [pod = new Pod(address, this)] = at < 0 ? [] : pods.splice(at, 1);
    this.stopAll();
    pods.splice(this.#size, 0, pod);
    this.#size += 1;
  }

  async startOver(): Promise<void> {
    if (!this.#startsOver) return;
    for (const pod of this.deployed) pod.mount();
    await this.startSome();
  }

  stopAll(): void {
    for (const pod of this.deployed) pod.stop();
  }

  pause(durationMs: number): Promise<void> {
    return this.world.run(delay(this.world.clock, durationMs));
  }

  changeNetwork(change: (network: PodNetwork) => unknown): void {
    this.#networkChanges += 1;
    change(this.#network);
    const isHealthy = this.#network.cutOff.size === 0 && this.#network.wrongNames.size === 0;
    this.judge.networkHealthySinceMs = isHealthy ? this.world.time.nowMs : Number.POSITIVE_INFINITY;
  }

  mayLose(pod: Pod): boolean {
    return this.#isReckless || this.hasMajority(pod);
  }

  /** Whether the folders in place are a majority of every set of voters that some node may go by. */
  hasMajority(without?: Pod): boolean {
    const inPlace = this.deployed.map(({ folder }) => folder.id);
    const ids = inPlace.filter((id) => id !== without?.folder.id);
    const clusters = [...this.judge.clusters.values()];
    const living = clusters.filter(({ membership }) => inPlace.some((id) => isMember(membership, id)));
    return [...living, ...this.runs.map(({ node }) => node)]
      .flatMap(({ membership }) => [membership.voters, membership.votersOutgoing])
      .filter((voters) => voters.length > 0)
      .every((voters) => 2 * voters.filter((id) => ids.includes(id)).length > voters.length);
  }

  async write(leader: Run): Promise<void> {
    this.#writes += 1;
    const text = `<${this.#writes}>`;
    await leader.node.propose(Buffer.from(text));
    this.judge.acknowledged(leader, text);
  }

  /** Writes on every leader, and reads on some of the nodes. */
  call(): void {
    const { judge, world } = this;
    const { nowMs } = world.time;
    const ignore = (): void => {};
    for (const run of this.runs) {
      const { node, pod } = run;
      if (hasData(run)) judge.committed(run);
      if (node.isLeader && this.isWriting) this.write(run).catch(ignore);
      if (node.leaderId === undefined || !this.random.chance(0.2)) continue;
      node.readIndex().then(() => {
        judge.count("read");
        const missing = judge.missingOn(run, nowMs);
        judge.require(
          missing === undefined,
          "no acknowledged write is lost",
          `${pod.address} lacks ${missing}`,
        );
      }, ignore);
    }
  }
}
