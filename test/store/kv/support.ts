// Shared helpers for the key-value store's tests: commands, temporary folders and snapshots as bytes.

import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { AuthCommandSchema, type KvRecord, KvRecordSchema } from "../../../src/gen/records/store_pb.js";
import type { Command } from "../../../src/raft/runtime/ports/state-machine.js";
import {
  decodeResult,
  encodeAllowFormat,
  encodeAuthChange,
  encodeDelete,
  encodeSet,
} from "../../../src/store/kv/commands/kv-command.js";
import type { KvEvent, KvHistory, KvHistoryLimits } from "../../../src/store/kv/history/kv-history.js";
import { NEWEST_COMMAND_FORMAT } from "../../../src/store/kv/kv-formats.js";
import { keySpan } from "../../../src/store/kv/kv-key-range.js";
import { KvState } from "../../../src/store/kv/kv-state.js";
import type { KvStateMachine } from "../../../src/store/kv/kv-state-machine.js";
import { encodeRow } from "../../../src/store/kv/tables/buffered-table.js";
import { RECORD_CODEC } from "../../../src/store/kv/tables/codecs.js";
import { KvReader } from "../../../src/store/kv/tables/kv-reader.js";
import { RecordArena } from "../../../src/store/kv/tables/kv-record-codec.js";
import type { StoredRow } from "../../../src/store/kv/tables/rows.js";
import { finish } from "../../../src/util/work.js";
import { eventsAt } from "./read-at-once.js";

export function setCommand(index: bigint, key: string, value: string): Command {
  return { index, term: 1n, data: encodeSet(key, Buffer.from(value)) };
}

export function deleteCommand(index: bigint, key: string): Command {
  return { index, term: 1n, data: encodeDelete(key) };
}

/** Returns the command that allows the newest format. In a real cluster the leader proposes it once every member supports it. */
export function allowCommand(index: bigint): Command {
  return { index, term: 1n, data: encodeAllowFormat(NEWEST_COMMAND_FORMAT) };
}

export function authCommand(
  change: NonNullable<MessageInitShape<typeof AuthCommandSchema>["change"]>,
): Uint8Array {
  return encodeAuthChange(create(AuthCommandSchema, { change }).change);
}

/** Applies consecutive commands and returns their results. */
export async function applyAll(machine: KvStateMachine, commands: readonly Command[]) {
  const results = await machine.apply(commands, commands.at(-1)?.index ?? machine.appliedIndex);
  return results.map((bytes) => {
    const { revision, existed, rejected } = decodeResult(bytes);
    return { revision, existed, rejected };
  });
}

/** Applies a command as the next log entry. */
export async function applyOne(machine: KvStateMachine, data: Uint8Array) {
  const index = machine.appliedIndex + 1n;
  const [result = new Uint8Array()] = await machine.apply([{ index, term: 1n, data }], index);
  return decodeResult(result);
}

export function textOf(machine: KvStateMachine, key: string): string | undefined {
  const record = machine.get(key);
  return record && Buffer.from(record.value).toString();
}

export async function snapshotBytes(machine: KvStateMachine): Promise<Buffer> {
  const snapshot = await machine.snapshot();
  const chunks: Uint8Array[] = [];
  await snapshot.write(async (chunk) => {
    chunks.push(Uint8Array.from(chunk));
  });
  snapshot.release();
  return Buffer.concat(chunks);
}

/** Yields `bytes` in chunks that all reuse one buffer, which the store allows. */
export async function* inChunks(bytes: Uint8Array, chunkBytes: number): AsyncGenerator<Uint8Array> {
  const memory = new Uint8Array(chunkBytes);
  for (let offset = 0; offset < bytes.length; offset += chunkBytes) {
    const chunk = bytes.subarray(offset, offset + chunkBytes);
    memory.set(chunk);
    yield memory.subarray(0, chunk.length);
  }
}

/** Returns rows for the records table. An undefined value deletes the keys. */
export function recordRows(keys: Iterable<string>, value: string | undefined): StoredRow[] {
  const record =
    value === undefined ? undefined : create(KvRecordSchema, { value: Buffer.from(value), version: 1n });
  const arena = new RecordArena();
  return [...keys].map((key) => encodeRow(RECORD_CODEC, { key, value: record }, arena));
}

export function appendEvents(history: KvHistory, events: readonly KvEvent[]): void {
  for (const event of events) history.write(event);
  history.commit();
}

/** Returns every event that a watcher could receive. */
export function watchableEvents(history: KvHistory) {
  const revisions: string[] = [];
  for (let revision = history.floor + 1n; revision <= history.head; revision += 1n) {
    const events = eventsAt(history, revision);
    revisions.push(
      events.map(({ key, record, previous }) => `${key}: ${shown(previous)} > ${shown(record)}`).join(),
    );
  }
  return { floor: history.floor, revisions };
}

function shown(record: KvRecord | undefined): string {
  if (record === undefined) return "nothing";
  const { value, createRevision, modRevision, version, leaseId } = record;
  return `"${Buffer.from(value).toString()}" ${createRevision} ${modRevision} ${version} ${leaseId}`;
}

/** Returns the store's entries at a revision, as short strings. */
export function entriesAt(machine: KvStateMachine, revision: bigint): string[] {
  const { entries } = machine.range({
    span: keySpan(undefined),
    revision,
    limit: 1_000,
    maxBytes: 1_000_000,
    keysOnly: false,
  });
  return entries.map(({ key, value, version }) => `${key}=${Buffer.from(value).toString()} v${version}`);
}

/** Creates the store's state without a disk, for testing commands alone. */
export function memoryStore(history?: Partial<KvHistoryLimits>) {
  const state = new KvState(history);
  const all = () => [...new KvReader(state.versions).scan(keySpan(undefined))].flat();
  const records = {
    get: (key: string) => state.get(key),
    /** Adds a key without a command. */
    set: (key: string, record: KvRecord) => state.versions.write(state.revision, key, record, state.get(key)),
    get size() {
      return all().length;
    },
    [Symbol.iterator]: () =>
      all()
        .map(({ key, record }) => [key, record] as const)
        .values(),
  };
  let index = 0n;
  const apply = (data: Uint8Array, term = 1n): Uint8Array => {
    index += 1n;
    const [result = new Uint8Array()] = finish(state.apply([{ index, term, data }]));
    while (state.history.clean());
    return result;
  };
  return { state, records, apply };
}
