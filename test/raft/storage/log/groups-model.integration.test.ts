// Compares a folder's groups with a plain map as they are created, appended to, compacted, damaged and removed. The folder is
// reopened after every step. Uses real files, with a quota so small that dead entries must be deleted immediately.

import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import * as fc from "fast-check";
import { expect, test } from "vitest";
import type { MembershipRecord } from "../../../../src/gen/records/raft_pb.js";
import type { GroupLog } from "../../../../src/raft/storage/group-log.js";
import type { GroupLogs } from "../../../../src/raft/storage/group-logs.js";
import { SnapshotFiles } from "../../../../src/raft/storage/snapshots/snapshot-files.js";
import { propertyRuns } from "../../../support/property.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { contents, entriesOf, MEMBERS, numbered, openGroups, writeOf } from "../support.js";

const SPACE = { quotaBytes: 1, minFreeBytes: 0, reserveBytes: 0 };
const CONCURRENT_GROUPS = 3;

const KINDS = ["append", "append", "append", "replace", "cut", "damage", "remove", "compact file"] as const;

interface Step {
  readonly nth: number;
  readonly kind: (typeof KINDS)[number];
  readonly size: number;
}

const step: fc.Arbitrary<Step> = fc.record({
  nth: fc.nat(CONCURRENT_GROUPS - 1),
  kind: fc.constantFrom(...KINDS),
  size: fc.integer({ min: 1, max: 20 }),
});

/** A group's expected first index and entries. */
interface Model {
  readonly first: number;
  readonly entries: readonly string[];
  readonly term: number;
}

const NEW: Model = { first: 2, entries: [], term: 1 };

/** Returns members whose addresses identify the group's records in the file. */
function membersOf(groupId: bigint): MembershipRecord {
  return { ...MEMBERS, addresses: MEMBERS.addresses.map((each) => ({ ...each, address: textOf(groupId) })) };
}

function textOf(groupId: bigint): string {
  return `members-of-${groupId}.`;
}

class Folder {
  readonly #groups = new Map<bigint, Model | "checksum" | "removed">();

  /** IDs of the groups in use. A removed group is replaced by a new one. */
  readonly #ids = Array.from({ length: CONCURRENT_GROUPS }, (_, nth) => BigInt(nth + 1));

  private constructor(
    private readonly dir: string,
    private readonly snapshots: SnapshotFiles,
    private logs: GroupLogs,
  ) {}

  static async begin(): Promise<Folder> {
    const dir = temporaryFolder();
    const snapshots = await SnapshotFiles.open(join(dir, "snapshots"));
    return new Folder(dir, snapshots, await openGroups(dir, { space: SPACE }));
  }

  async run({ nth, kind, size }: Step): Promise<void> {
    const groupId = this.#ids[nth] ?? 1n;
    const model = this.#groups.get(groupId) ?? NEW;
    if (kind === "compact file") await this.logs.compactFile();
    else if (kind === "remove") {
      await this.logs.removeGroup(groupId);
      // Removing an unknown group does nothing, and leaves its ID free.
      if (this.#groups.has(groupId)) {
        expect(this.logs.stats().garbageKeys).toBe(0);
        this.#groups.set(groupId, "removed");
        this.#ids[nth] = groupId + BigInt(CONCURRENT_GROUPS);
      }
    } else if (typeof model === "string") {
      await expect(this.#open(groupId)).rejects.toMatchObject({ code: model });
    } else if (kind === "damage") {
      if (this.#groups.has(groupId)) await this.#damage(groupId);
    } else this.#groups.set(groupId, await this.#change(await this.#open(groupId), model, kind, size));
    await this.#reopen();
  }

  async #change(log: GroupLog, model: Model, kind: Step["kind"], size: number): Promise<Model> {
    const { first, entries } = model;
    const last = first + entries.length - 1;
    if (kind === "cut") {
      const gone = Math.min(size, entries.length);
      await log.append(writeOf([], first + gone - 1, model.term));
      await log.compact(BigInt(first + gone - 1));
      if (gone > 0) expect(log.stats().garbageKeys).toBe(0);
      return { ...model, first: first + gone, entries: entries.slice(gone) };
    }
    const kept = kind === "replace" ? entries.slice(0, -size) : entries;
    const term = model.term + (kind === "replace" ? 1 : 0);
    const next = first + kept.length;
    await log.append(writeOf(entriesOf(next, last + size, term)));
    return { first, entries: [...kept, ...numbered(next, last + size, term)], term };
  }

  async #damage(groupId: bigint): Promise<void> {
    await this.logs.close();
    const file = join(this.dir, "raft.mdb");
    const bytes = readFileSync(file);
    const text = textOf(groupId);
    for (let at = bytes.indexOf(text); at >= 0; at = bytes.indexOf(text, at)) bytes.write("M", at);
    writeFileSync(file, bytes);
    this.#groups.set(groupId, "checksum");
  }

  async #reopen(): Promise<void> {
    await this.logs.close();
    this.logs = await openGroups(this.dir, { space: SPACE });
    const there = [...this.#groups].filter(([, model]) => model !== "removed").map(([groupId]) => groupId);
    expect(new Set(this.logs.groupIds)).toEqual(new Set(there));
    for (const [groupId, model] of this.#groups) {
      expect(this.logs.isRemoved(groupId)).toBe(model === "removed");
      if (typeof model === "string") {
        await expect(this.#open(groupId)).rejects.toMatchObject({ code: model });
        continue;
      }
      const log = await this.#open(groupId);
      expect(log.storage.firstIndex()).toBe(BigInt(model.first));
      expect(contents(log)).toEqual(model.entries);
      expect(log.membership).toEqual(membersOf(groupId));
      await log.close();
    }
  }

  async end(): Promise<void> {
    await this.logs.close();
  }

  #open(groupId: bigint): Promise<GroupLog> {
    return this.logs.openGroup(groupId, { snapshots: this.snapshots, bootstrap: membersOf(groupId) });
  }
}

test("each group matches its model, whatever happens to the others", async () => {
  // Each run is too slow for shrinking.
  const run = fc.property(fc.array(step, { minLength: 15, maxLength: 25, size: "max" }), async (steps) => {
    const folder = await Folder.begin();
    for (const next of steps) await folder.run(next);
    await folder.end();
  });
  await fc.assert(run, { ...propertyRuns(3), endOnFailure: true });
});
