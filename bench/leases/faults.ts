// Counts the leases that healthy holders lose while nodes fail, or while the cluster or their own client is busy.

import { setTimeout as sleep } from "node:timers/promises";
import type { BenchProcess } from "../bench-process.js";
import type { Report } from "../report.js";
import { durationOf } from "../service/load.js";
import type { Processes } from "../service/processes.js";
import type { ClientSettings } from "./clients.js";
import { type LeaseNodeCalls, TTL_MS } from "./node.js";
import type { WorkerCalls } from "./workers.js";

type Node = BenchProcess<LeaseNodeCalls>;

export class Faults {
  private constructor(
    private readonly processes: Processes,
    private readonly nodes: Node[],
    private readonly workers: BenchProcess<WorkerCalls>,
    private readonly report: Report,
  ) {}

  static async start(processes: Processes, report: Report): Promise<Faults> {
    const nodes = await processes.embedded<LeaseNodeCalls>("runLeasesNode", "database");
    const endpoints = nodes.map(({ address }) => address);
    const settings: ClientSettings = { id: 0, port: 0, kind: "database", endpoints };
    return new Faults(processes, nodes, await processes.child("runLeaseWorkers", settings), report);
  }

  async failNodes(): Promise<void> {
    await this.#during("leader-killed", async () => {
      const leader = await this.#leader();
      await leader.kill();
      await sleep(TTL_MS);
      await this.#restart(leader);
    });
    await this.#during("leader-frozen", async () => {
      const leader = await this.#leader();
      leader.signal("SIGSTOP");
      await sleep(TTL_MS);
      leader.signal("SIGCONT");
    });
    await this.#during("rolling-restart", async () => {
      for (const node of [...this.nodes]) {
        await node.call("close", {});
        await node.kill();
        await this.#restart(node);
      }
    });
  }

  async overload(commandMs: number): Promise<void> {
    const other = await this.processes.child<WorkerCalls>("runLeaseWorkers", this.workers.settings);
    const capacity = await other.call("capacity", { commandMs });
    this.report("capacity", capacity, "1/s", { commandMs });
    for (const [fault, sender] of Object.entries({ overload: other, "own-overload": this.workers }))
      await this.#during(fault, async () => {
        this.report("completed", await sender.call("overload", { commandMs, capacity }), "1/s", { fault });
      });
  }

  async loadView(rows: number): Promise<void> {
    await this.workers.call("fill", { rows });
    await this.#during("own-view", async () => {
      this.report("view-load", await durationOf(() => this.workers.call("loadView", { rows })), "ms", {
        rows,
      });
    });
  }

  async #during(fault: string, inject: () => Promise<void>): Promise<void> {
    await this.workers.call("hold", {});
    // A fault is worst when renewals are due.
    await sleep(TTL_MS / 4);
    await inject();
    const { leases, lost, leastRemainingMs } = await this.workers.call("finish", {});
    this.report("lost", lost, "count", { fault, leases });
    this.report("least-remaining", leastRemainingMs, "ms", { fault });
  }

  /** Resolves when the node has caught up. */
  async #restart(stopped: Node): Promise<void> {
    const node = await this.processes.child<LeaseNodeCalls>("runLeasesNode", stopped.settings);
    this.nodes[this.nodes.indexOf(stopped)] = node;
    await node.call("status", {});
  }

  async #leader(): Promise<Node> {
    for (const node of this.nodes) if ((await node.call("status", {})).isLeader) return node;
    throw new Error("the cluster has no leader");
  }
}
