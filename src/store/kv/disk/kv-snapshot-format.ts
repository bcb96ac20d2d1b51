// The body of a snapshot: frames, each of one kind byte, payload length, CRC-32 of the payload, payload.
//
//   header   KvSnapshotHeader
//   changes  KvPastPage; the history in order, up to the revision of the header; since format version 6
//   lease    8 bytes id, the lease as it is stored (sealed); by id; since format version 3
//   session  16 bytes client id, the session as it is stored (sealed); by client id; since format version 2
//   record   2 bytes key length, key, the record as it is stored (sealed with its own checksum); in key order
//   trailer  KvSnapshotTrailer; without it the body is incomplete
//
// The same state and history give the same bytes on every node.

import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import {
  KvLeaseSchema,
  KvSessionSchema,
  KvSnapshotHeaderSchema,
  KvSnapshotTrailerSchema,
  type KvStoreState,
} from "../../../gen/records/store_pb.js";
import type { LogIndex } from "../../../raft/core/types.js";
import type { SnapshotSink } from "../../../raft/runtime/ports/snapshot-store.js";
import { FIXED_JUMP } from "../../../raft/runtime/snapshots/jump-clock.js";
import { verifiedBody } from "../../../raft/storage/state/row-checksum.js";
import { describeFault, StorageFault } from "../../../raft/storage/storage-fault.js";
import { crc32 } from "../../../util/checksum.js";
import { binaryString } from "../../../util/rows.js";
import { withSkipped } from "../commands/kv-restores.js";
import { commandFormatProblem, hasFeature } from "../kv-formats.js";
import { withoutLogins } from "../metadata/auth.js";
import {
  type MetadataKind,
  type MetadataRecord,
  metadataKey,
  parseMetadataKey,
  splitId,
} from "../metadata/kv-metadata.js";
import {
  type Change,
  type ChangePage,
  changeBytes,
  hasCapacity,
  type LogPosition,
  PAGE_CODEC,
  positionAfter,
  readPage,
  withoutPrevious,
} from "../tables/change-pages.js";
import { bodyOf, encodeRecord, RecordArena } from "../tables/kv-record-codec.js";
import type { TableName } from "../tables/rows.js";
import { MAX_STORED_KEY_BYTES } from "../tables/stored-keys.js";
import type { KvPin, PinnedRow } from "./kv-store.js";

/** Versions that do not know a command format must reject a store that may have been written in it. */
const FORMAT_VERSION = 6;
const FORMAT_VERSION_WITHOUT_HISTORY = 5;
const FORMAT_VERSION_WITH_USERS = 4;
const FORMAT_VERSION_WITHOUT_USERS = 3;
const OLDEST_FORMAT_VERSION = 1;
const HEADER = 1;
const RECORD = 2;
const TRAILER = 3;
const SESSION = 4;
const LEASE = 5;
const CHANGES = 6;
const FRAME_HEAD_BYTES = 9;
const KEY_LENGTH_BYTES = 2;
/** Larger than any record, so a greater length means that the frame is damaged. */
const MAX_FRAME_BYTES = 256 * 1024 * 1024;
const PAGE_BYTES = 512 * 1024;
/** Changes are decoded and encoded again, and may take only a few bytes each. */
const HISTORY_PAGE_BYTES = 64 * 1024;

/** Thrown for a snapshot body that is damaged, truncated or in an unsupported version. */
export class KvSnapshotInvalid extends Error {
  override readonly name = "KvSnapshotInvalid";
}

/** Thrown when the header is intact but requires a newer version. */
export class KvSnapshotTooNew extends KvSnapshotInvalid {}

/**
 * Writes the contents of `pin`. It holds about one page of rows in memory, or one row if that is larger.
 * @param historyFloor changes up to and including this revision are left out
 */
export async function writeSnapshot(pin: KvPin, historyFloor: bigint, sink: SnapshotSink): Promise<void> {
  const { state } = pin;
  const header = create(KvSnapshotHeaderSchema, { formatVersion: formatOf(state), state });
  await sink(frame(HEADER, toBinary(KvSnapshotHeaderSchema, header)));
  if (hasFeature(state.commandFormat, "multiVersion")) await writeHistory(pin, historyFloor, sink);
  const counts = { session: 0n, lease: 0n, record: 0n };
  for (const page of pagesOf(pin, "about")) {
    const frames = page.flatMap(({ key, encoded }) => {
      const name = parseMetadataKey(key);
      if (name === undefined) return [];
      counts[name.kind] += 1n;
      return frame(name.kind === "lease" ? LEASE : SESSION, Buffer.concat([name.id, encoded]));
    });
    if (frames.length > 0) await sink(Buffer.concat(frames));
  }
  for (const page of pagesOf(pin, "records")) {
    await sink(Buffer.concat(page.map(recordFrame)));
    counts.record += BigInt(page.length);
  }
  const trailer = create(KvSnapshotTrailerSchema, {
    recordCount: counts.record,
    sessionCount: counts.session,
    leaseCount: counts.lease,
  });
  checkCounts("the store", state, counts);
  await sink(frame(TRAILER, toBinary(KvSnapshotTrailerSchema, trailer)));
}

export function* pagesOf(
  pin: KvPin,
  table: TableName,
  maxBytes = PAGE_BYTES,
): Iterable<readonly PinnedRow[]> {
  let page = pin.page(table, undefined, maxBytes);
  for (let last = page.at(-1); last !== undefined; last = page.at(-1)) {
    yield page;
    page = pin.page(table, last.key, maxBytes);
  }
}

/** Divides the changes into pages again, because the pages of a file depend on when it was written and cleaned. */
async function writeHistory(pin: KvPin, floor: bigint, sink: SnapshotSink): Promise<void> {
  const { compactedRevision } = pin.state;
  let page: ChangePage = { changes: [], bytes: 0 };
  for (const rows of pagesOf(pin, "past", HISTORY_PAGE_BYTES)) {
    const frames: Buffer[] = [];
    for (const stored of rows.flatMap(changesOf)) {
      if (stored.revision <= floor) continue;
      const change = stored.revision <= compactedRevision ? withoutPrevious(stored, stored.revision) : stored;
      const bytes = changeBytes(change);
      if (page.bytes > 0 && !hasCapacity(page, bytes)) {
        frames.push(changesFrame(page));
        page = { changes: [], bytes: 0 };
      }
      page.changes.push(change);
      page.bytes += bytes;
    }
    await sink(Buffer.concat(frames));
  }
  if (page.bytes > 0) await sink(changesFrame(page));
}

function changesOf({ key, encoded }: PinnedRow): readonly Change[] {
  return PAGE_CODEC.read(bodyOf(encoded), binaryString(key)).changes;
}

function changesFrame(page: ChangePage): Buffer {
  const payload = Buffer.allocUnsafe(page.bytes);
  PAGE_CODEC.put(payload, 0, page);
  return frame(CHANGES, payload);
}

/** The contents of one frame. */
export type KvSnapshotPart =
  | { readonly kind: "header"; readonly state: KvStoreState }
  | { readonly kind: "changes"; readonly page: ChangePage }
  | { readonly kind: "row"; readonly row: PinnedRow };

/**
 * Reads a body with any chunk boundaries. It ends normally only if the header, every record and the trailer were present.
 * @throws KvSnapshotInvalid, StorageFault
 */
export async function* readSnapshot(body: AsyncIterable<Uint8Array>): AsyncGenerator<KvSnapshotPart> {
  let state: KvStoreState | undefined;
  const counts = { session: 0n, lease: 0n, record: 0n };
  let lastKey: Uint8Array = Buffer.alloc(0);
  let lastAboutKey: Uint8Array = Buffer.alloc(0);
  let nextChange: LogPosition | undefined;
  let trailer = false;
  for await (const { kind, payload } of frames(body)) {
    if (trailer) throw new KvSnapshotInvalid("the snapshot has data after its trailer");
    if ((kind === HEADER) !== (state === undefined)) {
      throw new KvSnapshotInvalid("the snapshot must have one header, at its beginning");
    }
    if (kind === HEADER) {
      state = readHeader(payload);
      yield { kind: "header", state };
    } else if (kind === CHANGES) {
      const page = readPage(payload, nextChange ?? { revision: 0n, position: 0 });
      for (const change of page.changes) {
        const step = change.revision - (nextChange?.revision ?? change.revision);
        if (step < 0n || step > 1n) throw new KvSnapshotInvalid("the snapshot's history has a gap");
        nextChange = positionAfter(change);
      }
      yield { kind: "changes", page };
    } else if (kind === SESSION || kind === LEASE) {
      const record = readMetadata(kind === LEASE ? "lease" : "session", payload);
      const key = metadataKey(record);
      if (counts.record > 0n || Buffer.compare(lastAboutKey, key) >= 0) {
        throw new KvSnapshotInvalid(
          "the snapshot's leases and sessions are not in order, before its records",
        );
      }
      lastAboutKey = key;
      counts[record.kind] += 1n;
      yield { kind: "row", row: { table: "about", key, encoded: record.encoded } };
    } else if (kind === RECORD) {
      const record = readRecord(payload);
      if (Buffer.compare(lastKey, record.key) >= 0) {
        throw new KvSnapshotInvalid("the snapshot's records are not in key order");
      }
      lastKey = record.key;
      counts.record += 1n;
      yield { kind: "row", row: record };
    } else if (kind === TRAILER) {
      trailer = true;
      if (nextChange !== undefined && nextChange.revision !== state?.revision) {
        throw new KvSnapshotInvalid("the snapshot's history does not end at its revision");
      }
      checkCounts("the end of the snapshot", fromBinary(KvSnapshotTrailerSchema, payload), counts);
      if (state !== undefined) checkCounts("the snapshot", state, counts);
    } else {
      throw new KvSnapshotInvalid(
        `the snapshot holds a frame of unknown kind ${kind}: written by a newer version?`,
      );
    }
  }
  if (!trailer) throw new KvSnapshotInvalid("the snapshot ends before its trailer");
}

/** Describes the first damage in a body. A format that is too new is no damage, and is reported when the body is restored. */
export async function findSnapshotDamage(body: AsyncIterable<Uint8Array>): Promise<string | undefined> {
  try {
    for await (const _ of readSnapshot(body));
    return undefined;
  } catch (error) {
    if (error instanceof KvSnapshotTooNew) return undefined;
    if (error instanceof KvSnapshotInvalid) return error.message;
    if (error instanceof StorageFault) return describeFault(error);
    throw error;
  }
}

/** Whether a snapshot with this index can hold a state that names `savedAt`. Version 0.15.0 has jumped without changing that. */
export function isIndexOfState(index: LogIndex, savedAt: LogIndex): boolean {
  return index === savedAt || index >= savedAt + FIXED_JUMP;
}

/**
 * Rewrites a snapshot body for a store that is restored from it. The old store kept running after the snapshot, so its clients
 * know revisions and changes that the new one never had. Therefore:
 * - The revision continues at the new index, which is more than the old store can have used.
 * - Sessions move with the index, so that they do not count as idle.
 * - The history is dropped, so that a client with an earlier revision must read again.
 * - Leases cannot be renewed, so that their holders notice too.
 * - Logins end, because a change that ended one may be lost, or its revision may be reused.
 *
 * Command format 1 has no users and skips no revision, and leases stay unchanged before format 4.
 *
 * @param index the log index at which the new store continues
 */
export async function* bodyForNewStore(
  body: AsyncIterable<Uint8Array>,
  index: LogIndex,
): AsyncGenerator<Uint8Array> {
  const arena = new RecordArena();
  let endsLeases = false;
  let skippedIndexes = 0n;
  /** The buffered part of the next frame. Undefined once no further frame needs changing. */
  let head: Buffer | undefined = Buffer.alloc(0);
  for await (const chunk of body) {
    if (head === undefined) {
      yield chunk;
      continue;
    }
    head = Buffer.concat([head, chunk]);
    while (head !== undefined && head.length >= FRAME_HEAD_BYTES) {
      const end: number = FRAME_HEAD_BYTES + head.readUInt32BE(1);
      if (head.length < end) break;
      const kind = head.readUInt8(0);
      const payload = head.subarray(FRAME_HEAD_BYTES, end);
      if (kind === HEADER) {
        const header = fromBinary(KvSnapshotHeaderSchema, payload);
        endsLeases = hasFeature(header.state?.commandFormat ?? 0, "linkedSessions");
        skippedIndexes = index - (header.state?.appliedIndex ?? 0n);
        if (header.state !== undefined) stateForNewStore(header.state, index);
        yield frame(HEADER, toBinary(KvSnapshotHeaderSchema, header));
      } else if (kind === LEASE) {
        yield frame(LEASE, endsLeases ? restoredLease(payload, arena) : payload);
      } else if (kind === SESSION) {
        yield frame(SESSION, movedSession(payload, skippedIndexes, arena));
      } else if (kind !== CHANGES) {
        yield head;
        head = undefined;
        break;
      }
      head = head.subarray(end);
    }
  }
}

function stateForNewStore(state: KvStoreState, index: LogIndex): void {
  state.appliedIndex = index;
  if (state.commandFormat <= 1) return;
  state.auth = withoutLogins(state.auth);
  state.members = [];
  state.revisionTimes = [];
  const last = state.revision;
  // A store that was imported from etcd may have any revision.
  state.revision = last < index ? index : last + index;
  if (hasFeature(state.commandFormat, "linkedSessions"))
    state.restoredRevisions = withSkipped(state.restoredRevisions, last, state.revision);
}

function movedSession(payload: Buffer, skippedIndexes: bigint, arena: RecordArena): Buffer {
  const { id, encoded } = readMetadata("session", payload);
  const key = metadataKey({ kind: "session", id });
  const session = fromBinary(KvSessionSchema, verifiedBody("the snapshot", key, encoded));
  session.lastIndex += skippedIndexes;
  return Buffer.concat([id, encodeRecord(key, toBinary(KvSessionSchema, session), arena)]);
}

function restoredLease(payload: Buffer, arena: RecordArena): Buffer {
  const { id, encoded } = readMetadata("lease", payload);
  const key = metadataKey({ kind: "lease", id });
  const lease = fromBinary(KvLeaseSchema, verifiedBody("the snapshot", key, encoded));
  lease.restored = true;
  // Its holder may have renewed it after the backup was taken.
  delete lease.checkpointMs;
  return Buffer.concat([id, encodeRecord(key, toBinary(KvLeaseSchema, lease), arena)]);
}

function formatOf({ commandFormat, auth }: KvStoreState): number {
  if (hasFeature(commandFormat, "multiVersion")) return FORMAT_VERSION;
  if (hasFeature(commandFormat, "linkedSessions")) return FORMAT_VERSION_WITHOUT_HISTORY;
  const mayHaveUsers = hasFeature(commandFormat, "authChanges") || auth.length > 0;
  return mayHaveUsers ? FORMAT_VERSION_WITH_USERS : FORMAT_VERSION_WITHOUT_USERS;
}

function readHeader(payload: Buffer): KvStoreState {
  const { formatVersion, state } = fromBinary(KvSnapshotHeaderSchema, payload);
  const isKnown = formatVersion >= OLDEST_FORMAT_VERSION && formatVersion <= FORMAT_VERSION;
  if (!isKnown || state === undefined) {
    const problem = `the snapshot has format version ${formatVersion}, this program reads ${OLDEST_FORMAT_VERSION} to ${FORMAT_VERSION}`;
    throw formatVersion > FORMAT_VERSION ? new KvSnapshotTooNew(problem) : new KvSnapshotInvalid(problem);
  }
  const problem = commandFormatProblem(state.commandFormat);
  if (problem !== undefined) throw new KvSnapshotTooNew(`the snapshot cannot be used here: ${problem}`);
  return state;
}

function readRecord(payload: Buffer): PinnedRow {
  const keyBytes = payload.length < KEY_LENGTH_BYTES ? 0 : payload.readUInt16BE(0);
  const key = payload.subarray(KEY_LENGTH_BYTES, KEY_LENGTH_BYTES + keyBytes);
  if (key.length === 0 || key.length !== keyBytes || keyBytes > MAX_STORED_KEY_BYTES) {
    throw new KvSnapshotInvalid("the snapshot holds a record without a valid key");
  }
  const encoded = payload.subarray(KEY_LENGTH_BYTES + keyBytes);
  verifiedBody("the snapshot", key, encoded);
  return { table: "records", key, encoded };
}

function readMetadata(kind: MetadataKind, payload: Buffer): MetadataRecord {
  const parts = splitId(kind, payload);
  if (parts === undefined) throw new KvSnapshotInvalid(`the snapshot holds a ${kind} without a valid id`);
  const [id, encoded] = parts;
  const record = { kind, id, encoded };
  verifiedBody("the snapshot", metadataKey(record), encoded);
  return record;
}

function checkCounts(
  source: string,
  announced: Pick<KvStoreState, "recordCount" | "sessionCount" | "leaseCount">,
  found: Readonly<Record<MetadataKind | "record", bigint>>,
): void {
  const expected = [announced.recordCount, announced.sessionCount, announced.leaseCount];
  const there = [found.record, found.session, found.lease];
  if (expected.every((count, at) => count === there[at])) return;
  const [a, b] = [expected, there].map(([r, s, l]) => `${r} records, ${s} sessions and ${l} leases`);
  throw new KvSnapshotInvalid(`${source} announces ${a}; the snapshot holds ${b}`);
}

function recordFrame({ key, encoded }: PinnedRow): Buffer {
  const keyLength = Buffer.alloc(KEY_LENGTH_BYTES);
  keyLength.writeUInt16BE(key.length);
  return frame(RECORD, Buffer.concat([keyLength, key, encoded]));
}

function frame(kind: number, payload: Uint8Array): Buffer {
  const bytes = Buffer.allocUnsafe(FRAME_HEAD_BYTES + payload.length);
  bytes.writeUInt8(kind, 0);
  bytes.writeUInt32BE(payload.length, 1);
  bytes.writeUInt32BE(crc32(payload), 5);
  bytes.set(payload, FRAME_HEAD_BYTES);
  return bytes;
}

async function* frames(
  body: AsyncIterable<Uint8Array>,
): AsyncGenerator<{ readonly kind: number; readonly payload: Buffer }> {
  let parts: Uint8Array[] = [];
  let available = 0;
  let needed = FRAME_HEAD_BYTES;
  for await (const chunk of body) {
    available += chunk.length;
    if (available < needed) {
      // Copy it, because the next chunk may reuse the same memory.
      parts.push(Buffer.from(chunk));
      continue;
    }
    let bytes = Buffer.concat([...parts, chunk]);
    for (;;) {
      needed = FRAME_HEAD_BYTES;
      if (bytes.length < needed) break;
      const length = bytes.readUInt32BE(1);
      if (length > MAX_FRAME_BYTES)
        throw new KvSnapshotInvalid("the snapshot is damaged: a frame is too long");
      needed += length;
      if (bytes.length < needed) break;
      const payload = bytes.subarray(FRAME_HEAD_BYTES, needed);
      if (crc32(payload) !== bytes.readUInt32BE(5)) {
        throw new KvSnapshotInvalid("the snapshot is damaged: a frame fails its checksum");
      }
      yield { kind: bytes.readUInt8(0), payload };
      bytes = bytes.subarray(needed);
    }
    parts = [bytes];
    available = bytes.length;
  }
  if (available > 0) throw new KvSnapshotInvalid("the snapshot ends in the middle of a frame");
}
