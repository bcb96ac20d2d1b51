// When any part of the file is damaged, the inspector never claims more than can be known, and shows unaffected groups exactly as
// before.

import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { loadLogFile } from "../../../../src/raft/storage/log/loading/load-log.js";
import { readGroupKey } from "../../../../src/raft/storage/log/records/group-keys.js";
import { readEntryKey } from "../../../../src/raft/storage/log/records/keys.js";
import { StorageFault } from "../../../../src/raft/storage/storage-fault.js";
import { LogInspector } from "../../../../src/raft/storage/tools/inspect-log.js";
import type { EntryStanding } from "../../../../src/raft/storage/tools/log-items.js";
import { verifyLog } from "../../../../src/raft/storage/tools/verify-log.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { damaged, recordsIn } from "../stored-records.js";
import { entriesOf, openGroup, openGroups, writeOf } from "../support.js";

/** Groups 6 and 7 differ by one bit, so a damaged key may belong to the other group. */
const GROUPS = [0n, 6n, 7n];
const PAGE_BYTES = 4096;
const META_PAGES = 2;
/** The offset at which the group ID ends in an entry's key. */
const GROUP_ENDS_AT = 17;

/** Standings that may be reported instead, since the surviving commit index may be an older one. */
const LESS_CERTAIN: Readonly<Record<EntryStanding, readonly EntryStanding[]>> = {
  committed: ["uncommitted", "unknown"],
  uncommitted: ["unknown"],
  leftover: ["unknown"],
  unknown: [],
};

const LONGEST_RUN = 4;

interface Shown {
  /** Keyed by index and term. */
  readonly entries: ReadonlyMap<string, EntryStanding>;
  readonly problems: readonly string[];
}

async function inspect(file: string, group: bigint): Promise<Shown> {
  const inspector = await LogInspector.open(file, { group, exclusive: true });
  try {
    const entries = new Map<string, EntryStanding>();
    const problems = inspector.problems.map(({ place }) => place);
    for (const item of inspector.items()) {
      if (item.kind === "damage") problems.push(item.place);
      else entries.set(`${item.entry.index}/${item.entry.term}`, item.standing);
    }
    return { entries, problems };
  } finally {
    await inspector.close();
  }
}

/** Creates a multi-page file whose groups have leftovers from replaced and compacted entries. */
async function usedFile(): Promise<string> {
  const dir = temporaryFolder();
  const logs = await openGroups(dir, { compactFileBytes: Number.POSITIVE_INFINITY });
  for (const groupId of GROUPS) {
    const log = await openGroup(logs, groupId);
    await log.append(writeOf(entriesOf(2, 5, 1, 700), 3));
    await log.append(writeOf(entriesOf(5, 6, 2, 700), 4, 2));
    await log.compact(2n);
  }
  await logs.close();
  return join(dir, "raft.mdb");
}

function faultOf(error: unknown): StorageFault {
  if (error instanceof StorageFault) return error;
  throw error;
}

interface Damage {
  readonly what: string;
  readonly bytes: Buffer;
  /** The group whose data is damaged, or undefined if it could be any. */
  readonly owner?: bigint | undefined;
}

/** Returns a copy with a changed first byte in this key. That byte distinguishes records from entries. */
function withoutKind(file: Buffer, key: Buffer): Buffer {
  const bytes = Buffer.from(file);
  for (let at = file.indexOf(key); at >= 0; at = file.indexOf(key, at + 1)) bytes[at] = (key[0] ?? 0) ^ 1;
  return bytes;
}

/** Yields separate damage to each value, each entry key and each page. */
function* damagesTo(path: string): Generator<Damage> {
  const intact = readFileSync(path);
  for (const { name, key, value } of recordsIn(path)) {
    const found = readGroupKey(key);
    const owner = found?.groupId ?? 0n;
    const what = JSON.stringify(name);
    if (value.length > 0) yield { what, bytes: damaged(intact, value), owner };
    if (found?.kind === "entry" || readEntryKey(key) !== undefined)
      yield { what: `the index in ${what}`, bytes: damaged(intact, key), owner };
    if (found !== undefined) yield { what: `the kind of ${what}`, bytes: withoutKind(intact, key) };
    if (found?.kind === "entry") {
      yield { what: `the group in ${what}`, bytes: damaged(intact, key.subarray(0, GROUP_ENDS_AT)), owner };
    }
  }
  for (let at = META_PAGES * PAGE_BYTES; at < intact.length; at += PAGE_BYTES) {
    yield { what: `page ${at / PAGE_BYTES}`, bytes: Buffer.from(intact).fill(0xff, at, at + PAGE_BYTES) };
  }
}

/** Damages the keys of all group records, so that the file no longer lists its groups. */
function withoutGroups(path: string): Damage {
  const keys = recordsIn(path).flatMap(({ key }) => (readGroupKey(key)?.kind === "record" ? [key] : []));
  return { what: "the keys of all groups' records", bytes: keys.reduce(withoutKind, readFileSync(path)) };
}

test("a range shows only the group's entries, including dead ones", async () => {
  const inspector = await LogInspector.open(await usedFile(), { group: 6n });
  const shown = (from?: bigint, to?: bigint) =>
    [...inspector.items({ from, to })].map((item) =>
      item.kind === "entry" ? `${item.entry.index}/${item.entry.term} ${item.standing}` : item.place,
    );
  expect(shown(5n, 5n)).toEqual(["5/1 leftover", "5/2 uncommitted"]);
  expect(shown(5n)).toEqual(["5/1 leftover", "5/2 uncommitted", "6/2 uncommitted"]);
  expect(shown(undefined, 3n)).toEqual(["2/1 leftover", "3/1 committed"]);
  await inspector.close();
});

test("the error for an unknown group lists up to ten groups and counts the rest", async () => {
  const dir = temporaryFolder();
  const logs = await openGroups(dir);
  const ids = Array.from({ length: 12 }, (_, at) => BigInt(at + 1));
  const messages: string[] = [];
  for (const groupId of ids) {
    await openGroup(logs, groupId);
    const error: unknown = await LogInspector.open(dir, { group: 99n }).catch((fault: unknown) => fault);
    messages.push(faultOf(error).message.split("; ").at(-1) ?? "");
  }
  const ten = "it has group 0, and 1, 2, 3, 4, 5, 6, 7, 8, 9, 10";
  expect([messages[0], ...messages.slice(9)]).toEqual([
    "it has group 0, and 1",
    ten,
    `${ten} and 1 more`,
    `${ten} and 2 more`,
  ]);
});

test("damage never makes an entry appear more certain than it is", async () => {
  const whole = await usedFile();
  const file = join(temporaryFolder(), "raft.mdb");
  const intact = await Promise.all(
    GROUPS.map(async (group) => ({ group, known: (await inspect(whole, group)).entries })),
  );
  expect(new Set(intact.at(-1)?.known.values())).toEqual(new Set(["leftover", "committed", "uncommitted"]));
  for (const { what, bytes, owner } of damagesTo(whole)) {
    writeFileSync(file, bytes);
    for (const { group, known } of intact) {
      const place = `group ${group}, with damage to ${what}`;
      const shown = await inspect(file, group).catch(faultOf);
      if (shown instanceof StorageFault) {
        // None of the group's data is reachable, which must not be reported as an empty group.
        expect([owner, shown.code], place).toEqual([undefined, "corrupt"]);
        continue;
      }
      const { entries, problems } = shown;
      if (owner !== undefined && owner !== group) expect(entries, place).toEqual(known);
      if (owner === group) {
        expect(problems, place).not.toEqual([]);
        expect(entries.size, place).toBeGreaterThanOrEqual(known.size - LONGEST_RUN);
      }
      for (const [entry, standing] of entries) {
        const is = known.get(entry) ?? "unknown";
        expect([is, ...LESS_CERTAIN[is]], `${entry} of ${place}`).toContain(standing);
      }
    }
  }
});

test("verifyLog finds a problem in every file that a node rejects in whole or part", async () => {
  const whole = await usedFile();
  const file = join(temporaryFolder(), "raft.mdb");
  const problemsOf = async (bytes: Buffer): Promise<number> => {
    writeFileSync(file, bytes);
    const inspector = await LogInspector.open(file, { exclusive: true }).catch(faultOf);
    if (inspector instanceof StorageFault) return 1;
    try {
      return (await verifyLog(inspector)).problemCount;
    } finally {
      await inspector.close();
    }
  };
  expect(await problemsOf(readFileSync(whole))).toBe(0);
  let refused = 0;
  for (const { what, bytes } of [...damagesTo(whole), withoutGroups(whole)]) {
    writeFileSync(file, bytes);
    const loaded = await loadLogFile(file).catch(faultOf);
    const found = loaded instanceof StorageFault ? [loaded] : [...loaded.groups.values()];
    if (!found.some((group) => group instanceof StorageFault)) continue;
    refused += 1;
    expect(await problemsOf(bytes), what).toBeGreaterThan(0);
  }
  expect(refused).toBeGreaterThan(20);
});
