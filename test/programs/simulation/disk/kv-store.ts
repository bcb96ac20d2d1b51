// Replaces src/store/kv/disk/kv-store.ts. Keeps the store's tables on a simulated disk, with the same rows as in LMDB, and
// verifies them like a real file.

import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { type KvStoreState, KvStoreStateSchema } from "../../../../src/gen/records/store_pb.js";
import { verifiedBody } from "../../../../src/raft/storage/state/row-checksum.js";
import { fileFormatOf, STATE_KEY } from "../../../../src/store/kv/disk/kv-file-format.js";
import type { KvPin, PinnedRow } from "../../../../src/store/kv/disk/kv-store.js";
import { StoreFileCheck } from "../../../../src/store/kv/disk/kv-store-check.js";
import { encodeRecord, RecordArena } from "../../../../src/store/kv/tables/kv-record-codec.js";
import {
  type StoredRow,
  TABLE_NAMES,
  type TableFile,
  type TableName,
} from "../../../../src/store/kv/tables/rows.js";
import { type Bounds, binaryString, bytesOf, type Chunk } from "../../../../src/util/rows.js";
import { copyOfStore, type Disk, diskOf, type StoreImage } from "./disk.js";
import { TableImage } from "./table-image.js";

/** Far fewer than a caller asks for, so that small stores are read in several chunks too. */
const SCAN_ROWS = 7;

export class KvStore implements TableFile {
  readonly #disk: Disk;
  /** The body of each record that was read. A stored record never changes, so its checksum is verified once. */
  readonly #verified = new WeakMap<Buffer, Uint8Array>();
  summary = new StoreFileCheck("").finish();

  private constructor(readonly path: string) {
    this.#disk = diskOf(path);
  }

  static create(path: string): KvStore {
    return new KvStore(path);
  }

  static async open(path: string): Promise<KvStore> {
    const store = new KvStore(path);
    await store.#disk.pause();
    const check = new StoreFileCheck(path);
    for (const table of TABLE_NAMES) {
      for (const [key, encoded] of inOrder(store.#image(), table)) check.visit(table, bytesOf(key), encoded);
    }
    store.summary = check.finish();
    return store;
  }

  readState(): KvStoreState {
    const body = this.get("about", binaryString(STATE_KEY));
    return body === undefined
      ? create(KvStoreStateSchema)
      : { ...fromBinary(KvStoreStateSchema, body), fileFormat: 0 };
  }

  get(table: TableName, key: string): Uint8Array | undefined {
    const encoded = this.#image().get(table)?.get(key);
    if (encoded === undefined) return undefined;
    const body = this.#verified.get(encoded) ?? verifiedBody(this.path, bytesOf(key), encoded);
    this.#verified.set(encoded, body);
    return body;
  }

  scan(table: TableName, bounds: Bounds, limit: number): Chunk<Uint8Array> {
    const most = Math.min(limit, SCAN_ROWS);
    const keys =
      this.#image()
        .get(table)
        ?.firstKeys(bounds, most + 1) ?? [];
    return {
      rows: keys.slice(0, most).map((key) => ({ key, value: this.get(table, key) })),
      more: keys.length > most,
    };
  }

  scanKeys(table: TableName, bounds: Bounds, limit: number): Chunk<true> {
    const { rows, more } = this.scan(table, bounds, limit);
    return { rows: rows.map(({ key }) => ({ key, value: true })), more };
  }

  write(rows: readonly StoredRow[], state: KvStoreState): Promise<void> {
    const body = toBinary(KvStoreStateSchema, { ...state, fileFormat: fileFormatOf(state) });
    const stateRow: StoredRow = {
      table: "about",
      key: STATE_KEY,
      encoded: encodeRecord(STATE_KEY, body, new RecordArena()),
    };
    const commit = (): void => {
      const image = this.#image();
      for (const { table, key, encoded } of [...rows, stateRow]) {
        const stored = image.get(table) ?? new TableImage();
        image.set(table, stored);
        if (encoded === undefined) stored.delete(binaryString(key));
        else stored.set(binaryString(key), Buffer.from(encoded));
      }
    };
    return this.#disk.write(`the state as of ${state.appliedIndex}`, commit, undefined, "state");
  }

  pin(): KvPin {
    const pinned = copyOfStore(this.#image());
    return {
      state: this.readState(),
      page: (table, after, maxBytes) => {
        const page: PinnedRow[] = [];
        let bytes = 0;
        for (const [key, encoded] of inOrder(pinned, table)) {
          if (after !== undefined && key <= binaryString(after)) continue;
          page.push({ table, key: bytesOf(key), encoded });
          bytes += key.length + encoded.length;
          if (bytes >= maxBytes) break;
        }
        return page;
      },
      release: () => {},
    };
  }

  async close(): Promise<void> {}

  #image(): StoreImage {
    const known = this.#disk.stores.get(this.path);
    if (known !== undefined) return known;
    const image: StoreImage = new Map();
    this.#disk.stores.set(this.path, image);
    return image;
  }
}

function inOrder(image: StoreImage, table: TableName): [string, Buffer][] {
  return image.get(table)?.inOrder() ?? [];
}
