// Streams this node's snapshots to clients, for backups.

import { create, fromBinary, type MessageInitShape } from "@bufbuild/protobuf";
import type { Snapshot } from "../../gen/eraftpb_pb.js";
import {
  type DownloadSnapshotResponse,
  DownloadSnapshotResponseSchema,
  type SnapshotInfo,
  SnapshotInfoSchema,
} from "../../gen/raftnode/admin_pb.js";
import { type SnapshotDescriptor, SnapshotDescriptorSchema } from "../../gen/records/raft_pb.js";
import { ServiceError } from "../../raft/routing/errors.js";
import type { CallOptions } from "../../raft/runtime/calls/calls.js";
import { RaftNodeError } from "../../raft/runtime/errors.js";
import { fromRecord, type Membership } from "../../raft/runtime/membership/membership.js";
import type { NodeInternals } from "../../raft/runtime/node-internals.js";
import type { Clock } from "../../util/clock.js";
import { systemClock } from "../../util/system-clock.js";
import { hasCode } from "../../util/thrown.js";
import { membershipMessage } from "./membership/membership-message.js";
import { StreamLimit } from "./stream-limit.js";

/** The part of a RaftNode that downloads use. */
export interface SnapshottedNode {
  readonly clusterId: string;
  takeSnapshot(options?: CallOptions): Promise<Snapshot>;
  /** @internal */
  readonly internals: Pick<NodeInternals, "openSnapshot">;
}

/** Far below the message limit of any listener, yet large enough for big snapshots. */
const CHUNK_BYTES = 256 * 1024;
/** Each download holds one chunk in memory, and keeps a file on disk that may be obsolete. */
const MAX_DOWNLOADS = 4;
/** A client that reads nothing for this long, for example because its disk hangs, loses its download. */
const MAX_PAUSE_MS = 5 * 60_000;
/** A snapshot of many gigabytes takes minutes. The client can cancel earlier. */
export const LONG_WORK_BUDGET = { defaultDeadlineMs: 10 * 60_000, maxDeadlineMs: 60 * 60_000 };

/** A node without members has no state: it waits to be added to a cluster. */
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
  readonly #limit = new StreamLimit(
    MAX_DOWNLOADS,
    () => new RaftNodeError("inboxFull", `${MAX_DOWNLOADS} snapshots are being downloaded from this node`),
  );

  constructor(
    private readonly node: SnapshottedNode,
    private readonly clock: Pick<Clock, "after"> = systemClock,
  ) {}

  /**
   * Yields the description of a snapshot, and then its body. Each chunk is read only when the previous one has been taken.
   * @throws RaftNodeError `inboxFull` if too many downloads are in flight, or `deadlineExceeded` if the client stops reading;
   *   StorageFault instead of the last chunk of a damaged body
   */
  async *download(take: boolean, signal: AbortSignal): AsyncGenerator<DownloadSnapshotResponse> {
    const parts = this.#limit.run(this.#read(take, signal));
    let isAbandoned = false;
    const abandon = (): void => {
      isAbandoned = true;
      // The generator is suspended at a `yield`, so this closes the file at once.
      parts.return(undefined).catch(() => {});
    };
    for await (const part of parts) {
      const cancel = this.clock.after(MAX_PAUSE_MS, abandon);
      try {
        yield part;
      } finally {
        cancel();
      }
    }
    if (!isAbandoned) return;
    throw new RaftNodeError(
      "deadlineExceeded",
      `the client has read nothing for ${MAX_PAUSE_MS / 60_000} minutes`,
    );
  }

  async *#read(take: boolean, signal: AbortSignal): AsyncGenerator<DownloadSnapshotResponse> {
    const deadlineMs = LONG_WORK_BUDGET.maxDeadlineMs;
    const { snapshot, body } = await this.node.internals
      .openSnapshot({ take, signal, deadlineMs })
      .catch(explainFullDisk);
    try {
      const info = snapshotInfo(snapshot, this.node.clusterId);
      yield create(DownloadSnapshotResponseSchema, { part: { case: "snapshot", value: info } });
      for (let offset = 0; offset < body.sizeBytes && !signal.aborted;) {
        const data = await body.read(offset, CHUNK_BYTES);
        const chunk = { offset: BigInt(offset), data };
        yield create(DownloadSnapshotResponseSchema, { part: { case: "chunk", value: chunk } });
        offset += data.length;
      }
    } finally {
      await body.close();
    }
  }
}

/** A full disk is no internal error, and the storage's advice is about transfers between nodes. */
function explainFullDisk(error: unknown): never {
  if (!hasCode(error, "noSpace")) throw error;
  throw new RaftNodeError(
    "noSpace",
    "this node's disk has no space for a snapshot: free some, or save the backup from another node (--from)",
    { cause: error },
  );
}
