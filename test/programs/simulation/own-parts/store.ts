// A snapshot store whose calls are slow or fail, and whose reads are short. It asserts the promises of `SnapshotStore`. The
// simulated transport uses its disk directly, so all calls come from the node.

import type { Snapshot, SnapshotMetadata } from "../../../../src/gen/eraftpb_pb.js";
import type { MembershipRecord, SnapshotDescriptor } from "../../../../src/gen/records/raft_pb.js";
import { snapshotPosition } from "../../../../src/raft/core/messages.js";
import type { LogIndex } from "../../../../src/raft/core/types.js";
import type { DurableLog } from "../../../../src/raft/runtime/ports/log.js";
import type {
  SnapshotReader,
  SnapshotReceiver,
  SnapshotSink,
  SnapshotStore,
} from "../../../../src/raft/runtime/ports/snapshot-store.js";
import { descriptorOf } from "../../../../src/raft/runtime/snapshots/snapshot-bodies.js";
import type { MemorySnapshots } from "../../../../src/testing/memory-snapshots.js";
import { rowsOfBody } from "./judge.js";
import type { Run } from "./run.js";

export class AwkwardStore implements SnapshotStore {
  readonly #unopened = new Set<string>();
  #isCreating = false;
  #deleted: Snapshot | undefined;
  #withdrawn: Snapshot | undefined;

  constructor(
    private readonly run: Run,
    private readonly disk: MemorySnapshots,
    private readonly log: DurableLog,
    private readonly recoverableIndex: () => LogIndex,
  ) {
    disk.beforeWrite = () => run.step("receive");
  }

  latest(): Snapshot | undefined {
    const latest = this.disk.latest();
    return latest === this.#withdrawn ? undefined : latest;
  }

  /** The snapshot is back at the next start, because its loss could excuse lost writes. */
  deleteLatest(): void {
    this.#deleted = this.disk.latest();
  }

  isLatestMissing(): boolean {
    const { run } = this;
    if (this.#deleted === undefined || this.#deleted !== this.disk.latest()) return false;
    run.require(!run.owesSnapshot, "a node takes a snapshot in place of a missing one");
    run.owesSnapshot = true;
    run.world.judge.count("missing snapshot");
    this.#withdrawn = this.#deleted;
    return true;
  }

  async create(
    metadata: SnapshotMetadata,
    membership: MembershipRecord,
    write: (sink: SnapshotSink) => Promise<void>,
  ): Promise<Snapshot> {
    const { run } = this;
    const { index } = metadata;
    run.called("store", `create ${index}`);
    run.require(!this.#isCreating, "one snapshot is created at a time");
    run.require(
      membership.index <= index,
      "a snapshot has the membership of its index",
      `${membership.index} at ${index}`,
    );
    this.#isCreating = true;
    try {
      await run.pause();
      const chunks = await this.#collect(write);
      run.requireInHistory(
        { index, rows: await rowsOfBody(chunks) },
        "a stored body is the whole state at its index",
      );
      await run.step("create");
      const snapshot = await this.#keepingNewest(() =>
        this.disk.create(metadata, membership, (sink) => sink(Buffer.concat(chunks))),
      );
      await run.pause();
      return snapshot;
    } finally {
      this.#isCreating = false;
    }
  }

  async openRead(snapshotId: string): Promise<SnapshotReader> {
    const { run } = this;
    run.called("store", `openRead ${snapshotId}`);
    const body = await this.disk.openRead(snapshotId);
    this.#unopened.delete(snapshotId);
    await run.step("openRead");
    const reader = run.hold("a reader");
    return {
      sizeBytes: body.sizeBytes,
      read: async (offset, maxBytes, memory) => {
        run.require(reader.isHeld(), "a closed reader is not read");
        // The caller has said that it no longer needs the previous chunk.
        memory?.fill(0, 0, body.sizeBytes);
        await run.step("read");
        const chunk = await body.read(offset, Math.min(maxBytes, run.random.int(1, body.sizeBytes + 2)));
        memory?.set(chunk);
        return memory?.subarray(0, chunk.length) ?? chunk;
      },
      close: async () => {
        reader.release();
        await run.step("close");
        await body.close();
      },
    };
  }

  async receive(descriptor: SnapshotDescriptor): Promise<SnapshotReceiver> {
    await this.run.step("receive");
    return this.disk.receive(descriptor);
  }

  release(snapshotId: string): void {
    const { run, disk } = this;
    run.called("store", `release ${snapshotId}`);
    run.world.judge.count("release");
    const latest = disk.latest();
    const isLatest = latest !== undefined && descriptorOf(latest).snapshotId === snapshotId;
    run.require(!isLatest, "release does not name the latest snapshot");
    if (run.process.alive && !this.#unopened.has(snapshotId)) disk.bodies.delete(snapshotId);
  }

  async install(snapshot: Snapshot): Promise<void> {
    const { run } = this;
    run.called("store", `install ${snapshotPosition(snapshot).index}`);
    this.#unopened.add(descriptorOf(snapshot).snapshotId);
    await run.step("install");
    await this.#keepingNewest(() => this.disk.install(snapshot));
    await run.pause();
  }

  async removeBefore(index: LogIndex): Promise<void> {
    const { run } = this;
    run.called("store", `removeBefore ${index}`);
    run.require(index < this.log.storage.firstIndex(), "removeBefore is below the log");
    run.require(
      index <= this.recoverableIndex(),
      "the state or a snapshot holds the entries below removeBefore",
    );
    await run.step("removeBefore");
    await this.disk.removeBefore(index);
  }

  /** The writer need not wait for a chunk, and may reuse its memory once it has. */
  async #collect(write: (sink: SnapshotSink) => Promise<void>): Promise<readonly Uint8Array[]> {
    const chunks: Uint8Array[] = [];
    let queue: Promise<void> = Promise.resolve();
    const written = write((chunk) => {
      queue = queue.then(async () => {
        await this.run.step("create");
        chunks.push(Uint8Array.from(chunk));
      });
      queue.catch(() => {});
      return queue;
    });
    await written.finally(() => queue);
    return chunks;
  }

  /** `MemorySnapshots` is a part that users get too. */
  async #keepingNewest<T>(change: () => Promise<T>): Promise<T> {
    const latestIndex = (): LogIndex => this.disk.latest()?.metadata?.index ?? 0n;
    const before = latestIndex();
    const result = await change();
    this.run.require(latestIndex() >= before, "an older snapshot does not become the latest");
    return result;
  }
}
