// A snapshot whose last changes may not be on disk yet. The file is pinned when it has exactly those changes, so applying
// commands never waits for a snapshot.

import { fromBinary } from "@bufbuild/protobuf";
import { KvAuthSchema, KvLeaseSchema, type KvStoreState } from "../../../gen/records/store_pb.js";
import { InvariantViolation } from "../../../raft/core/errors.js";
import type { LogIndex } from "../../../raft/core/types.js";
import { shortText } from "../../../raft/runtime/comparison/inspection.js";
import type { SnapshotSink } from "../../../raft/runtime/ports/snapshot-store.js";
import type {
  ContentRecord,
  StateContents,
  StateMachineSnapshot,
} from "../../../raft/runtime/ports/state-machine.js";
import { toError } from "../../../util/thrown.js";
import { parseMetadataKey } from "../metadata/kv-metadata.js";
import { bodyOf } from "../tables/kv-record-codec.js";
import { readRecord } from "../tables/kv-wire.js";
import { pagesOf, writeSnapshot } from "./kv-snapshot-format.js";
import type { KvPin } from "./kv-store.js";

/** It must change with what `storeRecords` lists, so that other versions are not compared with this one. */
const CONTENTS_FORMAT = "store 1";
const PAGE_BYTES = 128 * 1024;

export class PendingSnapshot implements StateMachineSnapshot {
  readonly #pinned = Promise.withResolvers<KvPin>();
  /** @internal */
  readonly awaitsChunks = true;
  #pin: KvPin | undefined;
  #isReleased = false;

  /** @param historyFloor changes up to and including this revision are left out */
  constructor(
    readonly appliedIndex: LogIndex,
    private readonly historyFloor: bigint,
  ) {
    // Avoids an unhandled rejection. Only `write` reports the error.
    this.#pinned.promise.catch(() => undefined);
  }

  /** Call this when the file is at `appliedIndex` and no write is in flight. */
  begin(store: { pin(): KvPin }): void {
    if (this.#isReleased) return;
    try {
      this.#pin = store.pin();
    } catch (error) {
      this.fail(toError(error));
      return;
    }
    const { appliedIndex } = this.#pin.state;
    if (appliedIndex !== this.appliedIndex) {
      this.release();
      throw new InvariantViolation(`pinned the state as of ${appliedIndex} instead of ${this.appliedIndex}`);
    }
    this.#pinned.resolve(this.#pin);
  }

  /** Call this when the file will never reach `appliedIndex`. */
  fail(reason: Error): void {
    this.#pinned.reject(reason);
  }

  async write(sink: SnapshotSink): Promise<void> {
    await writeSnapshot(await this.#pinned.promise, this.historyFloor, sink);
  }

  /** Lists the pinned state instead of writing it. */
  contents(): StateContents {
    const records = this.#pinned.promise.then(storeRecords);
    return { records, format: CONTENTS_FORMAT, describe: describeStoreRecord, release: () => this.release() };
  }

  release(): void {
    this.#isReleased = true;
    this.#pin?.release();
    this.fail(new Error("the snapshot was released while it was being written"));
  }
}

/**
 * Lists the store for the comparison between replicas: the current record of every key, the leases, the users and the counters. The
 * history is left out, because each node trims its own. So are the sessions, whose results hold error messages that may differ between
 * versions.
 *
 * The store's own records have strings as keys, and those of its clients have bytes.
 */
function* storeRecords(pin: KvPin): Generator<ContentRecord> {
  yield* stateRecords(pin.state);
  yield* leaseRecords(pin);
  for (const page of pagesOf(pin, "records", PAGE_BYTES))
    for (const { key, encoded } of page) yield [key, encoded];
}

function describeStoreRecord([key, encoded]: ContentRecord): ContentRecord {
  if (typeof key === "string" || typeof encoded === "string") return [key, encoded];
  const { value, longKey, createRevision, modRevision, version, leaseId } = readRecord(bodyOf(encoded));
  const lease = leaseId === 0n ? "" : `, lease ${leaseId}`;
  const about = `created ${createRevision}, modified ${modRevision}, version ${version}${lease}`;
  return [`key ${shortText(longKey ?? key)}`, `(${about}) ${shortText(value)}`];
}

/** Messages are listed by their fields, because their encoding may depend on the version of a library. */
function* stateRecords(state: KvStoreState): Generator<ContentRecord> {
  yield ["revision", String(state.revision)];
  yield ["compacted revision", String(state.compactedRevision)];
  yield ["restored revisions", state.restoredRevisions.join(", ")];
  yield [
    "revision times",
    state.revisionTimes.map((mark) => `${mark.revision} at ${mark.timeMs}`).join(", "),
  ];
  yield ["store id", String(state.storeId)];
  for (const { id, profile, promote, isSpaceShort } of state.members)
    yield [`member ${id}`, JSON.stringify([profile?.name, profile?.clientAddress, promote, isSpaceShort])];
  const { enabled, revision, users, roles } = fromBinary(KvAuthSchema, state.auth);
  yield ["authentication", `${enabled ? "enabled" : "disabled"}, revision ${revision}`];
  for (const user of users)
    yield [`user ${user.name}`, `since ${user.since}, roles ${JSON.stringify(user.roles)}`];
  for (const { name, permissions } of roles) {
    const ranges = permissions.map(({ permType, key, rangeEnd }) => [
      permType,
      shortText(key),
      shortText(rangeEnd),
    ]);
    yield [`role ${name}`, JSON.stringify(ranges)];
  }
}

function* leaseRecords(pin: KvPin): Generator<ContentRecord> {
  for (const page of pagesOf(pin, "about", PAGE_BYTES)) {
    for (const { key, encoded } of page) {
      const kind = parseMetadataKey(key)?.kind;
      // The sessions follow the leases.
      if (kind === "session") return;
      if (kind !== "lease") continue;
      const { leaseId, ttlMs, checkpointMs = "none" } = fromBinary(KvLeaseSchema, bodyOf(encoded));
      yield [`lease ${leaseId}`, `TTL ${ttlMs} ms, checkpoint ${checkpointMs}`];
    }
  }
}
