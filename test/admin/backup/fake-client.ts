// A client that serves the state of a backup file, as a node would.

import { create } from "@bufbuild/protobuf";
import type { BackupClient } from "../../../src/admin/backup/backups.js";
import { BackupFile } from "../../../src/admin/backup/file/backup-file.js";
import type { SnapshotInfo } from "../../../src/gen/raftnode/admin_pb.js";
import { MetricsResponseSchema } from "../../../src/gen/raftnode/metrics_pb.js";
import type { SnapshotPart } from "../../../src/store/client/snapshot.js";
import { KEYS, TERM } from "./backup-files.js";

export const REVISION = BigInt(KEYS);
export const LEADER = "h:1";

export interface Served {
  readonly info: SnapshotInfo;
  readonly body: Buffer;
}

/** Returns the snapshot that a node with the backup's state would send. */
export async function servedFrom(file: string): Promise<Served> {
  const backup = await BackupFile.open(file);
  const pieces: Uint8Array[] = [];
  for await (const piece of backup.body()) pieces.push(piece);
  await backup.close();
  return { info: backup.info, body: Buffer.concat(pieces) };
}

export type Parts = (served: Served) => Iterable<SnapshotPart>;

export function* allParts({ info, body }: Served): Generator<SnapshotPart> {
  yield { kind: "info", info };
  for (let at = 0; at < body.length; at += 50) yield { kind: "body", data: body.subarray(at, at + 50) };
}

export interface Store {
  readonly leader?: bigint | undefined;
  readonly address?: string;
  readonly parts?: Parts;
}

export function fakeClient(served: Served, store: Store = {}) {
  const asked: string[] = [];
  const client: BackupClient = {
    leader: async () => {
      asked.push("leader");
      const id = "leader" in store ? store.leader : 1n;
      return { id, address: store.address ?? LEADER, term: TERM };
    },
    metrics: async () => create(MetricsResponseSchema),
    downloadSnapshot: async function* (endpoint, options) {
      asked.push(`${options?.take === true ? "new" : "old"} snapshot of ${endpoint}`);
      yield* (store.parts ?? allParts)(served);
    },
  };
  return { client, asked };
}
