// The slot of one group on one machine, which holds a replica, a tombstone or nothing. Each simulated node has its own log file,
// so this replaces the part of `GroupLogs` that keeps tombstones.

import { create } from "@bufbuild/protobuf";
import { type Tombstone, TombstoneSchema } from "../../../../src/gen/records/raft_pb.js";
import type { EntryId } from "../../../../src/raft/core/log/raft-log.js";
import type { ReturningLog } from "../../../../src/raft/runtime/bootstrap/readmission.js";
import { NodeRemoved } from "../../../../src/raft/runtime/errors.js";
import { isMember } from "../../../../src/raft/runtime/membership/membership.js";
import type { Command } from "../../../../src/raft/runtime/ports/state-machine.js";
import type { RaftNode } from "../../../../src/raft/runtime/raft-node.js";
import { tombstoneFor } from "../../../../src/raft/storage/group-logs.js";
import { LmdbStorage } from "../../../../src/raft/storage/lmdb-storage.js";
import { loadLogFile } from "../../../../src/raft/storage/log/loading/load-log.js";
import { TransportError } from "../../../../src/rpc/transport-errors.js";
import type { GroupBootstrap } from "../../../../src/server/group/group-startup.js";
import { encodeSet } from "../../../../src/store/kv/commands/kv-command.js";
import { KvStateMachine } from "../../../../src/store/kv/kv-state-machine.js";
import type { ProcessClock } from "../../../../src/testing/time/process-clock.js";
import type { Random } from "../../../../src/testing/time/random.js";
import type { Process } from "../../../../src/testing/time/scheduler.js";
import { lastIndexOf } from "../disk/log-contents.js";
import { SimulatedSnapshots } from "../disk/snapshots.js";
import { CLUSTER_ID, type Host } from "../host.js";
import type { Wiring } from "../network/transport.js";
import type { HostedProcess } from "./hosted-process.js";

export interface ReplicaWorld {
  readonly wiring: Wiring;
  readonly random: Random;
  /** Called whenever this replica applies a split, with the index of the command and the state of the new group. */
  readonly onSplit: (index: bigint, state: KvStateMachine) => void;
  readonly violated: (invariant: string, what: string) => void;
}

export interface OpenReplica {
  readonly started: { readonly node: RaftNode; readonly lastIndexAtStart: bigint };
  close(): Promise<void>;
}

/** Group N splits off group N + 1, once. Further commands of this kind only set the key again. */
const SPLIT_KEY = "has split";
export const SPLIT_COMMAND: Uint8Array = encodeSet(SPLIT_KEY, Buffer.from("yes"));

export class Replica {
  tombstone: Tombstone | undefined;
  #running: { readonly process: Process; readonly clock: ProcessClock } | undefined;

  constructor(
    readonly groupId: bigint,
    readonly host: Host,
    readonly hosted: HostedProcess,
    private readonly world: ReplicaWorld,
  ) {
    hosted.replicas.push(this);
  }

  get exists(): boolean {
    return this.tombstone === undefined && this.host.hasLog;
  }

  get hasStarted(): boolean {
    return this.exists && lastIndexOf(this.host.disk) > 0n;
  }

  processStarted(process: Process, clock: ProcessClock): void {
    this.#running = { process, clock };
    this.#listen();
  }

  async open(begin: GroupBootstrap): Promise<OpenReplica> {
    const { host, world } = this;
    const { process, clock } = await this.#alive();
    if (this.tombstone !== undefined) throw new Error(`group ${this.groupId} was removed`);
    const up = await host.openNode(process, clock, begin).catch((error: unknown) => {
      if (!(error instanceof NodeRemoved) && process.alive)
        world.violated("a healthy node starts", `node ${host.id} of group ${this.groupId}: ${error}`);
      throw error;
    });
    const close = async (): Promise<void> => {
      await host.closeNode(up);
      if (process.alive) this.#listen();
    };
    return { started: { node: up.node, lastIndexAtStart: up.node.status().lastIndex }, close };
  }

  async writeTombstone(): Promise<void> {
    const { host } = this;
    await this.#alive();
    if (!this.exists || host.disk.log === undefined) return;
    const log = (await loadLogFile(`${host.dir}/raft.mdb`)).groups.get(0n);
    const whole = log === undefined ? create(TombstoneSchema) : tombstoneFor(log);
    // The tombstone of a damaged log has no last position. The term is always kept, because the invariants identify a voter by
    // its node id.
    const tombstone = this.world.random.chance(0.3) ? { ...whole, lastIndex: 0n, lastTerm: 0n } : whole;
    await host.disk.write("a tombstone", () => {
      host.deleteLog();
      this.tombstone = tombstone;
    });
  }

  async deleteFiles(): Promise<void> {
    const { disk } = this.host;
    await this.#alive();
    await disk.write("the deletion of a replica", () => {
      // Keeps the counter, because real snapshots have random ids, which a later replica never reuses.
      const { created } = disk.snapshots;
      disk.replaceBy(undefined);
      disk.snapshots.created = created;
    });
  }

  async readmit({ hardState, membership }: ReturningLog): Promise<void> {
    const { disk, dir, id: nodeId } = this.host;
    const { clock } = await this.#alive();
    const snapshots = new SimulatedSnapshots(disk);
    const log = await LmdbStorage.open({ clusterId: CLUSTER_ID, nodeId, dir, snapshots, clock });
    await log.append({ snapshot: undefined, entries: [], hardState, mustSync: true });
    await log.saveMembership(membership);
    await log.close();
    await disk.write("the deletion of a tombstone", () => {
      this.tombstone = undefined;
    });
  }

  /** Returns the work of a state machine that applies this command, if it is a split. The new group gets a copy of one key. */
  splitBy({ index, term, data }: Command, parent: KvStateMachine): (() => Promise<void>) | undefined {
    if (Buffer.compare(data, SPLIT_COMMAND) !== 0) return undefined;
    return async () => {
      if (parent.get(SPLIT_KEY) !== undefined) return;
      const id = this.groupId + 1n;
      const state = await this.#stateWith(
        { index, term },
        parent.get("key-0")?.value ?? Buffer.from("nothing"),
      );
      await this.hosted.split({ parent: this.groupId, index, state });
      const child = this.hosted.replicaOf(id);
      const { up } = this.host;
      if (
        child.hasStarted ||
        child.tombstone !== undefined ||
        up === undefined ||
        !isMember(up.node.membership, up.run.id)
      )
        return;
      this.world.violated(
        "a split is durable",
        `node ${this.host.id} continues before group ${id} is on its disk`,
      );
    };
  }

  async #stateWith({ index, term }: EntryId, value: Uint8Array): Promise<readonly Uint8Array[]> {
    const { disk } = this.host;
    const dir = `${this.host.dir}/split`;
    for (const path of disk.stores.keys()) if (path.startsWith(dir)) disk.stores.delete(path);
    const store = await KvStateMachine.open({ dir, flushDelayMs: 0 });
    await store.apply([{ index, term, data: encodeSet("key-0", value) }], index);
    this.world.onSplit(index, store);
    const chunks: Uint8Array[] = [];
    const snapshot = await store.snapshot();
    await snapshot.write(async (chunk) => void chunks.push(Uint8Array.from(chunk)));
    snapshot.release();
    await store.close();
    return chunks;
  }

  /** Code of a process that has ended may still run for a few microtasks. It must change nothing. */
  #alive(): Promise<{ readonly process: Process; readonly clock: ProcessClock }> {
    return this.#running?.process.alive === true ? Promise.resolve(this.#running) : new Promise(() => {});
  }

  /** While no node is open, messages for the group go to the host. */
  #listen(): void {
    const { host, hosted, groupId } = this;
    if (this.#running === undefined) return;
    const unknown = new TransportError("rejected", `group ${groupId} is not open`);
    this.world.wiring.connect({
      ...this.#running,
      logger: host.logger(),
      snapshots: Object.assign(new SimulatedSnapshots(host.disk), { receive: () => Promise.reject(unknown) }),
      identityHeader: () => "",
      verifyPeer: () => undefined,
      onUse: () => {},
      inbox: {
        id: host.id,
        admits: () => true,
        reportUnreachable: () => {},
        reportSnapshot: () => {},
        step: (messages) => {
          hosted.receive(groupId, messages);
          throw unknown;
        },
      },
    });
  }
}
