// Downloads the body of a node's snapshot as a stream; checks the offset of each chunk, and the checksum at the end.

import { Code, ConnectError, createClient, type Transport } from "@connectrpc/connect";
import {
  type DownloadSnapshotResponse,
  RaftAdminService,
  type SnapshotInfo,
} from "../../gen/raftnode/admin_pb.js";
import { crc32 } from "../../util/checksum.js";

/** The download is cancelled if the node sends nothing for this long. Taking a snapshot of a large state can be slow. */
const IDLE_TIMEOUT_MS = 10 * 60_000;

/** Thrown when a snapshot stream is truncated, out of order, or corrupted in transit. */
export class SnapshotStreamInvalid extends Error {
  override readonly name = "SnapshotStreamInvalid";
}

/** One part of a snapshot download. The description comes first, then the chunks of the body in order. */
export type SnapshotPart =
  | { readonly kind: "info"; readonly info: SnapshotInfo }
  | { readonly kind: "body"; readonly data: Uint8Array };

/**
 * Downloads a snapshot. Ends normally only if the body is complete and its checksum matches.
 * @param take makes the node take a new snapshot first.
 * @param ending ends the stream. This function aborts it if the node stops sending.
 * @throws SnapshotStreamInvalid; ConnectError
 */
export async function* downloadSnapshot(
  transport: Transport,
  request: { readonly take: boolean; readonly linearizable: boolean },
  ending: AbortController,
  headers: HeadersInit = {},
): AsyncGenerator<SnapshotPart> {
  let silence: ConnectError | undefined;
  const abort = () => {
    const problem = `no snapshot data was received for ${IDLE_TIMEOUT_MS / 60_000} minutes`;
    silence = new ConnectError(problem, Code.DeadlineExceeded);
    ending.abort();
  };
  let timer = setTimeout(abort, IDLE_TIMEOUT_MS);
  try {
    // A large body takes long, so disable the deadline with a timeout of 0.
    const call = { signal: ending.signal, timeoutMs: 0, headers };
    const body = new SnapshotVerifier();
    for await (const response of createClient(RaftAdminService, transport).downloadSnapshot(request, call)) {
      // Time spent in the caller does not count towards the idle timeout.
      clearTimeout(timer);
      yield body.verifyPart(response);
      timer = setTimeout(abort, IDLE_TIMEOUT_MS);
    }
    body.requireComplete();
  } catch (error) {
    throw silence ?? error;
  } finally {
    clearTimeout(timer);
  }
}

class SnapshotVerifier {
  #info: SnapshotInfo | undefined;
  #received = 0n;
  #crc = 0;

  verifyPart({ part }: DownloadSnapshotResponse): SnapshotPart {
    if (part.case === "snapshot" && this.#info === undefined) {
      this.#info = part.value;
      return { kind: "info", info: part.value };
    }
    if (part.case !== "chunk" || this.#info === undefined || part.value.offset !== this.#received) {
      throw new SnapshotStreamInvalid("the node sent the parts of its snapshot out of order");
    }
    const { data } = part.value;
    this.#received += BigInt(data.length);
    this.#crc = crc32(data, this.#crc);
    return { kind: "body", data };
  }

  requireComplete(): void {
    if (this.#info === undefined) throw new SnapshotStreamInvalid("the node sent no snapshot");
    const { sizeBytes, checksum } = this.#info;
    if (this.#received !== sizeBytes) {
      throw new SnapshotStreamInvalid(`the node sent ${this.#received} bytes of ${sizeBytes}`);
    }
    if (this.#crc !== checksum) throw new SnapshotStreamInvalid("the snapshot was damaged in transit");
  }
}
