// One member of a group on one machine: a persistent disk, and a restartable process that runs the production node.

import { type ConfState, type Message, MessageType } from "../../../src/gen/eraftpb_pb.js";
import type { MembershipRecord } from "../../../src/gen/records/raft_pb.js";
import type { TraceEvent } from "../../../src/raft/core/trace.js";
import { type LogIndex, maxOf, minOf, type NodeId, type Term } from "../../../src/raft/core/types.js";
import { bootstrapRecord } from "../../../src/raft/runtime/bootstrap/initialize.js";
import { DataLossDetected, NodeRemoved } from "../../../src/raft/runtime/errors.js";
import { fromRecord } from "../../../src/raft/runtime/membership/membership.js";
import { completeLimits, type NodeLimits } from "../../../src/raft/runtime/options.js";
import type { DurableLog, LogWrite } from "../../../src/raft/runtime/ports/log.js";
import type { PeerTransport } from "../../../src/raft/runtime/ports/transport.js";
import { RaftNode } from "../../../src/raft/runtime/raft-node.js";
import { LmdbStorage } from "../../../src/raft/storage/lmdb-storage.js";
import { StorageFault } from "../../../src/raft/storage/storage-fault.js";
import type { GroupBootstrap } from "../../../src/server/group/group-startup.js";
import { bootstrapIfNew } from "../../../src/server/group/open-storage.js";
import { MemberIdentities } from "../../../src/server/process/peers/member-identities.js";
import { KvStateMachine } from "../../../src/store/kv/kv-state-machine.js";
import { KvWriter } from "../../../src/store/kv/kv-writer.js";
import { ProcessClock } from "../../../src/testing/time/process-clock.js";
import type { Random } from "../../../src/testing/time/random.js";
import { Process, type Scheduler } from "../../../src/testing/time/scheduler.js";
import type { Trace } from "../../../src/testing/time/trace.js";
import type { Logger } from "../../../src/util/logger.js";
import { messageOf } from "../../../src/util/thrown.js";
import { Disk, mount } from "./disk/disk.js";
import { holds, type LogAndSnapshots, reaches } from "./disk/log-contents.js";
import { SimulatedSnapshots } from "./disk/snapshots.js";
import { tookEffect } from "./effects.js";
import type { Replica } from "./hosted/replica.js";
import type { Machine, Tenant } from "./machine.js";
import type { Wiring } from "./network/transport.js";
import type { Observation, Run } from "./observation.js";
import { observedMachine } from "./observed-machine.js";
import type { Swarm } from "./swarm.js";
import { traceEvent, traceLogger } from "./trace-logger.js";

export interface HostWorld {
  /** Undefined if there is only one group. */
  readonly group: number | undefined;
  readonly scheduler: Scheduler;
  readonly random: Random;
  readonly trace: Trace;
  readonly wiring: Wiring;
  readonly swarm: Swarm;
  readonly hosts: () => readonly Host[];
  readonly observe: (observation: Observation) => void;
  readonly violated: (invariant: string, what: string) => void;
}

/** A process whose node is running. */
export interface Up {
  readonly run: Run;
  readonly process: Process;
  readonly clock: ProcessClock;
  readonly node: RaftNode;
  readonly log: LmdbStorage;
  readonly machine: KvStateMachine;
  readonly writer: KvWriter;
}

/** `lost`: the disk is gone or must no longer be used. `retired`: no longer a member, and shut down. */
export type HostState = "down" | "starting" | "up" | "lost" | "retired";

export const CLUSTER_ID = "simulation";

/** Generous, because a disk may hang for a while and the process's clock may run fast. */
const MAX_CLOSING_MS = 600_000;

export class Host implements Tenant {
  readonly disk: Disk;
  readonly #name: string;
  readonly limits: NodeLimits;
  readonly dir: string;
  readonly #random: Random;
  readonly #priority: bigint;
  state: HostState = "down";
  /** Whether a record on disk is corrupted, in which case the node must refuse to start. */
  damaged = false;
  /** The disk's contents and term at the last start. */
  #copied: { readonly image: ReturnType<Disk["copy"]>; term: Term | undefined } | undefined;
  /** The disk's contents before it was replaced. From then on, the node counts as lost, and must stop when a peer contacts it. */
  #forgotten: LogAndSnapshots | undefined;
  /** The logs and snapshots of its deleted replicas. Their acknowledgements may still be in flight. */
  readonly #deleted: LogAndSnapshots[] = [];
  /** Set if the production host opens and closes this node. Its process then runs even while there is no replica. */
  replica: Replica | undefined;
  /** The speed of the process's clock, where 1 is accurate. */
  clockRate = 1;
  /** The number of disk and network operations until the process crashes in the middle of one. */
  usesLeft = Number.POSITIVE_INFINITY;
  #process: Process | undefined;
  #clock: ProcessClock | undefined;
  #up: Up | undefined;
  #runs = 0;
  #checkedCommit: LogIndex = 0n;
  #checkedPersisted: LogIndex = 0n;
  /** The term in which the node leads, according to its core's trace events. */
  #leadsTerm: Term | undefined;
  /** The core's configuration, or undefined if it has just received a snapshot. */
  #confState: ConfState | undefined;
  /** The latest term that was observed. */
  #term: Term = 0n;
  /** The matched index of each peer while this node leads in `#term`. */
  readonly #counted = new Map<NodeId, LogIndex>();

  constructor(
    readonly id: NodeId,
    readonly machine: Machine,
    private readonly world: HostWorld,
    private bootstrap: MembershipRecord | undefined,
  ) {
    const { scheduler, random, trace, swarm, group } = world;
    this.#name = group === undefined ? `node-${id}` : `node-${id}.${group}`;
    this.#random = random.fork(`host ${id}`);
    this.disk = new Disk(this.#name, scheduler, this.#random.fork("disk"), trace);
    this.disk.onUse = () => this.#use();
    this.disk.onTorn = () => {
      this.damaged = true;
      this.crash("in the middle of a batch");
    };
    this.dir = mount(this.disk);
    this.limits = completeLimits(swarm.limits);
    this.#priority = swarm.priorities ? BigInt(this.#random.int(0, 3)) : 0n;
    machine.add(this);
  }

  get up(): Up | undefined {
    return this.#up;
  }

  get process(): Process | undefined {
    return this.#process;
  }

  get hasLostData(): boolean {
    return this.#forgotten !== undefined;
  }

  /** Whether the node can never take part again, even if it has not noticed that yet. */
  get isLost(): boolean {
    return this.state === "lost" || this.damaged || this.hasLostData;
  }

  setClockRate(rate: number): void {
    this.machine.setClockRate(rate);
  }

  runAt(rate: number): void {
    this.clockRate = rate;
    this.#clock?.setRate(rate);
    if (this.#up !== undefined && rate !== 1) tookEffect(rate === 0 ? "stopped clock" : "skewed clock");
  }

  /** Runs a command that writes to the data folder before the first start. */
  async prepare<T>(command: (dir: string) => Promise<T>): Promise<T> {
    this.disk.attach(new Process(this.#name, this.world.scheduler));
    return command(this.dir);
  }

  /** Starts the machine, including the nodes of its other groups. */
  start(): void {
    if (this.state === "down") this.machine.start();
  }

  open(): void {
    if (this.state !== "down") return;
    const { scheduler } = this.world;
    const process = new Process(this.#name, scheduler);
    this.#process = process;
    this.#leadsTerm = undefined;
    this.state = "starting";
    this.usesLeft = Number.POSITIVE_INFINITY;
    this.disk.attach(process);
    this.#copied = { image: this.disk.copy(), term: undefined };
    const clock = new ProcessClock(scheduler, process, this.#random.between(0, 10_000));
    clock.setRate(this.clockRate);
    this.#clock = clock;
    if (this.replica !== undefined) this.replica.processStarted(process, clock);
    else {
      const run = this.#nextRun();
      scheduler.soon(process, () => {
        this.#start(run, process, clock, { members: [] }).catch((error: unknown) => {
          if (process.alive) this.#refusedToStart(error);
        });
      });
    }
  }

  /** Starts the node in the running process. Never resolves if the process ends meanwhile. */
  async openNode(process: Process, clock: ProcessClock, begin: GroupBootstrap): Promise<Up> {
    this.#leadsTerm = undefined;
    if (process.alive) await this.#start(this.#nextRun(), process, clock, begin);
    return this.#up?.process === process ? this.#up : new Promise(() => {});
  }

  /** Stops the node, while its process continues. */
  async closeNode({ node }: Up): Promise<void> {
    if (this.#up?.node === node) {
      this.#up = undefined;
      this.state = "starting";
    }
    await node.stop({ handOverMs: 0, closeMs: MAX_CLOSING_MS });
  }

  #nextRun(): Run {
    this.#runs += 1;
    this.world.trace.add(this.#name, `starts, run ${this.#runs}`);
    return { id: this.id, number: this.#runs };
  }

  /** Kills the process immediately, including the nodes of all groups. */
  crash(why: string): void {
    if (this.#process?.alive === true) this.machine.crash(why);
  }

  /** Stops gracefully, as for an upgrade: the node may transfer leadership and finish its work. Then the process exits. */
  stop(ended: () => void = () => {}): void {
    const up = this.#up;
    if (up === undefined) return;
    const { scheduler, trace, violated } = this.world;
    trace.add(this.#name, "is asked to stop");
    scheduler.soon(up.process, () => {
      up.node
        .stop({ closeMs: MAX_CLOSING_MS })
        .catch((error: unknown) => {
          if (this.disk.hasCaused(error)) return;
          const words = error instanceof AggregateError ? error.errors.join("; ") : String(error);
          violated("a healthy node stops", `node ${this.id}: ${words}`);
        })
        .then(() => {
          this.crash("has stopped");
          ended();
        });
    });
  }

  /** Shuts the node down permanently. */
  retire(why: string): void {
    this.leave(why);
    this.state = "retired";
  }

  leave(why: string): void {
    if (this.#process?.alive !== true) return;
    this.world.trace.add(this.#name, `dies: ${why}`);
    this.#process.end();
    this.#up = undefined;
    this.world.wiring.disconnect(this.id);
    this.disk.crash();
    if (this.state !== "lost" && this.state !== "retired") this.state = "down";
  }

  /** The term on disk at the last start, or undefined if the log was never opened. */
  get copiedTerm(): Term | undefined {
    return this.#copied?.term;
  }

  /** Crashes the node, and empties its disk or rolls it back to the last start. */
  forget(what: "everything" | "last run"): void {
    this.crash(`its disk loses ${what}`);
    this.#forgotten = { log: this.disk.log, snapshots: this.disk.snapshots };
    this.disk.replaceBy(what === "last run" ? this.#copied?.image : undefined);
  }

  /** Whether the folder has a log, or gets one when it is first opened. */
  get hasLog(): boolean {
    return this.disk.log !== undefined || this.bootstrap !== undefined;
  }

  deleteLog(): void {
    this.#deleted.push(this.disk.copy());
    this.disk.log = undefined;
    this.bootstrap = undefined;
  }

  /** Crashes the node, and drops all writes since the last start, although the disk acknowledged them. */
  losePower(): void {
    this.crash("a power cut loses acknowledged writes");
    this.disk.replaceBy(this.#copied?.image);
  }

  /**
   * Returns the latest term of `other` recorded on this disk, or undefined if the disk does not know the current folder of
   * `other`.
   */
  termKnownOf(other: Host): Term | undefined {
    const named = new RegExp(`[;,]${other.id}=([0-9a-f]+)\\.([0-9]+)`);
    const [known, actual] = [this, other].map(({ disk }) => named.exec([...disk.texts.values()].join()));
    return known?.[1] === actual?.[1] && known?.[2] !== undefined ? BigInt(known[2]) : undefined;
  }

  /** Must be called after each event of the process. */
  inspect(): void {
    const up = this.#up;
    if (up === undefined || !up.process.alive) return;
    const { run, node, log } = up;
    const status = node.status();
    const { storage } = log;
    const firstIndex = storage.firstIndex();
    // Beyond the persisted index, the storage may still return entries that are about to be replaced.
    const known = minOf(status.commit, minOf(status.persisted, storage.lastIndex()));
    if (this.#term !== status.term || status.role !== "leader") this.#counted.clear();
    this.#term = status.term;
    for (const { id, matched } of status.progress) this.#inspectCount(up, id, matched);
    if (status.persisted !== this.#checkedPersisted) {
      this.#checkedPersisted = status.persisted;
      this.world.observe({
        type: "persisted",
        run,
        index: status.persisted,
        isHeld: reaches(this.disk, status.persisted),
      });
    }
    const isKnown = known === status.commit && known >= firstIndex;
    this.world.observe({
      type: "status",
      run,
      status,
      commitTerm: isKnown ? storage.term(known) : undefined,
      limits: this.limits,
    });
    for (let index = maxOf(this.#checkedCommit + 1n, firstIndex); index <= known; index += 1n) {
      const term = storage.term(index);
      this.world.observe({ type: "committed", run, index, term, currentTerm: status.term });
      this.#checkedCommit = index;
    }
  }

  #inspectCount({ run, log }: Up, peer: NodeId, index: LogIndex): void {
    if (index <= (this.#counted.get(peer) ?? 0n)) return;
    this.#counted.set(peer, index);
    const host = this.world.hosts().find(({ id }) => id === peer);
    if (host === undefined || host.state === "lost" || host.#term > this.#term) return;
    if (host.damaged || host.hasLostData) return;
    const { storage } = log;
    const isKnown = index >= storage.firstIndex() && index <= storage.lastIndex();
    const isHeld = !isKnown || host.holds(index, storage.term(index));
    this.world.observe({ type: "counted", run, term: this.#term, peer, index, isHeld });
  }

  /** Whether the entry is on disk, was there before the disk was replaced, or is covered by a snapshot or a compaction. */
  holds(index: LogIndex, term: Term): boolean {
    return [this.#forgotten ?? this.disk, ...this.#deleted].some((disk) => holds(disk, index, term));
  }

  #use(): void {
    this.usesLeft -= 1;
    if (this.usesLeft !== 0) return;
    tookEffect("crash in a call");
    this.crash("in the middle of a call");
  }

  async #start(run: Run, process: Process, clock: ProcessClock, begin: GroupBootstrap): Promise<void> {
    const { swarm, observe, wiring } = this.world;
    const snapshots = new SimulatedSnapshots(this.disk);
    const logger = this.logger();
    const log = await LmdbStorage.open({
      dir: this.dir,
      clusterId: CLUSTER_ID,
      nodeId: this.id,
      snapshots,
      bootstrap: this.bootstrap,
      clock,
      logger,
      watchdogMs: 5_000,
      compactFileBytes: swarm.compactFileBytes,
      cacheBytes: 256,
    });
    await bootstrapIfNew(this.replica?.groupId ?? 0n, log, snapshots, begin);
    const { hardState, confState } = log.storage.initialState();
    this.#confState = confState;
    if (!this.hasLostData) observe({ type: "started", run, hardState });
    if (this.#copied !== undefined) this.#copied.term = hardState.term;
    let running: RaftNode | undefined;
    const stores = await MemberIdentities.open({
      dir: `${this.dir}/log`,
      self: this.id,
      membership: fromRecord(log.membership),
      durableTerm: () => running?.durableTerm ?? hardState.term,
      clock,
      logger,
    });
    const verifyPeer = (from: NodeId, identityHeader: string): string | undefined => {
      const rejection = stores.verifyPeer(from, identityHeader);
      if (rejection?.kind.endsWith("Loss")) running?.fail(new DataLossDetected(this.id, rejection.problem));
      return rejection?.problem;
    };
    const machine = await KvStateMachine.open({
      dir: `${this.dir}/kv`,
      flushDelayMs: 0,
      flushBytes: 1_000,
      history: { maxRevisions: swarm.keptRevisions + 7 * Number(this.id % 3n) },
    });
    const node = await RaftNode.start({
      id: this.id,
      clusterId: CLUSTER_ID,
      fastFirstElection: true,
      log: this.#observedLog(run, log),
      snapshots,
      stateMachine: observedMachine(run, machine, {
        observe,
        note: (what) => this.world.trace.add(this.#name, what),
        beforeCommand: (command) => this.replica?.splitBy(command, machine) ?? this.machine.slowWork(clock),
      }),
      transport: (inbox) =>
        this.#observedTransport(
          run,
          wiring.connect({
            inbox,
            process,
            snapshots,
            clock,
            logger,
            // A replica that returns does not change the identity of its host's folder.
            identityHeader: () => (this.replica === undefined ? stores.identityHeader() : ""),
            verifyPeer,
            onUse: () => this.#use(),
          }),
        ),
      clock,
      logger,
      liveness: this.machine.liveness,
      mayRejoin: this.replica !== undefined,
      isAwaited: () => machine.isWatched,
      randomInt: (min, max) => this.#random.int(min, max),
      tickIntervalMs: swarm.tickIntervalMs,
      leaseReads: swarm.leaseReads,
      limits: swarm.limits,
      compaction: swarm.compaction,
      raft: {
        electionTick: swarm.electionTick,
        ...swarm.raft,
        priority: this.#priority,
        trace: (event) => this.#traced(run, log, event),
      },
    });
    if (!process.alive) return;
    running = node;
    if (node.isStateLost) tookEffect("start without a state");
    stores.adopt(node.membership);
    if (this.damaged)
      this.world.violated("corrupted data is rejected", `node ${this.id} started on a damaged log`);
    this.#up = { run, process, clock, node, log, machine, writer: new KvWriter({ node, machine, clock }) };
    this.state = "up";
    this.#checkedCommit = 0n;
    observe({ type: "membership", run, membership: node.membership });
    node.on("membership", ({ membership }) => {
      stores.adopt(membership);
      observe({ type: "membership", run, membership });
    });
    void node.fatal.then((error) => this.#failed(process, error));
  }

  #refusedToStart(error: unknown): void {
    const reason = messageOf(error);
    if (error instanceof NodeRemoved) {
      this.retire(`was removed: ${reason}`);
    } else if ((this.damaged && error instanceof StorageFault) || this.disk.hasCaused(error)) {
      this.leave(`cannot start: ${reason}`);
      if (!this.damaged) return;
      tookEffect("rejected log");
      this.state = "lost";
    } else {
      this.world.violated("a healthy node starts", `node ${this.id}: ${reason}`);
    }
  }

  #failed(process: Process, error: Error): void {
    if (!process.alive) return;
    if (this.hasLostData && error instanceof DataLossDetected) {
      tookEffect("detected data loss");
      this.leave("it has detected its data loss");
      this.state = "lost";
      return;
    }
    if (!this.disk.hasCaused(error))
      this.world.violated("a healthy node does not fail", `node ${this.id}: ${error.stack ?? error.message}`);
    this.leave(`failed: ${error.message}`);
  }

  #traced(run: Run, log: LmdbStorage, event: TraceEvent): void {
    const { trace, observe, scheduler } = this.world;
    traceEvent(trace, this.#name, event);
    if (event.type === "secondLeader") {
      this.world.violated(
        "election safety",
        `node ${this.id} received a message from a second leader, node ${event.from}, in term ${event.term}`,
      );
    }
    if (event.type === "becameFollower") this.#leadsTerm = undefined;
    if (event.type === "confChanged") this.#confState = event.confState;
    if (event.type === "snapshotRestored") this.#confState = undefined;
    if (event.type === "committed") this.#committedAsLeader(run, event.index);
    if (event.type !== "becameLeader") return;
    this.#leadsTerm = event.term;
    const confState = this.#confState;
    // The log reaches the storage only when the Ready is processed.
    scheduler.soon(this.#process, () => {
      const { storage } = log;
      observe({
        type: "becameLeader",
        run,
        term: event.term,
        termAt: (index) => storage.term(index),
        firstIndex: storage.firstIndex(),
        lastIndex: storage.lastIndex(),
        confState,
      });
    });
  }

  #committedAsLeader(run: Run, index: LogIndex): void {
    const term = this.#leadsTerm;
    const confState = this.#confState;
    if (term === undefined || confState === undefined) return;
    const holders = this.world.hosts().filter((host) => host.damaged || host.holds(index, term));
    this.world.observe({
      type: "leaderCommitted",
      run,
      term,
      index,
      confState,
      holders: new Set(holders.map(({ id }) => id)),
    });
  }

  #observedLog(run: Run, log: LmdbStorage): DurableLog {
    const { observe } = this.world;
    return {
      storage: log.storage,
      space: log.space,
      get membership() {
        return log.membership;
      },
      append: (write: LogWrite) => {
        const { storage } = log;
        const { entries, snapshot, hardState } = write;
        const lastIndexBefore = storage.lastIndex();
        if (snapshot !== undefined) this.#confState = snapshot.metadata?.confState;
        const written = log.append(write);
        const first = entries[0]?.index;
        const reachesBack = first !== undefined && first > storage.firstIndex() - 1n;
        observe({
          type: "appended",
          run,
          leadsTerm: this.#leadsTerm,
          entries,
          snapshotIndex: snapshot?.metadata?.index,
          hardState,
          previousTerm: reachesBack ? storage.term(first - 1n) : undefined,
          lastIndexBefore,
        });
        return written;
      },
      saveMembership: (record) => log.saveMembership(record),
      compact: (index) => {
        this.world.trace.add(this.#name, `compacts up to ${index}`);
        const firstIndex = log.storage.firstIndex();
        const compacted = log.compact(index);
        if (log.storage.firstIndex() > firstIndex) tookEffect("compacted log");
        return compacted;
      },
      close: () => log.close(),
    };
  }

  #observedTransport(run: Run, transport: PeerTransport): PeerTransport {
    return {
      send: (messages) => {
        // Records votes first, because the process may crash during the send, with a vote already in flight.
        if (this.#process?.alive === true) for (const message of messages) this.#noteVote(run, message);
        transport.send(messages);
      },
      isDown: (id) => transport.isDown?.(id) === true,
      setMembers: (addresses) => transport.setMembers(addresses),
      close: () => transport.close(),
    };
  }

  /** Ignores the votes of a node that has lost data, because a leader that needs them was not validly elected. */
  #noteVote(run: Run, { msgType, term, to, reject }: Message): void {
    if (this.hasLostData) return;
    if (msgType === MessageType.MsgRequestVote) {
      this.world.observe({ type: "voted", run, term, candidate: this.id });
    } else if (msgType === MessageType.MsgRequestVoteResponse && !reject) {
      this.world.observe({ type: "voted", run, term, candidate: to });
    }
  }

  logger(): Logger {
    return traceLogger(this.world, this.#name);
  }
}

export function addressOf(id: NodeId): string {
  return `node-${id}:7000`;
}

export function bootstrapMembership(ids: readonly NodeId[]): MembershipRecord {
  return bootstrapRecord(ids.map((id) => ({ id, address: addressOf(id) })));
}
