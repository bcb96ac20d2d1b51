// Does literally what `doctor` and the refusals advise, from their remedies alone, until the cluster is healthy.

import { writeFileSync } from "node:fs";
import type { Finding } from "../../../src/admin/diagnosis/finding.js";
import type { Remedy } from "../../../src/raft/remedies/remedy.js";
import type { RemedyOption, Step } from "../../../src/raft/remedies/steps.js";
import { Violation } from "./cluster.js";
import { flagOf } from "./goals.js";
import { sleep } from "./idle-time.js";
import type { Machine } from "./machine.js";
import type { Operator, Result } from "./operator.js";

const WAIT_MS = 4_000;
/** Longer than the lease of an operation whose command was killed. */
const MAX_WAITS = 5;
/** Advice that is still given after it was followed this often is a circle. */
const MAX_REPEATS = 3;
const MAX_ACTIONS = 20;
const MAX_MACHINES = 9;

export class AdviceFollower {
  /** How often each option was followed. */
  readonly #followed = new Map<string, number>();
  /** The node that was started for an option, which a repetition uses again. */
  readonly #newNodes = new Map<string, Machine>();
  #actions = 0;

  constructor(private readonly operator: Operator) {}

  /** Returns when no finding is left that an operator can act on. @throws Violation at a dead end or in a circle */
  async heal(): Promise<void> {
    const { cluster, note } = this.operator;
    for (let waits = 0; ;) {
      const endpoints = cluster.machines.filter(({ isEndpoint }) => isEndpoint);
      // `doctor` cannot name the nodes while none responds.
      if (!endpoints.some(({ isUp }) => isUp)) for (const machine of endpoints) await cluster.start(machine);
      const findings = await this.#findings();
      for (const { severity, subject, says, remedy } of findings)
        note(`  ${severity} ${subject}: ${says} → ${remedy?.name}`);
      // This advice has no step, because only the operator knows which member belongs at an endpoint.
      const silent = findings.flatMap(({ subject, remedy }) =>
        remedy?.name === "nameEndpoints" ? subject : [],
      );
      const stopped = endpoints.find(
        (each) => !each.isUp && silent.includes(each.address) && cluster.membersOn([each]).length > 0,
      );
      if (stopped !== undefined) {
        await cluster.start(stopped);
        await sleep(WAIT_MS);
        continue;
      }
      const problems = findings.filter(({ severity, passes }) => severity === "problem" || passes === true);
      const open = findings.flatMap(({ remedy }) => this.#choose(remedy) ?? []);
      const [next] = open.filter((option) => !isWait(option)).sort((a, b) => this.#count(a) - this.#count(b));
      if (next !== undefined) {
        await this.#follow(next);
        await sleep(WAIT_MS);
        waits = 0;
        continue;
      }
      const repeated = findings.filter(({ remedy }) =>
        remedy?.options.some((option) => !isWait(option) && this.#count(option) >= MAX_REPEATS),
      );
      const [left] = [...problems, ...repeated];
      if (left === undefined) return;
      if (waits === MAX_WAITS)
        throw new Violation(`the advice does not solve this: ${left.subject}: ${left.says} → ${left.advice}`);
      waits += 1;
      for (const option of open) this.#followed.set(option.advice, this.#count(option) + 1);
      await sleep(WAIT_MS);
    }
  }

  /** Follows the advice of a command's refusals, for as long as it says to repeat the command. @throws Violation */
  async insist(args: readonly string[], first: Result): Promise<void> {
    let result = first;
    for (let attempt = 0; result.status !== 0; attempt += 1) {
      const remedy = result.error?.remedy;
      const option = this.#choose(remedy, false);
      if (option === undefined) return;
      if (attempt === MAX_WAITS)
        throw new Violation(`the refusal's advice leads back to it: ${result.error?.message}`);
      this.#reserveNewNodeOf(args, option);
      await this.#follow(option, () => new AdviceFollower(this.operator).heal());
      // The advice may have replaced a node that the command names.
      const isStillMeant =
        args[0] !== "member" || !/^\d+$/.test(args[2] ?? "") || this.operator.cluster.find(args[2] ?? "");
      if (!isStillMeant || option.steps.every(({ action }) => action !== "retry")) return;
      result = await this.operator.run(args);
    }
  }

  /** Returns the findings that are not ok, problems first. */
  async #findings(): Promise<Finding[]> {
    const { lines, error } = await this.operator.run(["doctor"]);
    if (error !== undefined)
      return [{ severity: "problem", check: error.reason, subject: "doctor", says: error.message }];
    const { findings }: { findings: Finding[] } = JSON.parse(lines.join(""));
    return (["problem", "warning"] as const).flatMap((wanted) =>
      findings.filter(({ severity }) => severity === wanted),
    );
  }

  #count({ advice }: RemedyOption): number {
    return this.#followed.get(advice) ?? 0;
  }

  /** Returns the first option that applies. Waiting no longer applies once the finding has persisted. */
  #choose(remedy: Remedy | undefined, isLimited = true): RemedyOption | undefined {
    const option = remedy?.options.find(
      (each) => this.#isPossible(each) && !(isLimited && isWait(each) && this.#count(each) >= MAX_REPEATS),
    );
    return option !== undefined && isLimited && this.#count(option) >= MAX_REPEATS ? undefined : option;
  }

  #isPossible({ steps: [first] }: RemedyOption): boolean {
    const { cluster } = this.operator;
    if (first?.action === "startNew") return cluster.machines.length < MAX_MACHINES;
    if (first?.action === "start" || first?.action === "stop")
      return first.nodes.some((id) => cluster.find(id) !== undefined);
    if (first?.action === "run" && first.args[1] === "transfer") return cluster.hasMissedMove;
    // A cluster without groups lets its last node go, and then there is nothing left to check.
    if (first?.action === "run" && first.args[1] === "remove")
      return cluster.machines.some(({ id, isEndpoint }) => isEndpoint && `${id}` !== first.args[2]);
    return first !== undefined;
  }

  /** @param doctor what to do where the advice says to run `doctor` */
  async #follow(option: RemedyOption, doctor = async (): Promise<void> => {}, depth = 0): Promise<boolean> {
    const { cluster, note } = this.operator;
    note(`follow: ${option.advice}`);
    this.#followed.set(option.advice, this.#count(option) + 1);
    this.#actions += 1;
    if (this.#actions > MAX_ACTIONS)
      throw new Violation(`the cluster is not healthy after ${MAX_ACTIONS} remedies`);
    const values = new Map<string, readonly string[]>();
    for (const step of option.steps) {
      // Nobody repeats a command before the nodes have had time to connect.
      if (step.action === "wait" || step.action === "retry") await sleep(WAIT_MS);
      else if (step.action === "startNew") {
        const known = this.#newNodes.get(option.advice);
        const machine =
          known === undefined || known.isGone || (known.isEndpoint && !isReplacement(option))
            ? cluster.add()
            : known;
        this.#newNodes.set(option.advice, machine);
        await cluster.start(machine);
        const { id, address } = machine;
        values
          .set("NEW-ID", [`${id}`])
          .set("HOST:PORT", [address])
          .set("NEW-ID=HOST:PORT", [`${id}=${address}`]);
      } else if (step.action === "start" || step.action === "stop") {
        for (const machine of step.nodes.flatMap((id) => cluster.find(id) ?? []))
          await (step.action === "start" ? cluster.start(machine) : machine.stop());
      } else if (step.action === "run") {
        if (step.args[0] === "doctor") await doctor();
        else if (step.nodes !== undefined) await this.#runOnEach(step, values);
        else if (!(await this.#run(fill(step.args, values), depth))) return false;
      }
    }
    return true;
  }

  /** Runs a command, and follows the advice of its refusal. Returns whether it has succeeded. */
  async #run(args: readonly string[], depth: number): Promise<boolean> {
    const { status, error } = await this.operator.run(args);
    const option = status === 0 || depth > 1 ? undefined : this.#choose(error?.remedy, false);
    if (option === undefined || error?.remedy?.name === "diagnose") return status === 0;
    this.#reserveNewNodeOf(args, option);
    const isFollowed = await this.#follow(option, undefined, depth + 1);
    return isFollowed && option.steps.some(({ action }) => action === "retry") && this.#run(args, depth + 1);
  }

  /** Advice to start another new node rules out the one that the refused command names. */
  #reserveNewNodeOf(args: readonly string[], { advice }: RemedyOption): void {
    const known = this.#newNodes.get(advice);
    if (advice.includes("another new node") && args.includes(`${known?.id}=${known?.address}`))
      this.#newNodes.delete(advice);
  }

  /** Runs `recover` in the folder of each node, and confirms its plan. */
  async #runOnEach(
    { args, nodes = [] }: Extract<Step, { action: "run" }>,
    values: Map<string, readonly string[]>,
  ): Promise<void> {
    const { cluster, ledger, replicas } = this.operator;
    const machines = nodes.flatMap((id) => cluster.find(id) ?? []);
    const isReport = args.includes("--report");
    if (args.includes("NEW-CLUSTER-ID")) values.set("NEW-CLUSTER-ID", [cluster.newClusterId()]);
    if (args.includes("--lost") || (!isReport && !args.includes("--members"))) {
      ledger.keepOnlyWhatIsOn(machines);
      ledger.setBack.push(...cluster.groupsWithoutMajorityOn(machines));
      replicas.clear();
    }
    for (const { folder } of machines) {
      const filled = fill(args, values.set("FOLDER", [folder]));
      const { status, lines, error } = await this.operator.run(
        isReport ? filled : [...filled, "--confirm", cluster.clusterId],
      );
      if (status !== 0) throw new Violation(`the advised recovery fails: ${error?.message}`);
      if (isReport) writeFileSync(`${folder}.json`, lines.join("\n"));
    }
    values.set(
      "REPORTS",
      machines.map(({ folder }) => `${folder}.json`),
    );
    const newClusterId = flagOf(fill(args, values), "--new-cluster-id");
    if (newClusterId === undefined) return;
    cluster.clusterId = newClusterId;
    for (const other of cluster.machines.filter((machine) => !machines.includes(machine))) {
      if (other.isEndpoint && cluster.membersOn([other]).length > 0)
        throw new Violation(`the advised recovery leaves out node ${other.id}`);
      await cluster.giveUp(other);
    }
  }
}

function isWait({ steps }: RemedyOption): boolean {
  return steps.every(({ action }) => action === "wait");
}

function isReplacement({ steps }: RemedyOption): boolean {
  return steps.some((step) => step.action === "run" && step.args.includes("replace"));
}

function fill(args: readonly string[], values: ReadonlyMap<string, readonly string[]>): string[] {
  return args.flatMap((arg) => values.get(arg) ?? arg);
}
