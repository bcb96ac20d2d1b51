// A node with its disks. It starts, stops and crashes, and asserts that it fails only because one of its parts did.

import { type LogIndex, maxOf, type NodeId } from "../../../../src/raft/core/types.js";
import type { InitialMember } from "../../../../src/raft/runtime/bootstrap/initialize.js";
import { NodeRemoved } from "../../../../src/raft/runtime/errors.js";
import type { InternalOptions } from "../../../../src/raft/runtime/internal-options.js";
import { BOOTSTRAP_INDEX } from "../../../../src/raft/runtime/membership/membership.js";
import type { KnownResult } from "../../../../src/raft/runtime/ports/receipts.js";
import { RaftNode } from "../../../../src/raft/runtime/raft-node.js";
import type { KeyedWrites } from "../../../../src/raft/runtime/receipts/keyed-writes.js";
import { Receipts } from "../../../../src/raft/runtime/receipts/receipts.js";
import { MemorySnapshots } from "../../../../src/testing/memory-snapshots.js";
import type { Logger } from "../../../../src/util/logger.js";
import { MachineLiveness } from "../network/process-liveness.js";
import { BLANK } from "./judge.js";
import { AwkwardLog } from "./log.js";
import { AwkwardMachine } from "./machine.js";
import type { StateDisk } from "./machine-state.js";
import { isInjected, Run } from "./run.js";
import { AwkwardStore } from "./store.js";
import { awkwardTransport } from "./transport.js";
import type { World } from "./world.js";

const ELECTION_TIMEOUT_MS = 1_000;
/** No part takes this long to close. */
const AMPLE_MS = 30_000;

export interface Parts {
  readonly run: Run;
  readonly log: AwkwardLog;
  readonly machine: AwkwardMachine;
  readonly store: AwkwardStore;
}

export class Member {
  /** Undefined while the process is down. */
  parts: Parts | undefined;
  /** Whether it is a founder, or a leader was asked to add it. */
  wasAdded: boolean;
  readonly #snapshots = new MemorySnapshots();
  readonly #stateDisk: StateDisk;
  #lastLog: AwkwardLog | undefined;
  #runs = 0;

  /** @param founders undefined for a node that waits to be added */
  constructor(
    private readonly world: World,
    readonly id: NodeId,
    private readonly founders?: readonly InitialMember[],
  ) {
    const kind = world.random.pick(["memory", "memory", "disk", "disk", "unreported"] as const);
    this.#stateDisk = { kind, state: BLANK };
    this.wasAdded = founders !== undefined;
  }

  get node(): RaftNode | undefined {
    return this.parts?.run.node;
  }

  async start(): Promise<void> {
    this.#runs += 1;
    const run = new Run(this.world, `${this.id}.${this.#runs}`);
    const recoverableIndex = (): LogIndex => this.#recoverableIndex;
    const log = new AwkwardLog(run, { members: this.founders, recoverFrom: this.#lastLog }, recoverableIndex);
    const machine = new AwkwardMachine(run, this.#stateDisk, log);
    const store = new AwkwardStore(run, this.#snapshots, log, recoverableIndex);
    this.#lastLog = log;
    this.parts = { run, log, machine, store };
    run.note(`starts with its state (${this.#stateDisk.kind}) at ${machine.appliedIndex}`);
    // A fault can be set before the recovery begins.
    await run.pause();
    try {
      run.node = await RaftNode.start({
        ...this.#settings(run),
        log,
        keyedWrites: this.world.hasKeys ? this.#keyedWrites(run, log) : undefined,
        stateMachine: machine,
        snapshots: store,
        transport: (inbox) => awkwardTransport(run, inbox, this.#snapshots),
      });
      this.#watch(run, run.node);
    } catch (error) {
      if (error instanceof NodeRemoved) this.world.judge.count("start of a removed node");
      else run.require(isInjected(error), "a node starts unless a part fails", String(error));
      run.require(
        run.closed.length === 0 && run.held.size === 0,
        "a failed start leaves the parts as they were",
      );
      this.#exit(run);
    }
  }

  crash(): void {
    if (this.parts === undefined) return;
    this.world.judge.count("crash");
    this.#exit(this.parts.run);
  }

  async stop(): Promise<void> {
    const { run } = this.parts ?? {};
    if (run?.node === undefined || Number.isFinite(run.overdueFromMs)) return;
    await this.#close(run, run.node);
    run.require(run.closed.length === 3, "a stop closes all parts");
    // The process may live on, which shows the calls that come too late.
    if (run.random.chance(0.7)) {
      await run.settle();
      const names = [...run.held].map(({ name }) => name);
      run.require(names.length === 0, "a stopped node releases everything", `${names}`);
    }
    this.#exit(run);
  }

  async #close(run: Run, node: RaftNode): Promise<void> {
    const { random, clock, world } = run;
    const closeMs = random.pick([AMPLE_MS, random.skewed(0.5, 100)]);
    const handOverMs = random.pick([0, 0, 300]);
    const saveMs = random.pick([0, closeMs / 2, Math.min(closeMs / 2, 200)]);
    const startedMs = clock.nowMs();
    const saves = this.#stateDisk.kind === "memory" && saveMs > 0;
    run.overdueFromMs = startedMs + (saves ? saveMs : closeMs);
    run.note(`stops with ${JSON.stringify({ closeMs, handOverMs, saveMs })}`);
    try {
      await node.stop({ closeMs, handOverMs, saveMs });
      world.judge.count("stop");
    } catch (error) {
      if (clock.nowMs() >= startedMs + closeMs) world.judge.count("overdue stop");
      else run.require(isInjected(error), "a stop fails only if a part does", String(error));
    }
  }

  /** A blank state is also the state at the bootstrap. */
  get #recoverableIndex(): LogIndex {
    return maxOf(this.#stateDisk.state.index, this.#snapshots.latest()?.metadata?.index ?? BOOTSTRAP_INDEX);
  }

  #exit(run: Run): void {
    if (this.parts?.run !== run) return;
    run.note("exits");
    run.process.end();
    this.parts.log.keepSome();
    this.parts = undefined;
    this.world.receipts.delete(this.id);
    this.world.wiring.disconnect(this.id);
  }

  #watch(run: Run, node: RaftNode): void {
    node.on("membership", ({ membership }) => this.world.judge.requireSameMembers(membership));
    node.on("divergence", () => run.require(false, "equal states are not reported as diverged"));
    node.on("fatal", ({ error }) => {
      run.require(isInjected(error), "a node fails only if a part does", error.stack);
      run.clock.after(0, () => {
        run.hasFailed = true;
      });
      run.clock.after(run.random.skewed(0, 500), () => void this.stop());
    });
  }

  #settings(run: Run): Omit<InternalOptions, "log" | "stateMachine" | "snapshots" | "transport"> {
    const { random, clock } = run;
    const keepEntries = random.int(0, 6);
    const snapshots = this.#stateDisk.kind === "memory" || random.chance(0.3) ? "always" : "onDemand";
    return {
      id: this.id,
      clusterId: "own-parts",
      clock,
      logger: loggerOf(run),
      randomInt: (min, max) => random.int(min, max),
      isAwaited: () => random.chance(0.5),
      leaseReads: this.world.leaseReads,
      liveness: this.world.sleeps ? this.#liveness(run) : undefined,
      compaction: { keepEntries, afterEntries: keepEntries + random.int(1, 20), snapshots },
      comparison: { intervalMs: 1_500 },
      limits: { maxApplyBatchEntries: random.pick([1, 4, 1_024]) },
    };
  }

  #keyedWrites(run: Run, log: AwkwardLog): KeyedWrites {
    const { world } = this;
    const receipts = new Receipts(log.receipts, run.clock);
    world.receipts.set(this.id, receipts);
    const ask = async (id: NodeId, index: LogIndex): Promise<KnownResult> => {
      await run.pause();
      return world.receipts.get(id)?.resultAt(index) ?? "none";
    };
    return {
      receipts,
      findObstacle: () => run.pause().then(() => undefined),
      queryResult: (index) =>
        [...(run.node?.membership.addresses.keys() ?? [])]
          .filter((id) => id !== this.id)
          .map((id) => ask(id, index)),
    };
  }

  #liveness({ process, clock }: Run): MachineLiveness {
    const { network, liveness } = this.world;
    const own: MachineLiveness = new MachineLiveness({
      id: this.id,
      run: this.#runs,
      process,
      clock,
      network,
      lostAfterMs: ELECTION_TIMEOUT_MS,
      maxTurns: undefined,
      others: () => [...liveness.values()].filter((other) => other !== own),
    });
    liveness.set(this.id, own);
    return own;
  }
}

function loggerOf(run: Run): Logger {
  const note = (_: unknown, message: string): void => run.note(message);
  return { debug: () => {}, info: note, warn: note, error: note };
}
