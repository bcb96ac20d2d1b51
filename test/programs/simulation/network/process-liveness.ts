// Runs the production process liveness tracker, with its heartbeats on the simulated network.

import type { NodeId } from "../../../../src/raft/core/types.js";
import type { PeerLiveness } from "../../../../src/raft/runtime/ports/transport.js";
import { GroupQueue } from "../../../../src/raft/shared/group-queue.js";
import { ProcessLiveness } from "../../../../src/raft/transport/liveness/process-liveness.js";
import type { Process } from "../../../../src/testing/time/scheduler.js";
import type { Cancel, Clock } from "../../../../src/util/clock.js";
import type { Network } from "./network.js";

export interface MachineLivenessOptions {
  readonly id: NodeId;
  /** Increases with every start of the process. */
  readonly run: number;
  readonly process: Process;
  readonly clock: Clock;
  readonly network: Network;
  readonly lostAfterMs: number;
  readonly maxTurns: number | undefined;
  /** Returns the tracker of each other machine's current or last run. */
  readonly others: () => readonly MachineLiveness[];
}

/** A heartbeat fails if it has no response by the time the next one is due. */
const HEARTBEATS_IN_TIME = 4;

export class MachineLiveness implements PeerLiveness {
  readonly queue: GroupQueue;
  readonly #liveness: ProcessLiveness;
  /** The latest run seen of each peer. */
  readonly #runs = new Map<NodeId, number>();

  constructor(private readonly options: MachineLivenessOptions) {
    const { clock, lostAfterMs, others } = options;
    this.queue = new GroupQueue(clock, lostAfterMs, options.maxTurns);
    this.#liveness = new ProcessLiveness({
      clock,
      electionTimeoutMs: lostAfterMs,
      peers: () => others().map((other) => other.options.id),
      sendHeartbeat: (to) => {
        for (const other of others()) if (other.options.id === to) this.#send(other);
      },
    });
  }

  isAlive(id: NodeId): boolean {
    return this.#liveness.isAlive(id);
  }

  watch(listener: (id: NodeId, isAlive: boolean) => void, leads?: (id: NodeId) => boolean): Cancel {
    return this.#liveness.watch(listener, leads);
  }

  #send(other: MachineLiveness): void {
    const { id: self, run, process, clock, network, lostAfterMs } = this.options;
    const { id, process: asked } = other.options;
    let hasEnded = false;
    const end = (report: () => void) => (): void => {
      if (hasEnded) return;
      hasEnded = true;
      report();
    };
    const nothing = (): void => {};
    const responded = end(() => this.#liveness.responded(id));
    const arrive = (): void => {
      other.#hear(self, run);
      network.carry(id, self, () => network.scheduler.soon(process, responded), nothing);
    };
    network.carry(self, id, () => network.scheduler.soon(asked, arrive), nothing);
    clock.after(
      lostAfterMs / HEARTBEATS_IN_TIME,
      end(() => this.#liveness.failed(id, "deadline")),
    );
  }

  /** Records the sender of a request, as the transport does. */
  #hear(from: NodeId, run: number): void {
    const known = this.#runs.get(from) ?? run;
    if (run < known) return;
    this.#runs.set(from, run);
    if (run > known) this.#liveness.restarted(from);
    this.#liveness.received(from);
  }
}
