// What all nodes of a run share: the time, the network, the judge, and the settings on which they must agree.

import type { Receipts } from "../../../../src/raft/runtime/receipts/receipts.js";
import { Random } from "../../../../src/testing/time/random.js";
import { Scheduler } from "../../../../src/testing/time/scheduler.js";
import { Trace } from "../../../../src/testing/time/trace.js";
import { Network } from "../network/network.js";
import type { MachineLiveness } from "../network/process-liveness.js";
import { Wiring } from "../network/transport.js";
import { Judge } from "./judge.js";

export class World {
  readonly trace = new Trace();
  readonly judge = new Judge(this.trace);
  readonly random: Random;
  readonly scheduler: Scheduler;
  readonly network: Network;
  readonly wiring: Wiring;
  readonly leaseReads: boolean;
  readonly sleeps: boolean;
  /** The tracker of each node's last run, if the group sleeps. */
  readonly liveness = new Map<bigint, MachineLiveness>();
  /** The receipts of the nodes that run. */
  readonly receipts = new Map<bigint, Receipts>();
  /** False at the end of the run, when the parts are quick and no longer fail. */
  hasFaults = true;

  /** @param hasKeys whether the nodes keep receipts, and callers use idempotency keys */
  constructor(
    seed: number,
    readonly hasKeys: boolean,
  ) {
    this.random = new Random(seed);
    this.scheduler = new Scheduler(this.random.fork("scheduler"));
    this.network = new Network(this.scheduler, this.random.fork("network"), this.trace);
    this.wiring = new Wiring(this.network, false);
    this.leaseReads = this.random.chance(0.5);
    this.sleeps = this.random.chance(0.3);
  }

  note(source: string, event: string): void {
    this.trace.at(this.scheduler.nowMs);
    this.trace.add(source, event);
  }
}
