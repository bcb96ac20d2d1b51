// Snapshots of this node, for backups: what there is to say about one, and its body piece by piece.

import { create, fromBinary, type MessageInitShape } from "@bufbuild/protobuf";
import { type SnapshotDescriptor, SnapshotDescriptorSchema } from "../gen/records_pb.js";
import {
  type DownloadSnapshotResponse,
  DownloadSnapshotResponseSchema,
  type SnapshotInfo,
  SnapshotInfoSchema,
} from "../gen/service_pb.js";
import { RaftNodeError } from "../node/errors.js";
import { systemClock } from "../node/loop/system-clock.js";
import { fromRecord, type Membership } from "../node/membership/membership.js";
import type { Clock, Snapshot } from "../node/ports.js";
import type { CallOptions } from "../node/requests/calls.js";
import type { OpenSnapshot, OpenSnapshotOptions } from "../node/requests/maintenance.js";
import { ServiceError } from "./connect-errors.js";
import { membershipMessage } from "./membership/membership-message.js";

/** What is asked of the node here; a RaftNode fits. */
export interface SnapshottedNode {
  readonly clusterId: string;
  takeSnapshot(options?: CallOptions): Promise<Snapshot>;
  openSnapshot(options?: OpenSnapshotOptions): Promise<OpenSnapshot>;
}

/** Of the body in one message: far below the limit of any listener, and few enough messages for a large body. */
const CHUNK_BYTES = 256 * 1024;
/** Each keeps a file on the disk that may be superseded, and a piece of it in memory. */
const MAX_DOWNLOADS = 4;
/** One that takes nothing for so long, as when the disk that it writes to hangs, has its snapshot's file let go. */
const MAX_PAUSE_MS = 5 * 60_000;
/** Many gigabytes take their time; the client's signal ends the waiting sooner. */
export const LONG_WORK_BUDGET = { defaultDeadlineMs: 10 * 60_000, maxDeadlineMs: 60 * 60_000 };

/** Without members a node has no state, and waits for a cluster to bring it one. */
export function requireState({ membership }: { readonly membership: Membership }): void {
  if (membership.voters.length > 0) return;
  throw new ServiceError(
    "notMember",
    "this node waits to be added to a cluster and has no data yet: use another node",
  );
}

export function snapshotInfo(snapshot: Snapshot, clusterId: string): SnapshotInfo {
  const descriptor: SnapshotDescriptor = fromBinary(SnapshotDescriptorSchema, snapshot.data);
  const info: MessageInitShape<typeof SnapshotInfoSchema> = {
    index: snapshot.metadata?.index ?? 0n,
    term: snapshot.metadata?.term ?? 0n,
    sizeBytes: descriptor.sizeBytes,
    checksum: descriptor.crc32,
    clusterId,
  };
  const { membership } = descriptor;
  if (membership !== undefined) info.membership = membershipMessage(fromRecord(membership));
  return create(SnapshotInfoSchema, info);
}

export class SnapshotDownloads {
  #open = 0;

  constructor(
    private readonly node: SnapshottedNode,
    private readonly clock: Pick<Clock, "after"> = systemClock,
  ) {}

  /**
   * First what the snapshot is, then its body in order. A piece is read when the one before it is on its way: a slow client costs
   * one piece of memory.
   * @throws RaftNodeError `inboxFull` when too many are under way, `deadlineExceeded` when none was taken for too long;
   * StorageFault with the last piece of a body that is   damaged.
   */
  async *download(take: boolean, signal: AbortSignal): AsyncGenerator<DownloadSnapshotResponse> {
    const parts = this.#read(take, signal);
    let isGivenUp = false;
    const giveUp = (): void => {
      isGivenUp = true;
      // It waits for being asked for the next part, so this closes the file at once.
      parts.return(undefined).catch(() => {});
    };
    for await (const part of parts) {
      const cancel = this.clock.after(MAX_PAUSE_MS, giveUp);
      try {
        yield part;
      } finally {
        cancel();
      }
    }
    if (!isGivenUp) return;
    throw new RaftNodeError(
      "deadlineExceeded",
      `the client has read nothing for ${MAX_PAUSE_MS / 60_000} minutes`,
    );
  }

  async *#read(take: boolean, signal: AbortSignal): AsyncGenerator<DownloadSnapshotResponse> {
    if (this.#open >= MAX_DOWNLOADS) {
      throw new RaftNodeError("inboxFull", `${MAX_DOWNLOADS} snapshots are being downloaded from this node`);
    }
    this.#open += 1;
    try {
      const deadlineMs = LONG_WORK_BUDGET.maxDeadlineMs;
      const { snapshot, body } = await this.node.openSnapshot({ take, signal, deadlineMs });
      try {
        const info = snapshotInfo(snapshot, this.node.clusterId);
        yield create(DownloadSnapshotResponseSchema, { part: { case: "snapshot", value: info } });
        for (let offset = 0; offset < body.sizeBytes && !signal.aborted; ) {
          const data = await body.read(offset, CHUNK_BYTES);
          const chunk = { offset: BigInt(offset), data };
          yield create(DownloadSnapshotResponseSchema, { part: { case: "chunk", value: chunk } });
          offset += data.length;
        }
      } finally {
        await body.close();
      }
    } finally {
      this.#open -= 1;
    }
  }
}
