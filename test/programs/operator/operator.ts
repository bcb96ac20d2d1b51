// Runs the real commands in this process, disturbs them, and checks their goals.

import type { GroupId } from "../../../src/raft/core/types.js";
import type { Remedy } from "../../../src/raft/remedies/remedy.js";
import type { Random } from "../../../src/testing/time/random.js";
import { runInProcess } from "../../cli/recorded-output.js";
import { type Cluster, Violation } from "./cluster.js";
import { missedGoal } from "./goals.js";
import type { Ledger } from "./ledger.js";
import type { Machine } from "./machine.js";

export interface Result {
  readonly status: number;
  readonly lines: readonly string[];
  readonly error: { readonly reason: string; readonly message: string; readonly remedy?: Remedy } | undefined;
}

/** Something that happens while a command runs. */
export interface Disturbance {
  /** It happens once this many chunks have crossed the network. */
  readonly after: number;
  happen(): unknown;
}

const OFFLINE = /^(recover|snapshot (restore|verify)) /;
const WAITING = /^(member (remove|replace|set|rebuild|drain|rebalance)|group restore) /;
const MAX_COMMAND_MS = 600_000;

export class Operator {
  /** How often each command has ended with status 0, and with another. */
  readonly counts = new Map<string, [number, number]>();
  /** The number of voters that each group is meant to have. Default 1. */
  readonly replicas = new Map<GroupId, number>();

  constructor(
    readonly cluster: Cluster,
    readonly ledger: Ledger,
    readonly random: Random,
    readonly note: (line: string) => void,
  ) {}

  /** Runs a command, and does what it says about a node that it has removed. @throws Violation */
  async run(args: readonly string[], disturbance?: Disturbance): Promise<Result> {
    const { cluster } = this;
    const before = cluster.memberships();
    for (const machine of cluster.machines) machine.wasTroubled = machine.link?.delayMs !== 0;
    const result = await this.#execute(args, disturbance);
    if (cluster.fatal !== undefined) throw cluster.fatal;
    if (result.error?.reason === "unexpected")
      throw new Violation(`the command has crashed: ${result.error.message}`);
    if (args[0] !== "member") return result;
    const [, command, subject = ""] = args;
    const isOneOfMany = args.includes("--group");
    // A single group shrinks without a flag.
    if (args.includes("--shrink") || (command === "remove" && (isOneOfMany || before.size === 1)))
      this.replicas.clear();
    const newcomer = command === "add" ? subject : args.find((arg) => arg.includes("="))?.split("=")[0];
    const added = cluster.find(newcomer ?? "");
    if (added !== undefined && (result.status === 0 || cluster.membersOn([added]).length > 0))
      added.isEndpoint = true;
    if (command === "set") this.replicas.clear();
    if (result.status !== 0) return result;
    // A command cannot know of a group whose members are all out of reach, and then says to keep the folder.
    const unseen = cluster.groupsWithoutMemberOn(
      cluster.machines.filter(({ wasTroubled, isEndpoint }) => isEndpoint && !wasTroubled),
    );
    for (const [group, after] of cluster.memberships()) {
      if (this.ledger.doomed.has(group) || unseen.includes(group)) continue;
      const missed = missedGoal({
        args,
        group,
        before: before.get(group),
        after,
        replicas: this.replicas.get(group) ?? 1,
      });
      if (missed !== undefined)
        throw new Violation(`the status is 0, but the goal does not hold for group ${group}: ${missed}`);
    }
    const named = args.map((arg) => arg.split("=")[0]);
    const isRemoved = ({ id, isEndpoint }: Machine): boolean =>
      command === "set"
        ? isEndpoint && !named.includes(`${id}`)
        : (command === "remove" || command === "replace") && `${id}` === subject;
    if (!isOneOfMany) for (const machine of cluster.machines.filter(isRemoved)) await this.#retire(machine);
    return result;
  }

  /** Destroys a machine, and accepts the loss of what only it had in a group that has no majority without it. */
  async lose(machine: Machine): Promise<void> {
    this.note(`lose node ${machine.id}`);
    const { cluster, ledger } = this;
    await machine.stop(true);
    ledger.keepOnlyWhatIsOn(cluster.machines.filter((other) => other !== machine));
    await cluster.giveUp(machine);
    // It may have been the only one that knew of a deletion.
    for (const [group, informed] of ledger.deleted)
      if (informed.every(({ isGone }) => isGone)) ledger.deleted.delete(group);
  }

  #retire(machine: Machine): Promise<void> {
    if (machine.wasTroubled) return this.lose(machine);
    this.note(`delete the folder of node ${machine.id}`);
    return this.cluster.giveUp(machine);
  }

  async #execute(args: readonly string[], disturbance: Disturbance | undefined): Promise<Result> {
    const { cluster, random } = this;
    const line = `${args.join(" ")} `;
    const endpoints = random
      .shuffled(cluster.machines.filter(({ isEndpoint }) => isEndpoint))
      .map(({ address }) => address);
    const flags = [
      "--json",
      ...(OFFLINE.test(line) ? [] : ["--endpoints", endpoints.join()]),
      ...(WAITING.test(line) ? ["--wait-ms", "15000"] : []),
    ];
    this.note(`$ ${line}`);
    let chunks = 0;
    let happened: unknown;
    cluster.onTraffic = () => {
      chunks += 1;
      if (chunks === disturbance?.after) happened = disturbance.happen();
    };
    let timer: NodeJS.Timeout | undefined;
    const hangs = new Promise<never>((_, reject) => {
      timer = setTimeout(() => reject(new Violation("the command does not end")), MAX_COMMAND_MS);
    });
    const { status, lines, notes } = await Promise.race([runInProcess(...args, ...flags), hangs]);
    clearTimeout(timer);
    cluster.onTraffic = () => {};
    await happened;
    for (const { link } of cluster.running) link?.restore();
    const said = notes.split("\n").filter((text) => text !== "");
    const last = said.at(-1) ?? "";
    const error: Result["error"] = last.startsWith('{"error"') ? JSON.parse(last).error : undefined;
    for (const text of error === undefined ? said : [...said.slice(0, -1), error.message])
      this.note(`  ${text}`);
    if (status !== 0) this.note(`  status ${status}`);
    const name = /^[a-z-]+( [a-z][a-z-]*(?= ))?/.exec(line)?.[0] ?? "";
    const [done, failed] = this.counts.get(name) ?? [0, 0];
    this.counts.set(name, status === 0 ? [done + 1, failed] : [done, failed + 1]);
    return { status, lines, error };
  }
}
