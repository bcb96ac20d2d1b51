// The frames of a snapshot body. They are built by hand, to match members and backups of other versions.

import { setImmediate as nextTurn } from "node:timers/promises";
import { crc32 } from "node:zlib";
import { create, fromBinary, type MessageInitShape, toBinary } from "@bufbuild/protobuf";
import { describe, expect, test } from "vitest";
import {
  KvLeaseSchema,
  KvSnapshotHeaderSchema,
  KvSnapshotTrailerSchema,
  KvStoreStateSchema,
} from "../../../../src/gen/records/store_pb.js";
import { withSkipped } from "../../../../src/store/kv/commands/kv-restores.js";
import {
  bodyForNewStore,
  KvSnapshotInvalid,
  KvSnapshotTooNew,
  readSnapshot,
  writeSnapshot,
} from "../../../../src/store/kv/disk/kv-snapshot-format.js";
import type { KvPin } from "../../../../src/store/kv/disk/kv-store.js";
import { NEWEST_COMMAND_FORMAT } from "../../../../src/store/kv/kv-formats.js";
import { inChunks } from "../support.js";

type State = MessageInitShape<typeof KvStoreStateSchema>;

const [HEADER, RECORD, TRAILER, SESSION, LEASE] = [1, 2, 3, 4, 5];
const COUNTS = { recordCount: 2n, sessionCount: 1n, leaseCount: 1n };

function bigEndian(value: number, bytes: number): Buffer {
  const encoded = Buffer.alloc(bytes);
  encoded.writeUIntBE(value, 0, bytes);
  return encoded;
}

function frame(kind: number, ...parts: readonly Uint8Array[]): Buffer {
  const payload = Buffer.concat(parts);
  return Buffer.concat([
    Buffer.of(kind),
    bigEndian(payload.length, 4),
    bigEndian(crc32(payload), 4),
    payload,
  ]);
}

function sealed(key: Uint8Array, body: Uint8Array = Buffer.from("body")): Buffer {
  return Buffer.concat([bigEndian(crc32(Buffer.concat([key, body])), 4), body]);
}

function header(state: State = COUNTS, formatVersion = 3): Buffer {
  return frame(
    HEADER,
    toBinary(KvSnapshotHeaderSchema, create(KvSnapshotHeaderSchema, { formatVersion, state })),
  );
}

function trailer(counts: Partial<typeof COUNTS> = COUNTS): Buffer {
  return frame(TRAILER, toBinary(KvSnapshotTrailerSchema, create(KvSnapshotTrailerSchema, counts)));
}

function storedRecord(name: string) {
  const key = Buffer.from(name);
  return { key, encoded: sealed(key) };
}

function record(name: string, sealedFor = name): Buffer {
  return frame(RECORD, bigEndian(name.length, 2), Buffer.from(name), storedRecord(sealedFor).encoded);
}

function storedMetadata(kind: "lease" | "session", byte: number) {
  const id = Buffer.alloc(kind === "lease" ? 8 : 16, byte);
  const body = toBinary(KvLeaseSchema, create(KvLeaseSchema, { ttlMs: 1_000n }));
  return { kind, id, encoded: sealed(Buffer.concat([Buffer.from(`${kind}/`), id]), body) };
}

function metadata(kind: "lease" | "session", byte = 1, sealedFor = byte): Buffer {
  const { id } = storedMetadata(kind, byte);
  return frame(kind === "lease" ? LEASE : SESSION, id, storedMetadata(kind, sealedFor).encoded);
}

const recordRow = (name: string) => ({ table: "records", ...storedRecord(name) }) as const;

function metadataRow(kind: "lease" | "session") {
  const { id, encoded } = storedMetadata(kind, 1);
  return { table: "about", key: Buffer.concat([Buffer.from(`${kind}/`), id]), encoded } as const;
}

const CONTENT = [metadata("lease"), metadata("session"), record("a"), record("b")];
const WHOLE = [header(), ...CONTENT, trailer()];

const bodyOf = (frames: readonly Buffer[], chunkBytes = 16) => inChunks(Buffer.concat(frames), chunkBytes);

async function partsOf(body: AsyncIterable<Uint8Array>) {
  const parts = [];
  for await (const part of readSnapshot(body)) parts.push(part);
  return parts;
}

describe("writing", () => {
  /** Returns a pin that holds `CONTENT`, with one record per page. */
  function pinOf(state: State): KvPin {
    const rows = [metadataRow("lease"), metadataRow("session"), recordRow("a"), recordRow("b")];
    return {
      state: create(KvStoreStateSchema, state),
      page: (table, after = Buffer.alloc(0)) =>
        rows.filter((row) => row.table === table && row.key.compare(after) > 0).slice(0, 1),
      release: () => {},
    };
  }

  test("waits for each frame to be consumed, including the last", async () => {
    const steps: string[] = [];
    await writeSnapshot(pinOf(COUNTS), 0n, async (chunk) => {
      steps.push(Buffer.from(chunk).toString("hex"));
      await nextTurn();
      steps.push("taken");
    });
    expect(steps).toEqual(WHOLE.flatMap((each) => [each.toString("hex"), "taken"]));
  });

  test.each(Object.keys(COUNTS))("writes no trailer if the store's %s is wrong", async (count) => {
    const kinds: unknown[] = [];
    const written = writeSnapshot(
      pinOf({ ...COUNTS, [count]: 7n }),
      0n,
      async ([kind]) => void kinds.push(kind),
    );
    await expect(written).rejects.toThrow(
      /^the store announces .*7.*holds 2 records, 1 sessions and 1 leases/,
    );
    expect(kinds).not.toContain(TRAILER);
  });
});

describe("reading", () => {
  test.each([1, 2, 3, 4, 5, 6])("accepts format version %i", async (version) => {
    expect(await partsOf(bodyOf([header(COUNTS, version), ...CONTENT, trailer()]))).toEqual([
      { kind: "header", state: create(KvStoreStateSchema, COUNTS) },
      { kind: "row", row: metadataRow("lease") },
      { kind: "row", row: metadataRow("session") },
      { kind: "row", row: recordRow("a") },
      { kind: "row", row: recordRow("b") },
    ]);
  });

  test("accepts a key of the maximum length", async () => {
    const counts = { recordCount: 1n };
    const key = "k".repeat(1_952);
    const [, part] = await partsOf(bodyOf([header(counts), record(key), trailer(counts)], 1_000));
    expect(part).toEqual({ kind: "row", row: recordRow(key) });
  });

  const wrongChecksum = Buffer.concat([record("a").subarray(0, -1), Buffer.from("?")]);
  const endless = Buffer.concat([Buffer.of(RECORD), bigEndian(2 ** 31, 4), bigEndian(0, 4)]);
  const NO_ORDER = "leases and sessions are not in order, before its records";

  test.each<[string, readonly Buffer[], string]>([
    ["nothing", [], "ends before its trailer"],
    ["no header", WHOLE.slice(1), "must have one header"],
    ["two headers", [header(), ...WHOLE], "must have one header"],
    ["a header without a version", [header(COUNTS, 0)], "has format version 0, this program reads 1 to 6"],
    ["a header without a state", [frame(HEADER, Buffer.of(8, 3))], "has format version 3"],
    ["no trailer", WHOLE.slice(0, -1), "ends before its trailer"],
    ["two trailers", [...WHOLE, trailer()], "has data after its trailer"],
    ["a record after its trailer", [...WHOLE, record("c")], "has data after its trailer"],
    ["a byte after its trailer", [...WHOLE, Buffer.of(0)], "ends in the middle of a frame"],
    ["a frame of an unknown kind", [header(), frame(7), ...WHOLE.slice(1)], "frame of unknown kind 7"],
    ["a corrupt frame", [header(), wrongChecksum], "a frame fails its checksum"],
    ["an oversized frame", [header(), endless], "a frame is too long"],
    ["records out of order", [header(), record("b"), record("a")], "not in key order"],
    ["a duplicate record", [header(), record("a"), record("a")], "not in key order"],
    ["a record of one byte", [header(), frame(RECORD, Buffer.of(0))], "without a valid key"],
    ["an empty key", [header(), record("")], "without a valid key"],
    ["an overlong key", [header(), record("k".repeat(1_953))], "without a valid key"],
    ["a truncated key", [header(), frame(RECORD, bigEndian(2, 2), Buffer.from("k"))], "without a valid key"],
    ["leases out of order", [header(), metadata("lease", 2), metadata("lease", 1)], NO_ORDER],
    ["a duplicate session", [header(), metadata("session"), metadata("session")], NO_ORDER],
    ["a lease after a session", [header(), metadata("session"), metadata("lease", 2)], NO_ORDER],
    ["a session after a record", [header(), record("a"), metadata("session")], NO_ORDER],
    ["a lease that has only an id", [header(), frame(LEASE, Buffer.alloc(8))], "a lease without a valid id"],
    [
      "a session that has only an id",
      [header(), frame(SESSION, Buffer.alloc(16))],
      "a session without a valid id",
    ],
    ...Object.keys(COUNTS).flatMap((count): [string, Buffer[], string][] => {
      const wrong = { ...COUNTS, [count]: 7n };
      return [
        [`a wrong ${count} in its header`, [header(wrong), ...CONTENT, trailer()], "the snapshot announces"],
        [`a wrong ${count} at its end`, [header(), ...CONTENT, trailer(wrong)], "the end of the snapshot"],
      ];
    }),
  ])("rejects a body with %s", async (_, frames, problem) => {
    const reading = partsOf(bodyOf(frames));
    await expect(reading).rejects.toThrow(problem);
    await expect(reading).rejects.toBeInstanceOf(KvSnapshotInvalid);
    await expect(reading).rejects.not.toBeInstanceOf(KvSnapshotTooNew);
  });

  test.each([
    ["record", record("a", "b")],
    ["lease", metadata("lease", 1, 2)],
    ["session", metadata("session", 1, 2)],
  ])("rejects a %s that was corrupted before it was framed", async (_, damaged) => {
    await expect(partsOf(bodyOf([header(), damaged]))).rejects.toMatchObject({ code: "checksum" });
  });

  test.each([
    ["frames", header(COUNTS, 7)],
    ["commands", header({ commandFormat: NEWEST_COMMAND_FORMAT + 1 }, 5)],
  ])("reports %s of a newer version as too new, not as damaged", async (_, first) => {
    await expect(partsOf(bodyOf([first]))).rejects.toBeInstanceOf(KvSnapshotTooNew);
  });
});

describe("bodyForNewStore", () => {
  const SKIPPED = 1_800_000_000_000_000n;

  test.each([
    { commandFormat: 0, revision: 7n, restoredRevisions: [], restored: false },
    { commandFormat: 1, revision: 7n, restoredRevisions: [], restored: false },
    { commandFormat: 2, revision: SKIPPED, restoredRevisions: [], restored: false },
    { commandFormat: 3, revision: SKIPPED, restoredRevisions: [], restored: false },
    { commandFormat: 4, revision: SKIPPED, restoredRevisions: withSkipped([], 7n, SKIPPED), restored: true },
  ])(
    "converts as versions with command format $commandFormat do, for any chunk size",
    async ({ restored, ...started }) => {
      const counts = { ...COUNTS, leaseCount: 2n };
      const first = header({ ...counts, commandFormat: started.commandFormat, revision: 7n });
      const frames = [first, metadata("lease", 0), ...CONTENT, trailer(counts)];
      for (const chunkBytes of [1, 10, first.length, 1_000]) {
        const [head, ...rest] = await partsOf(bodyForNewStore(bodyOf(frames, chunkBytes), SKIPPED));
        expect(head).toEqual({
          kind: "header",
          state: create(KvStoreStateSchema, { ...counts, ...started, appliedIndex: SKIPPED }),
        });
        const stored = rest.flatMap((part) => (part.kind === "row" ? [part.row] : []));
        for (const { encoded } of stored.slice(0, 2)) {
          expect(fromBinary(KvLeaseSchema, encoded.subarray(4))).toMatchObject({ ttlMs: 1_000n, restored });
        }
        expect(stored[2]?.key).toEqual(metadataRow("session").key);
        expect(stored.slice(3)).toEqual([recordRow("a"), recordRow("b")]);
      }
    },
  );
});
