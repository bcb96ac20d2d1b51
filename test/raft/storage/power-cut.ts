// Builds and loads disk-shim.c, and reads its journal. From that, models/cached-disk.ts computes what a power cut would leave.

import { spawnSync } from "node:child_process";
import { closeSync, fstatSync, openSync, readSync, truncateSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";

/** The message of a skipped test. */
export const NO_SHIM = "SKIPPED: a failing disk needs Linux and a C compiler";

/** Compiles the shim. Warns and returns undefined if that is impossible. A bundled program must name its source. */
export function buildShim(
  folder: string,
  source = fileURLToPath(new URL("disk-shim.c", import.meta.url)),
): string | undefined {
  const library = join(folder, "disk-shim.so");
  const built =
    process.platform === "linux"
      ? spawnSync("cc", ["-O1", "-shared", "-fPIC", "-o", library, source, "-ldl", "-lpthread"], {
          encoding: "utf8",
        })
      : undefined;
  if (built?.status === 0) return library;
  const reason =
    built === undefined ? `no shim for ${process.platform}` : (built.error?.message ?? built.stderr);
  console.warn(`${NO_SHIM} (${reason})`);
  return undefined;
}

/** Returns the environment that loads the shim for a process whose files are in `dir`. */
export function shimEnvironment(
  library: string,
  dir: string,
  more: Record<string, string>,
): NodeJS.ProcessEnv {
  // Requests through io_uring would bypass the shim.
  return { ...process.env, LD_PRELOAD: library, SHIM_DIR: dir, UV_USE_IO_URING: "0", ...more };
}

type RecordKind =
  "open" | "write" | "syncedWrite" | "truncate" | "flush" | "rename" | "unlink" | "printed" | "folder";

const KINDS: readonly RecordKind[] = [
  "open",
  "write",
  "syncedWrite",
  "truncate",
  "flush",
  "rename",
  "unlink",
  "printed",
  "folder",
];

export interface JournalRecord {
  /** The number of records before it. */
  readonly number: number;
  readonly kind: RecordKind;
  readonly file: number;
  /** For a flush, the number of records before it began. It may not cover the later ones. */
  readonly offset: number;
  readonly bytes: Buffer;
}

/** Whether this is the write to a meta page with which lmdb ends a commit. See `is_in_meta_page` in the shim. */
export function endsCommit({ offset, bytes }: JournalRecord): boolean {
  return bytes.length === 128 && (offset === 40 || offset === 4_096 + 40);
}

/** Names the writes, flushes and output lines. An unsynchronized write that ends a commit is "meta". */
export function stepsOf(records: readonly JournalRecord[]): string[] {
  return records.flatMap((record) => {
    const { kind, bytes } = record;
    if (kind === "printed") return bytes.toString().trim();
    if (kind === "write") return endsCommit(record) ? "meta" : kind;
    return kind === "flush" || kind === "syncedWrite" ? kind : [];
  });
}

const HEADER_BYTES = 20;

export function readJournal(file: string): JournalRecord[] {
  return new Journal(file).read();
}

/** Reads a journal piece by piece, while it is written. */
export class Journal {
  #position = 0;
  #records = 0;

  constructor(private readonly file: string) {}

  /** Returns the complete records since the last call. */
  read(): JournalRecord[] {
    const journal = this.#unread();
    const records: JournalRecord[] = [];
    let at = 0;
    while (at + HEADER_BYTES <= journal.length) {
      const kind = KINDS[journal.readUInt32LE(at) - 1];
      if (kind === undefined) throw new Error(`the journal is damaged at byte ${this.#position + at}`);
      const end = at + HEADER_BYTES + journal.readUInt32LE(at + 16);
      if (end > journal.length) break;
      records.push({
        number: this.#records + records.length,
        kind,
        file: journal.readUInt32LE(at + 4),
        offset: Number(journal.readBigUInt64LE(at + 8)),
        bytes: journal.subarray(at + HEADER_BYTES, end),
      });
      at = end;
    }
    this.#position += at;
    this.#records += records.length;
    return records;
  }

  /** Skips the records so far, and frees their space. Nothing may be written meanwhile. */
  discard(): void {
    this.read();
    truncateSync(this.file);
    this.#position = 0;
  }

  #unread(): Buffer {
    const descriptor = openSync(this.file, "r");
    try {
      const bytes = Buffer.allocUnsafe(fstatSync(descriptor).size - this.#position);
      return bytes.subarray(0, readSync(descriptor, bytes, 0, bytes.length, this.#position));
    } finally {
      closeSync(descriptor);
    }
  }
}
