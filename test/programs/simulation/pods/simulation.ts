// One seed of pods that nobody looks after. They are wiped, stopped, started and cut off at random, from before their cluster forms,
// with stale lists and wrong names. Then all faults end, and the pods must sort themselves out.

import { MessageType } from "../../../../src/gen/eraftpb_pb.js";
import { isMember } from "../../../../src/raft/runtime/membership/membership.js";
import { DEFAULT_TICK_INTERVAL_MS } from "../../../../src/raft/runtime/options.js";
import { World } from "../../../../src/testing/cluster/world.js";
import type { Random } from "../../../../src/testing/time/random.js";
import { delay } from "../../../../src/util/delay.js";
import { messageOf } from "../../../../src/util/thrown.js";
import type { DatabaseOutcome } from "../database/simulation.js";
import { Judge } from "./judge.js";
import { PodNetwork } from "./network.js";
import { type Folder, Pod, type PodEnvironment, type Run } from "./pod.js";

export const PODS_THEME = "pods";

const PODS = 5;
const FAULTS = 30;
const SETTLE_MS = 40_000;
const CALL_EVERY_MS = 200;

export async function simulatePods(seed: number, tailLines = 60): Promise<DatabaseOutcome> {
  const world = new World(seed, DEFAULT_TICK_INTERVAL_MS);
  const judge = new Judge(world);
  const deployment = new Deployment(world, judge);
  await deployment.play().catch((error: unknown) => judge.require(false, "the pods run", messageOf(error)));
  const { violation, counts } = judge;
  const traceHash = world.trace.digest();
  const line = `seed ${seed}: ${violation === undefined ? "ok" : "FAILED"}, hash ${traceHash}, ${[...counts].map((each) => each.join(" ")).join(", ")}`;
  const story = violation && [
    ...world.trace.tail(tailLines),
    `violated: ${violation.invariant}: ${violation.message}`,
    `replay: npm run simulate -- --seed ${seed} --theme ${PODS_THEME}`,
  ];
  deployment.stopAll();
  return {
    violation,
    traceHash,
    simulatedMs: world.time.nowMs,
    outcomes: counts,
    lines: [line, ...(story ?? [])],
  };
}

class Deployment implements PodEnvironment {
  readonly #network: PodNetwork;
  readonly #random: Random;
  readonly #pods: readonly Pod[];
  /** The number of pods in the newest settings. A pod that restarts may keep its older list. */
  #size: number;
  readonly #lists = new Map<Pod, readonly string[]>();
  #lastId = 0n;
  #networkChanges = 0;
  #writes = 0;

  constructor(
    readonly world: World,
    private readonly judge: Judge,
  ) {
    const random = world.random.fork("pods");
    this.#random = random;
    this.#network = new PodNetwork(world.clock, judge);
    Object.assign(world, { network: this.#network });
    const maxLatencyMs = random.pick([2, 40, 150]);
    this.#network.latencyMs = () => random.skewed(0.1, maxLatencyMs);
    // The founder has the lowest address, and is not always the first pod.
    const names = random.shuffled(Array.from({ length: PODS }, (_, at) => `pod-${at}:7001`));
    this.#pods = names.map((address) => new Pod(address, this));
    this.#network.pods.push(...this.#pods);
    this.#size = random.pick([1, 1, 2, 3, 3, 3, 5]);
  }

  newFolder(): Folder {
    this.#lastId += 1n;
    return { id: this.#lastId };
  }

  readonly peersOf: PodEnvironment["peersOf"] = (run) => this.#network.peersOf(run);

  started(run: Run): void {
    const { address } = run.pod;
    const changes = this.#networkChanges;
    const callers = this.#runs
      .filter((other) => other.node.isLeader && this.#network.reach(other, address) === run)
      .map(({ node }) => ({ node, term: node.term }));
    const stillCalls = ({ node, term }: (typeof callers)[number]): boolean =>
      node.isLeader && node.term === term && [...node.membership.addresses.values()].includes(address);
    this.judge.watch(run, () => changes === this.#networkChanges && callers.some(stillCalls));
  }

  async play(): Promise<void> {
    const { world, judge } = this;
    const random = this.#random;
    const stopCalls = world.clock.every(CALL_EVERY_MS, () => this.#call());
    // Short pauses put faults in the middle of forming and joining.
    const maxPauseMs = random.pick([1_500, 6_000, 6_000]);
    const isReckless = random.chance(0.25);
    for (const pod of this.#deployed) if (random.chance(0.9)) await this.#start(pod);
    for (let fault = 0; fault < FAULTS && judge.violation === undefined; fault += 1) {
      await world.run(delay(world.clock, random.between(0, maxPauseMs) * random.float()));
      await this.#injectFault(isReckless);
    }
    if (judge.violation === undefined) await this.#settle();
    stopCalls();
  }

  stopAll(): void {
    for (const pod of this.#pods) pod.stop();
  }

  get #deployed(): readonly Pod[] {
    return this.#pods.slice(0, this.#size);
  }

  get #runs(): Run[] {
    return this.#pods.flatMap(({ run }) => run ?? []);
  }

  async #start(pod: Pod, isListNew = this.#random.chance(0.5)): Promise<void> {
    const newest = this.#random.shuffled(this.#deployed.map(({ address }) => address));
    const list = (isListNew ? undefined : this.#lists.get(pod)) ?? newest;
    this.#lists.set(pod, list);
    await this.world.run(pod.start(list));
  }

  async #injectFault(isReckless: boolean): Promise<void> {
    const random = this.#random;
    const network = this.#network;
    const pod = random.pick(this.#deployed);
    const mayLose = isReckless || this.#hasMajority(pod);
    const restart = async (folder: Folder | undefined): Promise<void> => {
      pod.mount(folder);
      await this.world.run(delay(this.world.clock, random.skewed(0, 3_000)));
      await this.#start(pod);
    };
    const faults: Record<string, () => unknown> = {
      "all start": async () => {
        for (const each of this.#deployed) await this.#start(each);
      },
      stop: () => pod.stop(),
      restart: () => restart(pod.folder),
      wipe: () => mayLose && restart(undefined),
      "volume swap": () => {
        if (!mayLose) return undefined;
        const { folder, unmounted } = pod;
        pod.unmounted = unmounted === undefined ? folder : undefined;
        return restart(unmounted);
      },
      grow: async () => {
        this.#size = Math.min(PODS, this.#size + random.int(1, 3));
        for (const each of this.#deployed) if (!this.#lists.has(each)) await this.#start(each);
      },
      removal: () => this.#removeMember(pod),
      partition: () =>
        this.#changeNetwork(() => (network.cutOff = new Set(this.#pods.filter(() => random.chance(0.35))))),
      "wrong name": () =>
        this.#changeNetwork(() => network.wrongNames.set(pod.address, random.pick(this.#pods))),
      "no snapshots": () => (network.filter = ({ msgType }) => msgType !== MessageType.MsgSnapshot),
      heal: () => this.#heal(),
    };
    const fault = random.pick([
      ...Object.keys(faults),
      "all start",
      "all start",
      "heal",
      "heal",
      "wipe",
      "wipe",
    ]);
    this.world.note("fault", `${fault} (${pod.address})`);
    await faults[fault]?.();
  }

  /** The others are restarted afterwards, so that they forget the removal. */
  async #removeMember(pod: Pod): Promise<void> {
    const leader =
      this.#runs.find(({ node }) => node.isLeader && node.membership.learners.length > 0) ?? pod.run;
    const id = leader?.node.membership.learners[0] ?? pod.folder.id;
    // A node that has never heard from the cluster is still an empty folder, which may join.
    if (leader === undefined || !this.#runs.some(({ node }) => node.id === id && node.durableTerm > 0n))
      return;
    this.judge.dismissed.add(id);
    await this.world.run(leader.node.removeNode(id).catch(() => {}));
    await this.world.run(Promise.all(this.#runs.map(({ node }) => node.takeSnapshot().catch(() => {}))));
    for (const each of this.#deployed) each.stop();
    for (const each of this.#deployed) await this.#start(each);
  }

  #changeNetwork(change: () => unknown): void {
    this.#networkChanges += 1;
    change();
  }

  #heal(): void {
    const network = this.#network;
    this.#changeNetwork(() => network.heal());
    network.wrongNames.clear();
    network.cutOff = new Set();
  }

  #call(): void {
    const { judge, world } = this;
    for (const run of this.#runs) {
      const { node, pod } = run;
      const { nowMs } = world.time;
      const text = `<${this.#writes++}>`;
      const ignore = (): void => {};
      if (node.isLeader) node.propose(Buffer.from(text)).then(() => judge.acknowledged(run, text), ignore);
      if (node.leaderId === undefined || !this.#random.chance(0.2)) continue;
      node.readIndex().then(() => {
        const missing = judge.missingOn(run, nowMs);
        judge.require(
          missing === undefined,
          "no acknowledged write is lost",
          `${pod.address} lacks ${missing}`,
        );
      }, ignore);
    }
  }

  /** Whether the folders in place are a majority of every set of voters that some node may go by. */
  #hasMajority(without?: Pod): boolean {
    const ids = this.#deployed.filter((pod) => pod !== without).map(({ folder }) => folder.id);
    const clusters = [...this.judge.clusters.values()];
    const living = clusters.filter(({ membership }) => ids.some((id) => isMember(membership, id)));
    const memberships = [
      ...(without === undefined ? living : clusters),
      ...this.#runs.map(({ node }) => node),
    ];
    return memberships
      .flatMap(({ membership }) => [membership.voters, membership.votersOutgoing])
      .every(
        (voters) => voters.length === 0 || 2 * voters.filter((id) => ids.includes(id)).length > voters.length,
      );
  }

  /** Returns why the pods need a person, if they do. */
  #excuse(): string | undefined {
    const clusters = new Set(this.#runs.flatMap(({ node }) => node.membership.bootstrapId ?? []));
    if (clusters.size > 1) return "in two clusters";
    if (clusters.size === 0 && this.#runs.some(({ folder }) => folder.joinRecord)) return "without data";
    return this.#hasMajority() ? undefined : "without majority";
  }

  /** Ends all faults. An operator only deletes removed folders, as the nodes advise. */
  async #settle(): Promise<void> {
    const { world, judge } = this;
    world.note("fault", "all faults end");
    this.#heal();
    this.stopAll();
    const isSettled = (): boolean =>
      this.#deployed.every(
        ({ run }) =>
          run?.node.membership.voters.length === this.#size &&
          run.node.waitingFor === undefined &&
          run.node.isMember &&
          run.node.leaderId !== undefined,
      );
    for (let waitedMs = 0; waitedMs < SETTLE_MS && !isSettled(); waitedMs += 1_000) {
      for (const pod of this.#deployed) {
        if (judge.removed.has(pod.folder.id)) pod.mount();
        await this.#start(pod, true);
      }
      await world.run(delay(world.clock, 1_000));
    }
    const ending = isSettled() ? "settled" : (this.#excuse() ?? "stuck");
    judge.count(ending);
    const waits = this.#runs.map(
      ({ pod, node }) => `${pod.address}: ${node.waitingFor ?? node.status().role}`,
    );
    judge.require(ending !== "stuck", "with a majority, all pods end as voters", waits.join("; "));
    await world.run(delay(world.clock, 2_000));
  }
}
