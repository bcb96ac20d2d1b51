// The disk of one machine, whose contents outlive its processes. Writes take time. If the process dies or the write fails
// meanwhile, the write is randomly kept or lost, but always atomically, as LMDB guarantees. Only a disk that lies to LMDB leaves
// a torn batch, which the node must reject.

import type { Snapshot } from "../../../../src/gen/eraftpb_pb.js";
import { StorageFault } from "../../../../src/raft/storage/storage-fault.js";
import type { TableName } from "../../../../src/store/kv/tables/rows.js";
import type { Random } from "../../../../src/testing/time/random.js";
import type { Process, Scheduler } from "../../../../src/testing/time/scheduler.js";
import type { Trace } from "../../../../src/testing/time/trace.js";
import { tookEffect } from "../effects.js";
import { TableImage } from "./table-image.js";

export interface LogImage {
  readonly records: Map<string, Buffer>;
  readonly entries: Map<bigint, Buffer>;
  /** The peak number of entries, because a file does not shrink. */
  peakEntries: number;
}

/** Keys are latin1 strings, so that they sort in byte order. */
export type StoreImage = Map<TableName, TableImage>;

interface SnapshotImage {
  readonly complete: Map<string, Uint8Array>;
  /** Bodies that are complete, but not installed yet. */
  readonly received: Map<string, Uint8Array>;
  readonly partial: Map<string, Uint8Array>;
  latest: Snapshot | undefined;
  created: number;
}

/** The entire contents of a disk. */
interface DiskImage {
  readonly log: LogImage | undefined;
  readonly stores: ReadonlyMap<string, StoreImage>;
  readonly texts: ReadonlyMap<string, string>;
  readonly snapshots: SnapshotImage;
}

const BLANK: DiskImage = {
  log: undefined,
  stores: new Map(),
  texts: new Map(),
  snapshots: { complete: new Map(), received: new Map(), partial: new Map(), latest: undefined, created: 0 },
};

interface DiskHealth {
  /** The latency range of a write. Values near `slowestMs` are rare. */
  fastestMs: number;
  slowestMs: number;
  /** Fails all further writes of the current process. */
  failing: boolean;
  /** Writes never complete. */
  hanging: boolean;
  freeBytes: number;
  /** Writes of this kind take up to `lateMs` longer. */
  late: "log" | "state" | undefined;
  lateMs: number;
}

export class DiskError extends Error {
  override readonly name = "DiskError";
}

export const HEALTHY_DISK: Readonly<DiskHealth> = {
  fastestMs: 0.2,
  slowestMs: 4,
  failing: false,
  hanging: false,
  freeBytes: 1e12,
  late: undefined,
  lateMs: 0,
};

export class Disk {
  log: LogImage | undefined;
  /** The files of the state machine, by path. */
  readonly stores = new Map<string, StoreImage>();
  /** Small files, by path. */
  readonly texts = new Map<string, string>();
  snapshots = copyOfSnapshots(BLANK.snapshots);
  readonly health: DiskHealth = { ...HEALTHY_DISK };
  /** Whether a write of the current process was slow or has hung. */
  #wasSlow = false;
  /** Called for the next log batch. If it returns true, the batch is torn. */
  mayTear: (() => boolean) | undefined;
  readonly #inFlight = new Set<() => void>();
  /** A copy of the log, in a file that has not been renamed yet. */
  #logCopy: LogImage | undefined;
  /** The log that the copy replaced, kept while a crash could still bring it back. */
  #replacedLog: LogImage | undefined;
  #copiedStores: ReadonlyMap<string, StoreImage> | undefined;
  #process: Process | undefined;
  /** Runs before each use of the disk; may end the process. */
  onUse: () => void = () => {};
  /** Called after a batch is torn, to end the process. */
  onTorn: () => void = () => {};

  constructor(
    readonly name: string,
    private readonly scheduler: Scheduler,
    private readonly random: Random,
    private readonly trace: Trace,
  ) {}

  /** Attaches a new process. Pending writes of the previous process never complete. */
  attach(process: Process): void {
    this.#process = process;
    this.#wasSlow = false;
    this.mayTear = undefined;
    this.health.failing = false;
  }

  /** Whether the error reports a fault of this disk, after which a call may fail and the process may stop. */
  hasCaused(error: unknown): boolean {
    if (error instanceof StorageFault && error.code === "writeStalled") return this.#wasSlow;
    if (error instanceof AggregateError) return error.errors.every((each) => this.hasCaused(each));
    return error instanceof DiskError || (error instanceof Error && this.hasCaused(error.cause));
  }

  /** Handles the death of the process: each write in flight is randomly kept or lost. */
  crash(): void {
    tookEffect("crash");
    for (const perform of this.#inFlight) if (this.random.chance(0.5)) perform();
    this.#inFlight.clear();
    this.log = this.#replacedLog ?? this.log;
    this.#replacedLog = undefined;
  }

  beginLogCopy(): LogImage {
    this.#logCopy = blankLog();
    return this.#logCopy;
  }

  replaceLog(): void {
    this.trace.add(this.name, "replaces its log file");
    tookEffect("compacted log file");
    this.#replacedLog = this.log;
    this.log = this.#logCopy;
  }

  /** Makes the replacement of the log durable. */
  keepLog(): void {
    this.#replacedLog = undefined;
  }

  copy(): DiskImage {
    const { log, stores, texts, snapshots } = this;
    return {
      log: log && { ...log, records: new Map(log.records), entries: new Map(log.entries) },
      stores: copyOf(stores),
      texts: new Map(texts),
      snapshots: copyOfSnapshots(snapshots),
    };
  }

  /** Replaces all contents with an older copy, or with nothing. The copy cannot be used again. */
  replaceBy({ log, stores, texts, snapshots }: DiskImage = BLANK): void {
    this.log = log;
    this.stores.clear();
    for (const [path, image] of stores) this.stores.set(path, image);
    this.texts.clear();
    for (const [path, text] of texts) this.texts.set(path, text);
    this.snapshots = copyOfSnapshots(snapshots);
    this.#copiedStores = undefined;
  }

  /** Keeps a copy of the state machine's files, to be restored later. */
  copyStores(): void {
    this.#copiedStores = copyOf(this.stores);
  }

  get hasCopiedStores(): boolean {
    return this.#copiedStores !== undefined;
  }

  restoreStores(): void {
    tookEffect("outdated state");
    this.stores.clear();
    for (const [path, image] of copyOf(this.#copiedStores ?? new Map())) this.stores.set(path, image);
  }

  /** Resolves once `perform` has run and is durable. `tear` performs part of the write, in a detectable way. */
  write(
    what: string,
    perform: () => void,
    tear?: (random: Random) => void,
    kind?: "log" | "state",
  ): Promise<void> {
    this.onUse();
    const process = this.#process;
    if (process?.alive !== true) return new Promise(() => {});
    this.#inFlight.add(perform);
    return new Promise((resolve, reject) => {
      this.#finishAfter(
        process,
        () => {
          if (!this.#inFlight.delete(perform)) return;
          if (this.health.failing || this.health.freeBytes <= 0) {
            if (this.random.chance(0.5)) perform();
            this.trace.add(this.name, `disk fails to write ${what}`);
            tookEffect(this.health.failing ? "failed write" : "write to a full disk");
            reject(new DiskError(`the disk failed to write ${what}`));
            return;
          }
          if (tear !== undefined && this.#tears(tear)) return;
          perform();
          resolve();
        },
        this.#latenessOf(kind),
      );
    });
  }

  #latenessOf(kind: "log" | "state" | undefined): number {
    const { late, lateMs } = this.health;
    return kind !== undefined && kind === late ? this.random.between(0, lateMs) : 0;
  }

  #tears(tear: (random: Random) => void): boolean {
    const { mayTear } = this;
    this.mayTear = undefined;
    if (mayTear === undefined) return false;
    if (!mayTear()) return false;
    this.trace.add(this.name, "disk tears a batch");
    tear(this.random);
    tookEffect("torn batch");
    this.onTorn();
    return true;
  }

  /** Simulates I/O that takes time but changes nothing. */
  pause(): Promise<void> {
    this.onUse();
    const process = this.#process;
    if (process?.alive !== true) return new Promise(() => {});
    return new Promise((resolve) => {
      this.#finishAfter(process, resolve);
    });
  }

  /** Flips one bit of a live entry or a record. Returns false if there is nothing to damage. */
  damage(): boolean {
    const { log } = this;
    if (log === undefined) return false;
    const indexes = [...log.entries.keys()].sort((a, b) => (a < b ? -1 : 1));
    const last = log.records.get("/raft/last_index")?.readBigUInt64BE(4) ?? 0n;
    const first = log.records.get("/raft/first_index")?.readBigUInt64BE(4) ?? 1n;
    const live = indexes.filter((index) => index >= first && index <= last);
    const wantsEntry = live.length > 0 && this.random.chance(0.7);
    const target = wantsEntry
      ? log.entries.get(this.random.pick(live))
      : log.records.get(this.random.pick([...log.records.keys()]));
    if (target === undefined) return false;
    const at = this.random.int(0, target.length);
    target[at] = (target[at] ?? 0) ^ (1 << this.random.int(0, 8));
    this.trace.add(this.name, `disk damaged: byte ${at} of ${wantsEntry ? "an entry" : "a record"}`);
    tookEffect("flipped bit");
    return true;
  }

  #finishAfter(process: Process, run: () => void, lateMs = 0): void {
    const { fastestMs, slowestMs } = this.health;
    const delayMs = this.random.skewed(fastestMs, slowestMs) + lateMs;
    if (delayMs > HEALTHY_DISK.slowestMs) {
      tookEffect(lateMs > 0 ? "late write" : "slow write");
      this.#wasSlow = true;
    }
    this.scheduler.after(delayMs, process, () => {
      if (this.health.hanging) {
        tookEffect("hanging write");
        this.#wasSlow = true;
        this.scheduler.after(100, process, () => this.#finishAfter(process, run));
        return;
      }
      run();
    });
  }
}

export function blankLog(): LogImage {
  return { records: new Map(), entries: new Map(), peakEntries: 0 };
}

function copyOfSnapshots({ complete, received, partial, ...rest }: SnapshotImage): SnapshotImage {
  return { complete: new Map(complete), received: new Map(received), partial: new Map(partial), ...rest };
}

export function copyOfStore(store: StoreImage): StoreImage {
  return new Map([...store].map(([table, rows]) => [table, new TableImage(rows)]));
}

function copyOf(stores: ReadonlyMap<string, StoreImage>): Map<string, StoreImage> {
  return new Map([...stores].map(([path, store]) => [path, copyOfStore(store)]));
}

const disks = new Map<string, Disk>();

/** Returns the path under which this disk's files appear. */
export function mount(disk: Disk): string {
  const root = `/simulated/${disk.name}`;
  disks.set(root, disk);
  return root;
}

export function unmountAll(): void {
  disks.clear();
}

/** Returns the disk that holds a path. */
export function diskOf(path: string): Disk {
  const root = path.split("/").slice(0, 3).join("/");
  const disk = disks.get(root);
  if (disk === undefined) throw new Error(`no simulated disk holds ${path}`);
  return disk;
}
