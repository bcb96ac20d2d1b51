// A group of real RaftNodes on in-memory ports, with a manual clock.

import { create } from "@bufbuild/protobuf";
import { type MembershipRecord, MembershipRecordSchema } from "../../src/gen/records/raft_pb.js";
import { newConfState } from "../../src/raft/core/messages.js";
import type { NodeId } from "../../src/raft/core/types.js";
import { RaftNodeError } from "../../src/raft/runtime/errors.js";
import type { InternalOptions } from "../../src/raft/runtime/internal-options.js";
import { isMember } from "../../src/raft/runtime/membership/membership.js";
import type { RaftNodeErrorCode } from "../../src/raft/runtime/outcomes.js";
import type { StateContents } from "../../src/raft/runtime/ports/state-machine.js";
import { RaftNode } from "../../src/raft/runtime/raft-node.js";
import { ManualClock } from "../../src/testing/manual-clock.js";
import { MemoryNetwork } from "../../src/testing/memory-network.js";
import { MemorySnapshots } from "../../src/testing/memory-snapshots.js";
import type { Logger } from "../../src/util/logger.js";
import { failureOf } from "./failure.js";
import { seenBy } from "./node-liveness.js";
import { MemoryLog } from "./node-log.js";
import { bytesOf, NotebookMachine, textOf } from "./node-machine.js";

export const TICK_MS = 100;
export const ELECTION_MS = 10 * TICK_MS;

export type TestOptions = Partial<
  Pick<
    InternalOptions,
    | "limits"
    | "compaction"
    | "raft"
    | "tickIntervalMs"
    | "leaseReads"
    | "isAwaited"
    | "isStateStalled"
    | "fastFirstElection"
    | "liveness"
    | "transport"
    | "logger"
    | "comparison"
    | "divergenceStore"
  >
> & {
  /** Makes the state machine take part in comparisons. */
  readonly contents?: (machine: NotebookMachine) => StateContents | undefined;
};

export interface Station {
  readonly id: NodeId;
  readonly log: MemoryLog;
  readonly snapshots: MemorySnapshots;
  readonly machine: NotebookMachine;
  readonly node: RaftNode;
  /** Everything the node did with its ports, in order. */
  readonly events: string[];
  readonly warnings: string[];
}

export const addressOf = (id: NodeId): string => `node-${id}:7000`;

export class Group {
  readonly clock = new ManualClock();
  readonly network = new MemoryNetwork(this.clock);
  readonly #stations = new Map<NodeId, Station>();
  #draw = 0;
  #hasCrashed = false;

  private constructor(private readonly options: TestOptions) {}

  /** Starts a group of these voters, without a leader yet. */
  static async of(ids: readonly NodeId[], options: TestOptions = {}): Promise<Group> {
    const group = new Group(options);
    for (const id of ids) await group.add(id, bootstrapMembership(ids));
    return group;
  }

  /** Starts a group with a leader: the first ID, because only that node is given time to campaign. */
  static async led(ids: readonly NodeId[], options: TestOptions = {}): Promise<Group> {
    const group = await Group.of(ids, options);
    await group.elect();
    return group;
  }

  at(id: NodeId): Station {
    const station = this.#stations.get(id);
    if (station === undefined) throw new Error(`there is no node ${id}`);
    return station;
  }

  node(id: NodeId): RaftNode {
    return this.at(id).node;
  }

  get stations(): readonly Station[] {
    return [...this.#stations.values()];
  }

  /** Starts a node; without a membership it waits to be added. */
  async add(
    id: NodeId,
    membership?: MembershipRecord,
    options: TestOptions = {},
    prepare?: (snapshots: MemorySnapshots) => Promise<void>,
  ): Promise<Station> {
    const snapshots = new MemorySnapshots();
    if (prepare !== undefined) await prepare(snapshots);
    const log = MemoryLog.bootstrap(this.clock, membership);
    return this.#start(id, log, snapshots, new NotebookMachine(), options);
  }

  /** Kills the node. Data that was not durable is lost. */
  crash(id: NodeId): Station {
    const station = this.at(id);
    this.network.disconnect(id);
    // No write of the dead process reaches the disk.
    station.log.fail(new Error("crashed"));
    station.snapshots.readers.clear();
    this.#hasCrashed = true;
    this.#stations.delete(id);
    return station;
  }

  async restart(crashed: Station, options: TestOptions = {}): Promise<Station> {
    return this.#start(
      crashed.id,
      crashed.log.afterCrash(),
      crashed.snapshots,
      crashed.machine.afterCrash(),
      options,
    );
  }

  /** Advances time until all running members know the leader, and returns it. */
  async elect(): Promise<Station> {
    for (let ticks = 0; ticks < 200; ticks += 1) {
      const leader = this.leader();
      if (leader !== undefined && this.membersOf(leader).every(({ node }) => node.leaderId === leader.id))
        return leader;
      await this.clock.advance(TICK_MS);
    }
    const known = this.stations.map(({ id, node, warnings }) => {
      const { state, role, term, leaderId, lastIndex, commit, applied } = node.status();
      return `${id}: ${state} ${role} term=${term} leader=${leaderId} last=${lastIndex} commit=${commit} applied=${applied} ${warnings.at(-1)}`;
    });
    throw new Error(`no leader was elected\n${known.join("\n")}`);
  }

  /** Returns the running members, according to this node's membership. */
  membersOf({ node }: Station): readonly Station[] {
    return this.stations.filter(({ id }) => isMember(node.membership, id));
  }

  leader(): Station | undefined {
    const leaders = this.stations.filter(({ node }) => node.isLeader);
    return leaders.reduce<Station | undefined>(
      (best, next) => (best === undefined || next.node.status().term > best.node.status().term ? next : best),
      undefined,
    );
  }

  /** Proposes on a node, and runs the group until the result is there. */
  async propose(id: NodeId, text: string): Promise<string> {
    const proposal = this.node(id).propose(bytesOf(text));
    await this.settled(proposal);
    return textOf((await proposal).result);
  }

  /** Runs the group until the promise has settled: first without time passing, then for up to `ticks` ticks. */
  async settled(promise: Promise<unknown>, ticks = 100): Promise<void> {
    let ended = false;
    promise.then(
      () => {
        ended = true;
      },
      () => {
        ended = true;
      },
    );
    await this.clock.settle();
    for (let tick = 0; tick < ticks && !ended; tick += 1) await this.clock.advance(TICK_MS);
  }

  /** Stops all nodes. @throws if a node leaks anything */
  async stop(): Promise<void> {
    for (const station of this.stations) {
      const stopped = station.node.stop({ handOverMs: 1 });
      await this.settled(stopped);
      await stopped;
      await requireEnded(station);
    }
    // The timers of a crashed node keep running in this simulation.
    if (!this.#hasCrashed && this.clock.timerCount > 0)
      throw new Error(`all nodes have stopped, but ${this.clock.timerCount} timers are still set`);
  }

  async #start(
    id: NodeId,
    log: MemoryLog,
    snapshots: MemorySnapshots,
    machine: NotebookMachine,
    options: TestOptions,
  ): Promise<Station> {
    const events: string[] = [];
    const warnings: string[] = [];
    const record = (event: string) => events.push(event);
    const given = { ...this.options, ...options };
    const observedLog = log.afterCrash(record);
    const observedMachine = machine.afterCrash(record);
    const { contents } = given;
    if (contents !== undefined) observedMachine.contents = () => contents(observedMachine);
    const starting = RaftNode.start({
      id,
      clusterId: "test",
      log: observedLog,
      snapshots,
      stateMachine: observedMachine,
      transport: this.network.connect(snapshots, record),
      clock: this.clock,
      logger: loggerTo(warnings),
      // Evenly spread and never the same twice in a row, so that elections terminate deterministically.
      randomInt: (min, max) => min + ((this.#draw++ * 7) % (max - min)),
      tickIntervalMs: TICK_MS,
      ...given,
      liveness: given.liveness && seenBy(id, given.liveness),
    });
    await this.settled(starting, 0);
    const node = await starting;
    const station: Station = {
      id,
      log: observedLog,
      snapshots,
      machine: observedMachine,
      node,
      events,
      warnings,
    };
    this.#stations.set(id, station);
    return station;
  }
}

export function bootstrapMembership(ids: readonly NodeId[]): MembershipRecord {
  return create(MembershipRecordSchema, {
    confState: newConfState({ voters: [...ids] }),
    index: 1n,
    addresses: ids.map((id) => ({ id, address: addressOf(id) })),
  });
}

/**
 * @throws unless all calls have settled, new calls are rejected with mayBeApplied false, and the node has released the state, the
 *   snapshots and the disk.
 */
async function requireEnded({ node, machine, snapshots, log }: Station): Promise<void> {
  const { pendingProposals, pendingReads } = node.status();
  if (pendingProposals + pendingReads > 0) throw new Error(`node ${node.id} has stopped with pending calls`);
  const { code, mayBeApplied } = await errorOf(node.propose(bytesOf("late")));
  if (code !== "nodeStopped" || mayBeApplied)
    throw new Error(`node ${node.id} has stopped, but did not definitely refuse a command: ${code}`);
  if (machine.pinned.size > 0) throw new Error(`node ${node.id} has never released the state for a snapshot`);
  if (snapshots.readers.size > 0) throw new Error(`node ${node.id} has never closed a snapshot`);
  if (log.space.isWatched) throw new Error(`node ${node.id} has stopped, but still watches its disk space`);
}

/** Returns the RaftNodeError that a call rejects with. */
export function errorOf(call: Promise<unknown>): Promise<RaftNodeError> {
  return failureOf(call, RaftNodeError);
}

export async function codeOf(promise: Promise<unknown>): Promise<RaftNodeErrorCode> {
  return (await errorOf(promise)).code;
}

function loggerTo(warnings: string[]): Logger {
  return {
    debug: () => {},
    info: () => {},
    warn: (_fields, message) => warnings.push(message),
    error: (fields, message) => warnings.push(`${message} ${"error" in fields ? String(fields.error) : ""}`),
  };
}
