// A machine whose process holds one node of each group. The nodes start and crash together, and share the liveness information
// about other processes.

import type { NodeId } from "../../../src/raft/core/types.js";
import type { PeerLiveness } from "../../../src/raft/runtime/ports/transport.js";
import { ProcessClock } from "../../../src/testing/time/process-clock.js";
import type { Random } from "../../../src/testing/time/random.js";
import { Process, type Scheduler } from "../../../src/testing/time/scheduler.js";
import type { Clock } from "../../../src/util/clock.js";
import { delay } from "../../../src/util/delay.js";
import { tookEffect } from "./effects.js";
import type { HostedProcess } from "./hosted/hosted-process.js";
import type { Network } from "./network/network.js";
import { MachineLiveness } from "./network/process-liveness.js";

/** The node of one group, in the process of this machine. */
export interface Tenant {
  /** Does nothing unless the node is down. */
  open(): void;
  /** Ends the node abruptly. */
  leave(why: string): void;
  readonly process: Process | undefined;
  runAt(rate: number): void;
}

export interface MachineWorld {
  readonly scheduler: Scheduler;
  readonly network: Network;
  readonly random: Random;
  /** The silence after which a process counts as lost. Undefined disables liveness tracking. */
  readonly lostAfterMs: number | undefined;
  /** See `Swarm.maxTurns`. */
  readonly maxTurns: number | undefined;
}

const MAX_RESTART_MS = 3_000;

export class Machine {
  /** The time that its state machines take per command. */
  commandMs = 0;
  readonly #tenants: Tenant[] = [];
  /** Set if the production host manages its groups. */
  hosted: HostedProcess | undefined;
  #process: Process | undefined;
  #clock: ProcessClock | undefined;
  #liveness: MachineLiveness | undefined;
  #clockRate = 1;
  #runs = 0;

  constructor(
    readonly id: NodeId,
    private readonly world: MachineWorld,
    private readonly machines: ReadonlyMap<NodeId, Machine>,
  ) {}

  get liveness(): PeerLiveness | undefined {
    return this.#liveness;
  }

  /** Returns the work that makes a command slow, if commands are slow now. */
  slowWork(clock: Clock): (() => Promise<void>) | undefined {
    return this.commandMs > 0 ? () => delay(clock, this.commandMs) : undefined;
  }

  add(tenant: Tenant): void {
    this.#tenants.push(tenant);
  }

  start(): void {
    if (this.#process?.alive !== true && this.world.lostAfterMs !== undefined)
      this.#watchOthers(this.world.lostAfterMs);
    for (const tenant of this.#tenants) tenant.open();
  }

  /** Kills the process immediately. */
  crash(why: string): void {
    this.#process?.end();
    for (const tenant of this.#tenants) tenant.leave(why);
    if (this.#tenants.length < 2) return;
    // Restarts by itself, because the group that caused the crash knows nothing about the other groups.
    const { scheduler, random } = this.world;
    scheduler.after(random.between(1, MAX_RESTART_MS), undefined, () => this.start());
  }

  /** Suspends the process until the returned function is called. */
  freeze(): () => void {
    const processes = this.#processes();
    for (const process of processes) process.freeze();
    if (processes.some(({ frozen }) => frozen)) tookEffect("frozen process");
    return () => {
      for (const process of processes) process.resume();
    };
  }

  resume(): void {
    for (const process of this.#processes()) process.resume();
  }

  setClockRate(rate: number): void {
    this.#clockRate = rate;
    this.#clock?.setRate(rate);
    for (const tenant of this.#tenants) tenant.runAt(rate);
  }

  #processes(): readonly Process[] {
    return [this.#process, ...this.#tenants.map(({ process }) => process)].flatMap(
      (process) => process ?? [],
    );
  }

  #watchOthers(lostAfterMs: number): void {
    const { scheduler, network, random } = this.world;
    this.#runs += 1;
    this.#process = new Process(`machine-${this.id}`, scheduler);
    this.#clock = new ProcessClock(scheduler, this.#process, random.between(0, 10_000));
    this.#clock.setRate(this.#clockRate);
    this.#liveness = new MachineLiveness({
      id: this.id,
      run: this.#runs,
      process: this.#process,
      clock: this.#clock,
      network,
      lostAfterMs,
      maxTurns: this.world.maxTurns,
      others: () =>
        [...this.machines.values()].flatMap((machine) => (machine === this ? [] : (machine.#liveness ?? []))),
    });
  }
}
