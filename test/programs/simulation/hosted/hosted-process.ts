// Runs the production `HostedGroups` and `splitGroup` on a simulated machine. They decide which replicas are opened, created,
// deleted and readmitted.

import type { Message } from "../../../../src/gen/eraftpb_pb.js";
import { readInvitation } from "../../../../src/raft/runtime/bootstrap/readmission.js";
import type { StateMachine } from "../../../../src/raft/runtime/ports/state-machine.js";
import { GroupQueue } from "../../../../src/raft/shared/group-queue.js";
import type { GroupLogs } from "../../../../src/raft/storage/group-logs.js";
import { UnknownGroups } from "../../../../src/raft/transport/peers/unknown-groups.js";
import { HostedGroups } from "../../../../src/server/host/groups/hosted-groups.js";
import { type Split, splitGroup } from "../../../../src/server/host/groups/split.js";
import type { HostProcess } from "../../../../src/server/process/host-process.js";
import { ProcessClock } from "../../../../src/testing/time/process-clock.js";
import { Process, type Scheduler } from "../../../../src/testing/time/scheduler.js";
import { Cleanup } from "../../../../src/util/cleanup.js";
import type { Logger } from "../../../../src/util/logger.js";
import type { Machine, Tenant } from "../machine.js";
import type { Replica } from "./replica.js";

type Logs = Pick<
  GroupLogs,
  "groupIds" | "space" | "hasStarted" | "isRemoved" | "tombstoneOf" | "removeGroup" | "readmitGroup"
>;

interface Running {
  readonly host: HostProcess;
  readonly groups: HostedGroups<StateMachine>;
  readonly unknown: UnknownGroups;
}

/** All members run this version, and no command contains an id. */
const NO_EARLIER_SPLITS = {
  requireNone: async (): Promise<void> => {},
  repeat: (): Promise<void> => Promise.reject(new Error("the split has an id")),
};

export class HostedProcess implements Tenant {
  readonly replicas: Replica[] = [];
  process: Process | undefined;
  #running: Running | undefined;

  constructor(
    private readonly machine: Machine,
    private readonly scheduler: Scheduler,
    private readonly logger: Logger,
  ) {
    machine.add(this);
  }

  replicaOf(id: bigint): Replica {
    const replica = this.replicas.find(({ groupId }) => groupId === id);
    if (replica === undefined) throw new RangeError(`group ${id} is not simulated`);
    return replica;
  }

  open(): void {
    if (this.process?.alive === true) return;
    this.process = new Process(`host-${this.machine.id}`, this.scheduler);
    const host = this.#host(this.process);
    const groups = new HostedGroups<StateMachine>(host, () => Object.create(null));
    const unknown = new UnknownGroups((id, _, message) => groups.join(id, readInvitation(message)));
    this.#running = { host, groups, unknown };
    this.scheduler.soon(this.process, () => void groups.openAll());
  }

  leave(): void {
    this.process?.end();
    this.#running = undefined;
  }

  runAt(): void {}

  /** Receives messages for a group that is not open. */
  receive(id: bigint, messages: readonly Message[]): void {
    this.#running?.unknown.reject(id, messages, messages[0]?.from ?? 0n);
  }

  async removeGroup(id: bigint): Promise<void> {
    await this.#running?.groups.remove(id);
  }

  split(split: Split): Promise<void> {
    if (this.#running === undefined) return new Promise(() => {});
    return splitGroup({ ...this.#running, earlier: NO_EARLIER_SPLITS }, split);
  }

  /** Builds only the parts of a process that the simulated code uses. */
  #host(process: Process): HostProcess {
    const { replicas, logger, scheduler } = this;
    const queue = new GroupQueue(new ProcessClock(scheduler, process, 0), 1_000);
    const logs: Logs = {
      get groupIds() {
        return replicas.filter((replica) => replica.exists).map(({ groupId }) => groupId);
      },
      space: "ok",
      hasStarted: (id) => this.replicaOf(id).hasStarted,
      isRemoved: (id) => this.replicaOf(id).tombstone !== undefined,
      tombstoneOf: (id) => this.replicaOf(id).tombstone,
      removeGroup: (id) => this.replicaOf(id).writeTombstone(),
      readmitGroup: (id, start) => this.replicaOf(id).readmit(start),
    };
    return Object.create({
      options: { id: this.machine.id, dataDir: this },
      logs,
      logger,
      groupLoggers: { of: (id: bigint) => this.replicaOf(id).host.logger() },
      clock: { nowMs: () => scheduler.nowMs },
      network: { identities: { allOpen: () => {} }, transport: { liveness: { queue } } },
      cleanup: new Cleanup(),
      fatal: new Promise(() => {}),
    });
  }
}
