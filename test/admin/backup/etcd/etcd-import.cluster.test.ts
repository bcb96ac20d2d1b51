// Restores snapshots that real etcd servers wrote, and compares the result with what those servers returned to their clients. To
// record the files, see test/programs/etcd-migration/record.ts.

import { readdirSync, readFileSync, utimesSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { gunzipSync } from "node:zlib";
import { describe, expect, test } from "vitest";
import {
  type RestoreOptions,
  restoreBackup,
  restoreGroups,
  verifyBackup,
} from "../../../../src/admin/backup/backups.js";
import { runInProcess } from "../../../cli/recorded-output.js";
import {
  COMPACTED,
  connect,
  type EtcdApi,
  LEASES,
  logIn,
  observe,
  watchFrom,
} from "../../../programs/etcd-migration/contents.js";
import { startStore } from "../../../store/cluster.js";
import { freePorts } from "../../../support/ports.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { newBackup, restoreOptions } from "../backup-files.js";

const PAGE_BYTES = 4096;
const LAST_REVISION = 25n;

function recorded(name: string): Buffer {
  return gunzipSync(readFileSync(new URL(`../../../store/etcd/snapshots/${name}.gz`, import.meta.url)));
}

function fileOf(bytes: Buffer): string {
  const file = join(temporaryFolder(), "snapshot.db");
  writeFileSync(file, bytes);
  return file;
}

function restoreBeside(file: string, options: Partial<RestoreOptions> = {}) {
  return restoreBackup(file, restoreOptions(join(dirname(file), "data"), { outdated: false, ...options }));
}

/** Restores a recorded file, starts a node, and returns its address. */
async function serve(name: string, options: Partial<RestoreOptions> = {}): Promise<string> {
  const file = fileOf(recorded(`${name}.db`));
  const listen = `127.0.0.1:${(await freePorts(1))[0]}`;
  await restoreBeside(file, { members: new Map([[1n, listen]]), ...options });
  await startStore({ clusterId: "new", dataDir: join(dirname(file), "data"), listen, members: undefined });
  return listen;
}

/** Returns the revision of the first event of a watch, or "compacted". */
async function firstEvent(api: EtcdApi, from: bigint): Promise<bigint | "compacted" | undefined> {
  for await (const { events, compactRevision } of watchFrom(api, from)) {
    if (compactRevision > 0n) return "compacted";
    if (events.length > 0) return events[0]?.kv?.modRevision;
  }
  return undefined;
}

async function renew({ lease }: EtcdApi, ID: bigint): Promise<bigint | undefined> {
  async function* requests() {
    yield { ID };
  }
  for await (const { TTL } of lease.leaseKeepAlive(requests())) return TTL;
  return undefined;
}

describe("a restored etcd snapshot", () => {
  test.each([
    ["3.4", 0n],
    ["3.5", COMPACTED],
    ["3.6", 0n],
    ["3.7", COMPACTED],
  ])("%s has the same keys, history, leases and users", async (version, compacted) => {
    const root = await logIn(await serve(version), "root");
    expect(await observe(root, compacted)).toEqual(JSON.parse(recorded(`${version}.json`).toString()));
  });

  test("continues with the next revision, and with its leases, passwords and permissions", async () => {
    const endpoint = await serve("3.7");
    const [root, shop] = [await logIn(endpoint, "root"), await logIn(endpoint, "shop")];
    for (const name of ["shop", "certified"]) {
      const login = connect(endpoint).auth.authenticate({ name, password: "wrong" });
      await expect(login).rejects.toThrow("authentication failed");
    }
    await expect(shop.kv.put({ key: Buffer.from("größe") })).rejects.toThrow("permission denied");
    const { header, prevKv } = await shop.kv.put({ key: Buffer.from("shop/changed"), prevKv: true });
    expect([header?.revision, prevKv?.version]).toEqual([LAST_REVISION + 1n, 4n]);
    expect(await firstEvent(root, LAST_REVISION + 1n)).toBe(LAST_REVISION + 1n);
    expect(await firstEvent(root, COMPACTED)).toBe("compacted");
    for (const ID of LEASES) expect(await renew(root, ID)).toBe(3_600n);
    await root.lease.leaseRevoke({ ID: 7n });
    expect((await root.kv.range({ key: Buffer.from("leased/moved") })).count).toBe(0n);
  });

  test("ends watches and leases, and skips revisions, if it is outdated", async () => {
    const startedAt = BigInt(Date.now()) * 1_000n;
    const api = await serve("3.4", { outdated: true });
    const root = await logIn(api, "root");
    const { header } = await root.kv.put({ key: Buffer.from("new") });
    expect(header?.revision).toBeGreaterThan(startedAt);
    expect(await firstEvent(root, LAST_REVISION + 1n)).toBe("compacted");
    expect(await renew(root, 7n)).toBe(0n);
  });

  test("writes revision 2 first if the snapshot was empty", async () => {
    const api = connect(await serve("empty"));
    await api.kv.put({ key: Buffer.from("a") });
    expect(await firstEvent(api, 1n)).toBe(2n);
  });

  test("reports history that contains an overlong key as compacted", async () => {
    const api = connect(await serve("long-key-deleted"));
    expect([await firstEvent(api, 3n), await firstEvent(api, 4n)]).toEqual(["compacted", 4n]);
  });

  test("is the same on every member, with or without the SHA-256", async () => {
    const members = new Map([1n, 2n].map((id) => [id, `127.0.0.1:${id}`]));
    const stateOf = async (id: bigint, bytes: Buffer) => {
      const file = fileOf(bytes);
      await restoreBeside(file, { id, members });
      const folder = join(dirname(file), "data", "snapshots");
      return verifyBackup(join(folder, readdirSync(folder).find((name) => name.endsWith(".snap")) ?? ""));
    };
    const bytes = recorded("3.6.db");
    expect(await stateOf(2n, bytes.subarray(0, -32))).toEqual(await stateOf(1n, bytes));
  });
});

test("snapshot status describes an etcd snapshot", async () => {
  const { lines } = await runInProcess("snapshot", "status", fileOf(recorded("3.7.db")));
  expect(lines.slice(0, 5)).toEqual([
    "source    etcd 3.7.0",
    `as of     entry 51, revision ${LAST_REVISION}`,
    "holds     55 keys, 3 leases, 3 users, 2 roles",
    "auth      enabled",
    `history   from revision ${COMPACTED + 1n}`,
  ]);
});

describe("dry runs and rejected restores", () => {
  test("a dry run writes nothing and lists what would not be imported", async () => {
    const file = fileOf(recorded("3.5.db"));
    const { store, etcd } = await restoreBeside(file, { dryRun: true });
    expect(store).toMatchObject({ keys: 55n, revision: LAST_REVISION });
    expect(etcd).toMatchObject({ version: "3.5.0", leases: 3, users: 3, roles: 2, obstacles: [] });
    expect(etcd?.notes.join()).toMatch(/members.*no SHA-256.*"certified" has no password/);
    expect(readdirSync(dirname(file))).toEqual(["snapshot.db"]);
  });

  test("a dry run of a native backup writes nothing", async () => {
    const { folder, file } = await newBackup();
    const before = readdirSync(folder);
    expect((await restoreBeside(file, { dryRun: true })).store?.keys).toBe(5n);
    expect(readdirSync(folder)).toEqual(before);
  });

  test.each([true, false])("rejects a key that cannot be imported (dry run: %s)", async (dryRun) => {
    const file = fileOf(recorded("long-key.db"));
    const message = expect.stringMatching(/key "k+\.\.\." has 16385 bytes/);
    await expect(restoreBeside(file, { dryRun })).rejects.toMatchObject({ reason: "notImportable", message });
    expect(readdirSync(dirname(file))).toEqual(["snapshot.db"]);
  });

  test("rejects a file that changes while it is read, as a running etcd's does", async () => {
    const file = fileOf(recorded("3.7.db"));
    const restoring = restoreBeside(file, { onProgress: () => utimesSync(file, 1, 1) });
    await expect(restoring).rejects.toThrow("changed while it was read");
    expect(readdirSync(dirname(file))).toEqual(["snapshot.db"]);
  });

  test("rejects a group other than 0", async () => {
    const file = fileOf(recorded("empty.db"));
    const restoring = restoreGroups(new Map([[7, file]]), restoreOptions(join(dirname(file), "data")));
    await expect(restoring).rejects.toMatchObject({ reason: "usage" });
  });

  /** Damages every page of a type, because the file also has unused pages. The SHA-256 is cut off, or it would fail first. */
  const inPages = (type: 1 | 2, damage: (page: Buffer) => unknown) => (bytes: Buffer) => {
    for (let at = 2 * PAGE_BYTES; at + PAGE_BYTES <= bytes.length; at += PAGE_BYTES) {
      if (bytes.readUInt16LE(at + 8) === type) damage(bytes.subarray(at, at + PAGE_BYTES));
    }
    return bytes.subarray(0, -32);
  };
  const replacing = (from: string, to: string) => (bytes: Buffer) =>
    Buffer.from(bytes.toString("latin1").replaceAll(from, to), "latin1").subarray(0, -32);

  test.each<[string, (bytes: Buffer) => Buffer, RegExp]>([
    ["is truncated at a page boundary", (bytes) => bytes.subarray(0, 5 * PAGE_BYTES), /truncated/],
    ["is truncated in its SHA-256", (bytes) => bytes.subarray(0, -1), /truncated/],
    ["is truncated in its first page", (bytes) => bytes.subarray(0, 30), /truncated/],
    ["has a changed byte", (bytes) => bytes.fill(1, 3_000, 3_001), /SHA-256 does not match/],
    ["has a damaged meta page", (bytes) => bytes.fill(1, PAGE_BYTES + 65, PAGE_BYTES + 66), /meta page/],
    ["has a cycle of pages", inPages(1, (page) => page.copy(page, 24, 0, 8)), /used twice/],
    ["refers to a missing page", inPages(1, (page) => page.fill(0xff, 24, 32)), /no such page/],
    ["has lost a subtree", inPages(1, (page) => page.copy(page, 16, 32)), /is missing/],
    ["has an absurd page length", inPages(2, (page) => page.fill(0xff, 12, 16)), /page \d+ is invalid/],
    ["has an absurd element count", inPages(1, (page) => page.fill(0xff, 10, 12)), /page \d+ is invalid/],
    ["has an absurd value length", inPages(2, (page) => page.fill(0xff, 28, 32)), /page \d+ is invalid/],
    ["has an undecodable record", replacing("\n\fshop/changed", "\n\x7fshop/changed"), /cannot be decoded/],
    [
      "has a password that is too costly to check",
      replacing("$2a$04$", "$2a$20$"),
      /"root" has bcrypt cost 20/,
    ],
    ["has a name that is not UTF-8", replacing("certified", "certifie\xff"), /is not UTF-8/],
    ["is from a later etcd", replacing("3.6.0", "3.8.0"), /reads those up to 3\.7/],
    ["is from another program", replacing("meta", "mine"), /not one of etcd/],
  ])("rejects a file that %s", async (_, damage, message) => {
    const file = fileOf(damage(recorded("3.6.db")));
    await expect(restoreBeside(file)).rejects.toMatchObject({
      name: "BackupError",
      message: expect.stringMatching(message),
    });
    expect(readdirSync(dirname(file))).toEqual(["snapshot.db"]);
  });
});

test("a snapshot that a running etcd has saved is restored only if it is known whether it is outdated", async () => {
  const file = fileOf(recorded("empty.db"));
  await expect(restoreBeside(file, { outdated: undefined })).rejects.toThrow(/--outdated.*--no-outdated/);
  await expect(restoreBeside(file, JSON.parse('{ "outdated": "true" }'))).rejects.toThrow("true or false");
  const node = [
    "--data",
    join(dirname(file), "data"),
    "--id",
    "1",
    "--members",
    "1=a:1",
    "--cluster-id",
    "new",
  ];
  const flags = [...node, "--no-outdated"];
  expect(await runInProcess("snapshot", "restore", file, ...flags)).toMatchObject({ status: 0 });
});
