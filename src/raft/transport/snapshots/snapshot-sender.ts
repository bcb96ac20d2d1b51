// Sends the snapshots of all groups with their bodies, over separate sessions so that no other message waits behind them.

import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { BinaryWriter, WireType } from "@bufbuild/protobuf/wire";
import { Code, ConnectError } from "@connectrpc/connect";
import { type Message, SnapshotSchema } from "../../../gen/eraftpb_pb.js";
import type { SnapshotDescriptor } from "../../../gen/records/raft_pb.js";
import {
  InstallSnapshotRequestSchema,
  type InstallSnapshotResponse,
  InstallSnapshotResponseSchema,
  PlacementCenterService,
  SnapshotChunkSchema,
} from "../../../gen/service_pb.js";
import type { RpcMetrics } from "../../../rpc/dialing/rpc-metrics.js";
import type { Http2Session } from "../../../rpc/sessions/http2-session.js";
import type { SharedSession } from "../../../rpc/sessions/shared-session.js";
import { StallWatch } from "../../../rpc/sessions/stall-watch.js";
import { TransportError } from "../../../rpc/transport-errors.js";
import type { Clock } from "../../../util/clock.js";
import type { Logger } from "../../../util/logger.js";
import type { NodeId } from "../../core/types.js";
import type { SnapshotReader, SnapshotStore } from "../../runtime/ports/snapshot-store.js";
import { startsWithReceipts } from "../../shared/receipts-magic.js";
import { groupField } from "../headers.js";
import type { TransportLimits } from "../limits.js";
import type { FailureLog } from "../peers/failure-log.js";
import type { SendingGroup } from "../peers/group-queues.js";
import { encodeMessages } from "../wire/envelope.js";
import { FairQueue } from "./fair-queue.js";
import { RateLimiter } from "./rate-limiter.js";
import { bodyOf, isSmall } from "./snapshot-descriptor.js";
import { type EncodedMessage, upload } from "./streaming-upload.js";

/** The group that a snapshot belongs to. */
export interface SnapshotGroup extends SendingGroup {
  readonly snapshots: SnapshotStore;
}

export interface SnapshotSenderOptions {
  readonly limits: TransportLimits;
  readonly clock: Clock;
  readonly logger: Logger;
}

export interface SnapshotTarget {
  readonly group: SnapshotGroup;
  readonly to: NodeId;
  readonly headers: () => Readonly<Record<string, string>>;
  readonly session: SharedSession;
  /** Sends a snapshot message with its body inline, like any other message. */
  readonly sendWhole: (message: Message) => Promise<void>;
  /** Reports the outcome to the runtime's `reportSnapshot`. */
  readonly report: (delivered: boolean) => void;
  readonly failures: FailureLog;
  readonly metrics: RpcMetrics;
}

interface Job {
  readonly group: SnapshotGroup;
  readonly to: NodeId;
  readonly controller: AbortController;
  /** Set when the job starts. Settles when it has released all its resources. */
  ended: Promise<void> | undefined;
}

// The gap between two chunks may be up to this fraction (1/n) of either side's stall timeout.
const CHUNKS_PER_STALL = 8;
/** A larger chunk would look like a stall on a slow link. */
const SLOW_CHUNK_BYTES = 256 * 1024;
const INSTALL_SNAPSHOT_PATH = `/${PlacementCenterService.typeName}/${PlacementCenterService.method.installSnapshot.name}`;
/** The space reserved for member ids and framing. */
const METADATA_RESERVE_BYTES = 16 * 1024;
/** A response is a number, or an error with its details. */
const MAX_RESPONSE_BYTES = 64 * 1024;

export class SnapshotSender {
  readonly #options: SnapshotSenderOptions;
  readonly #small: FairQueue;
  readonly #large: FairQueue;
  readonly #running = new Set<Job>();
  readonly #rateLimiter: RateLimiter;

  constructor(options: SnapshotSenderOptions) {
    this.#options = options;
    const { maxSnapshotSends: concurrency } = options.limits;
    this.#small = new FairQueue(concurrency);
    this.#large = new FairQueue(concurrency);
    this.#rateLimiter = new RateLimiter(options.clock, options.limits.maxSnapshotBytesPerSecond);
  }

  /** Whether a snapshot for this peer is queued or in flight. */
  isSending(to: NodeId): boolean {
    return this.#find((job) => job.to === to).length > 0;
  }

  /**
   * Starts sending, unless a snapshot of this group is already in flight to the peer. Raft sends no second snapshot before the
   * first was reported, so this one would be a duplicate.
   */
  send(target: SnapshotTarget, message: Message): void {
    const { group, to, failures, metrics } = target;
    if (this.#find((job) => job.group === group && job.to === to).length > 0) return;
    const controller = new AbortController();
    const { signal } = controller;
    const job: Job = { group, to, controller, ended: undefined };
    this.#running.add(job);
    const end = (delivered: boolean, error?: unknown): void => {
      if (!delivered) failures.record(signal.aborted ? signal.reason : error);
      this.#running.delete(job);
      target.report(delivered);
    };
    // A job that is cancelled while queued is reported without waiting for its turn.
    const onAbort = (): void => this.#options.clock.soon(() => end(false));
    signal.addEventListener("abort", onAbort, { once: true });
    this.#queueFor(message).add(to, async () => {
      if (signal.aborted) return;
      signal.removeEventListener("abort", onAbort);
      job.ended = metrics
        .measure(() => this.#run(target, message, signal))
        .then(
          () => end(true),
          (error: unknown) => end(false, error),
        );
      await job.ended;
    });
  }

  /** Cancels the queued and in-flight snapshots for a peer. */
  cancel(to: NodeId, reason: TransportError): void {
    for (const { controller } of this.#find((job) => job.to === to)) controller.abort(reason);
    for (const queue of [this.#small, this.#large]) queue.forget(to);
  }

  /** Cancels the snapshots of a group. Resolves when none of its files is open any more. */
  async closeGroup(group: SnapshotGroup): Promise<void> {
    const jobs = this.#find((job) => job.group === group);
    const stopped = new TransportError("stopped", "the group is closing");
    for (const { controller } of jobs) controller.abort(stopped);
    await Promise.all(jobs.map(({ ended }) => ended));
  }

  async close(): Promise<void> {
    const stopped = new TransportError("stopped", "the transport is closing");
    for (const { controller } of this.#running) controller.abort(stopped);
    await Promise.all([this.#small.onIdle(), this.#large.onIdle()]);
  }

  #queueFor(message: Message): FairQueue {
    try {
      return isSmall(bodyOf(message, Number.POSITIVE_INFINITY)) ? this.#small : this.#large;
    } catch {
      // The job fails when it runs.
      return this.#small;
    }
  }

  #find(matches: (job: Job) => boolean): readonly Job[] {
    return [...this.#running].filter(matches);
  }

  async #run(target: SnapshotTarget, message: Message, signal: AbortSignal): Promise<void> {
    const { limits, logger } = this.#options;
    const { id, snapshots } = target.group;
    const descriptor = bodyOf(message, limits.maxSnapshotBytes);
    const [encoded] = encodeMessages([message]);
    if (encoded === undefined) return;
    const reader = descriptor === undefined ? undefined : await snapshots.openRead(descriptor.snapshotId);
    // The peer may have been removed meanwhile, so do not open a new session.
    if (signal.aborted) {
      await Promise.allSettled([reader?.close()]);
      throw signal.reason;
    }
    const session = target.session.acquire();
    try {
      const startedAtMs = this.#options.clock.nowMs();
      const resumedAt = await this.#stream(target, session, encoded, descriptor, reader, signal).catch(
        (error: unknown) => {
          if (!(error instanceof ConnectError && error.code === Code.Unimplemented)) throw error;
          return this.#sendWhole(target, message, reader);
        },
      );
      target.metrics.sent(1, 0);
      logger.info(
        {
          peer: target.to.toString(),
          ...groupField(id),
          snapshot: descriptor?.snapshotId,
          sizeBytes: Number(descriptor?.sizeBytes ?? 0n),
          resumedAt,
          tookMs: Math.round(this.#options.clock.nowMs() - startedAtMs),
        },
        "sent a snapshot",
      );
    } finally {
      target.session.release();
      await Promise.allSettled([reader?.close()]);
    }
  }

  /** Sends the body inline in `Snapshot.data`, for a peer that serves only SendRaftMessage. */
  async #sendWhole(
    target: SnapshotTarget,
    message: Message,
    reader: SnapshotReader | undefined,
  ): Promise<number> {
    const { maxMessageBytes } = this.#options.limits;
    const size = reader?.sizeBytes ?? 0;
    if (size > maxMessageBytes - METADATA_RESERVE_BYTES) {
      throw new TransportError(
        "tooLarge",
        `node ${target.to} does not serve InstallSnapshot, and a snapshot of ${size} bytes does not fit into a ` +
          `message (maxMessageBytes ${maxMessageBytes}): it cannot catch up by itself`,
      );
    }
    const data = new Uint8Array(size);
    for (let offset = 0; offset < size;) {
      const piece = (await reader?.read(offset, size - offset)) ?? data;
      if (piece.length === 0) throw new TransportError("rejected", `the snapshot's file ends at ${offset}`);
      data.set(piece, offset);
      offset += piece.length;
    }
    refuseReceipts(target, data);
    const snapshot = create(SnapshotSchema, { metadata: message.snapshot?.metadata, data });
    await target.sendWhole({ ...message, snapshot });
    target.metrics.sent(0, size);
    return 0;
  }

  /** Returns the offset from which the body was sent. */
  async #stream(
    target: SnapshotTarget,
    session: Http2Session,
    encoded: Uint8Array,
    descriptor: SnapshotDescriptor | undefined,
    reader: SnapshotReader | undefined,
    signal: AbortSignal,
  ): Promise<number> {
    const { limits, clock } = this.#options;
    const watch = new StallWatch(clock, limits.snapshotStallMs, signal);
    const install = async (messages: AsyncIterable<EncodedMessage>): Promise<InstallSnapshotResponse> => {
      const call = {
        path: INSTALL_SNAPSHOT_PATH,
        headers: target.headers(),
        maxResponseBytes: MAX_RESPONSE_BYTES,
        signal: watch.signal,
      };
      return fromBinary(InstallSnapshotResponseSchema, await upload(session, call, messages));
    };
    try {
      if (descriptor === undefined || reader === undefined) {
        await install(only(headerPart(target, encoded, false)));
        return 0;
      }
      const size = Number(descriptor.sizeBytes);
      const probed = await install(only(headerPart(target, encoded, true)));
      const held = Number(probed.receivedBytes);
      const from = held <= size ? held : 0;
      watch.moved();
      const source = probed.readsReceipts ? reader : refusingReceipts(target, reader);
      const body = this.#body(target, encoded, source, from, size, watch);
      const received = Number((await install(body)).receivedBytes);
      if (received !== size) {
        throw new TransportError(
          "rejected",
          `the peer holds ${received} of ${size} bytes of snapshot ${descriptor.snapshotId}`,
        );
      }
      return from;
    } finally {
      watch.stop();
    }
  }

  async *#body(
    target: SnapshotTarget,
    encoded: Uint8Array,
    reader: Pick<SnapshotReader, "read">,
    from: number,
    size: number,
    watch: StallWatch,
  ): AsyncGenerator<EncodedMessage> {
    const { limits, clock } = this.#options;
    const startedMs = clock.nowMs();
    yield headerPart(target, encoded, false);
    const withinMs = limits.snapshotStallMs / CHUNKS_PER_STALL / (2 * limits.maxSnapshotSends);
    // The peer rejects chunks that exceed its message size limit.
    const maxChunkBytes = Math.min(limits.snapshotChunkBytes, limits.maxMessageBytes, size);
    const chunkBytes = this.#rateLimiter.pieceBytes(withinMs, maxChunkBytes);
    // The buffer can be reused, because the next chunk is read only after this one has left the process.
    const memory = new Uint8Array(chunkBytes);
    for (let offset = from; offset < size;) {
      // Each side handles one chunk per turn of its event loop, so a busy program needs large ones. The last window of bytes
      // may still be in buffers. A resumed transfer keeps small chunks, because large ones may have ended the last attempt.
      const provenBytes = from === 0 ? offset - limits.streamWindowBytes : 0;
      const bytesPerMs = provenBytes / Math.max(1, clock.nowMs() - startedMs);
      const linkBytes = Math.max(SLOW_CHUNK_BYTES, Math.floor(bytesPerMs * withinMs));
      const data = await reader.read(offset, Math.min(chunkBytes, linkBytes, size - offset), memory);
      if (data.length === 0) {
        throw new TransportError(
          "rejected",
          `the snapshot's file ends at ${offset}, before its announced ${size} bytes`,
        );
      }
      await this.#rateLimiter.take(data.length, watch.signal);
      yield [chunkPrefix(offset, data.length), data];
      watch.moved();
      target.metrics.sent(0, data.length);
      offset += data.length;
    }
  }
}

/** A peer that does not know receipts would pass them to its state machine as a part of the state. */
function refuseReceipts({ to }: SnapshotTarget, firstChunk: Uint8Array): void {
  if (!startsWithReceipts(firstChunk)) return;
  throw new TransportError(
    "rejected",
    `node ${to} cannot read the receipts of idempotency keys in this snapshot: upgrade it, or remove it from the group`,
  );
}

function refusingReceipts(target: SnapshotTarget, reader: SnapshotReader): Pick<SnapshotReader, "read"> {
  return {
    read: async (offset, maxBytes, memory) => {
      const chunk = await reader.read(offset, maxBytes, memory);
      if (offset === 0) refuseReceipts(target, chunk);
      return chunk;
    },
  };
}

function headerPart({ group }: SnapshotTarget, message: Uint8Array, probe: boolean): EncodedMessage {
  const part = { case: "header", value: { message, probe, groupId: group.id } } as const;
  return [toBinary(InstallSnapshotRequestSchema, create(InstallSnapshotRequestSchema, { part }))];
}

/** Returns the bytes of an encoded `InstallSnapshotRequest` that precede the chunk's data, which comes last. */
export function chunkPrefix(offset: number, dataBytes: number): Uint8Array {
  const chunk = SnapshotChunkSchema.field;
  const head = new BinaryWriter();
  if (offset > 0) head.tag(chunk.offset.number, WireType.Varint).uint64(offset);
  const inner = head.tag(chunk.data.number, WireType.LengthDelimited).uint32(dataBytes).finish();
  const outer = new BinaryWriter().tag(
    InstallSnapshotRequestSchema.field.chunk.number,
    WireType.LengthDelimited,
  );
  return outer
    .uint32(inner.length + dataBytes)
    .raw(inner)
    .finish();
}

async function* only(message: EncodedMessage): AsyncGenerator<EncodedMessage> {
  yield message;
}
