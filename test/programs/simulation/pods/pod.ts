// One pod: an address, a volume, and a process that runs the real node and the real discovery on them.

import type { HardState } from "../../../../src/gen/eraftpb_pb.js";
import type { NodeId } from "../../../../src/raft/core/types.js";
import { NodeRemoved } from "../../../../src/raft/runtime/errors.js";
import { BOOTSTRAP_INDEX } from "../../../../src/raft/runtime/membership/membership.js";
import { SILENT } from "../../../../src/raft/runtime/options.js";
import type { DurableLog } from "../../../../src/raft/runtime/ports/log.js";
import type { RaftNode } from "../../../../src/raft/runtime/raft-node.js";
import { Discovery } from "../../../../src/server/discovery/discovery.js";
import type { DiscoveryPeers, JoinRecord } from "../../../../src/server/discovery/ports.js";
import { NodeProcess } from "../../../../src/testing/cluster/node-process.js";
import type { World } from "../../../../src/testing/cluster/world.js";
import { delay } from "../../../../src/util/delay.js";
import { TextStateMachine } from "../../../support/text-state-machine.js";

/** A file is durable after this time at most. */
export const FLUSH_MS = 20;

export interface Folder {
  readonly id: NodeId;
  /** The latest process on this folder, which holds its log. */
  process?: NodeProcess;
  joinRecord?: string | undefined;
}

/** One process of a pod, from its start to its end. */
export interface Run {
  readonly pod: Pod;
  readonly folder: Folder;
  readonly addresses: readonly string[];
  readonly process: NodeProcess;
  readonly node: RaftNode;
  readonly state: TextStateMachine;
  readonly discovery: Discovery;
  readonly startedMs: number;
  /** How long the pod was down before. */
  readonly downMs: number;
  stoppedMs?: number;
}

export interface PodEnvironment {
  readonly world: World;
  newFolder(): Folder;
  peersOf(run: () => Run): DiscoveryPeers;
  /** Called before the run's first round. */
  started(run: Run): void;
  warned(run: Run, message: string): void;
}

export function hasData({ node }: Run): boolean {
  return node.commit > BOOTSTRAP_INDEX;
}

export class Pod {
  folder: Folder;
  run: Run | undefined;
  /** The volume that a start has failed to mount. */
  unmounted: Folder | undefined;
  #stop = new AbortController();
  #stoppedMs = 0;

  constructor(
    readonly address: string,
    private readonly environment: PodEnvironment,
  ) {
    this.folder = environment.newFolder();
  }

  async start(addresses: readonly string[]): Promise<void> {
    if (this.run !== undefined) return;
    const { environment, folder, address } = this;
    const { world } = environment;
    const compaction = { afterEntries: 40, keepEntries: 5 };
    const process = new NodeProcess(folder.id, world, { logger: SILENT, compaction }, folder.process);
    folder.process = process;
    deferFirstCommit(process.log);
    const state = new TextStateMachine();
    const node = await process.start(state).catch((error: unknown) => {
      process.crash();
      if (!(error instanceof NodeRemoved)) throw error;
    });
    if (node === undefined) return;
    const { clock } = process;
    const logger = {
      ...SILENT,
      info: (_: object, message: string) => world.note(address, message),
      warn: (_: object, message: string) => environment.warned(run, message),
    };
    const peers = environment.peersOf(() => run);
    const record = joinRecord(folder, () => delay(clock, process.random.between(1, FLUSH_MS)));
    const discovery = new Discovery({ node, address, addresses, peers, record, clock, logger });
    const { nowMs } = world.time;
    const times = { startedMs: nowMs, downMs: nowMs - this.#stoppedMs };
    const run: Run = { pod: this, folder, addresses, process, node, state, discovery, ...times };
    this.run = run;
    this.#stop = new AbortController();
    world.note(address, `runs node ${folder.id} with ${addresses.join()}`);
    environment.started(run);
    void discovery.run(this.#stop.signal);
  }

  stop(): void {
    if (this.run === undefined) return;
    this.#stop.abort();
    this.run.process.crash();
    this.#stoppedMs = this.environment.world.time.nowMs;
    this.run.stoppedMs = this.#stoppedMs;
    this.run = undefined;
  }

  /** Stops the pod, and gives it another volume. */
  mount(folder: Folder = this.environment.newFolder()): void {
    this.stop();
    this.folder = folder;
  }
}

/** As in LMDB, a commit index alone waits for the next write. Only the first one matters here, because it shows that a cluster has data. */
function deferFirstCommit(log: DurableLog): void {
  const append = log.append.bind(log);
  let deferred: HardState | undefined;
  log.append = (write) => {
    const { hardState = deferred, mustSync } = write;
    const isDeferred = !mustSync && log.storage.initialState().hardState.commit <= BOOTSTRAP_INDEX;
    deferred = isDeferred ? hardState : undefined;
    return isDeferred ? Promise.resolve() : append({ ...write, hardState });
  };
}

function joinRecord(folder: Folder, flush: () => Promise<void>): JoinRecord {
  const write = async (address: string | undefined): Promise<void> => {
    await flush();
    folder.joinRecord = address;
  };
  return {
    get address() {
      return folder.joinRecord;
    },
    save: write,
    clear: () => write(undefined),
  };
}
