// Opens node folders and backups that earlier versions wrote, and checks their hand-written data. The fixtures are from before
// command formats existed, from format 3, and from formats 4 and 5 with history. The node of format 5 was killed, so the last
// two writes are in its log but not in its store.

import { mkdir, readdir, readFile, writeFile } from "node:fs/promises";
import { basename, join } from "node:path";
import { fileURLToPath } from "node:url";
import { gunzipSync } from "node:zlib";
import { createClient } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { expect, test } from "vitest";
import { restoreBackup } from "../../../src/admin/backup/backups.js";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import type { PlacementClient } from "../../../src/store/client/client.js";
import type { WatchedChange } from "../../../src/store/client/watch.js";
import { isDesktopFile } from "../../../src/util/desktop-files.js";
import { clientOf } from "../../support/client.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { startStore } from "../cluster.js";
import { entriesAt } from "../kv/support.js";

const FIXTURES = fileURLToPath(new URL("./", import.meta.url));
const LEASE = 7n;

async function unpack(name: string, path: string): Promise<void> {
  await mkdir(join(path, ".."), { recursive: true });
  await writeFile(path, gunzipSync(await readFile(join(FIXTURES, `${name}.gz`))));
}

async function unpackFolder(version: string): Promise<string> {
  const dataDir = temporaryFolder();
  for (const packed of await readdir(join(FIXTURES, version))) {
    const name = basename(packed, ".gz");
    if (name !== "backup" && !isDesktopFile(packed))
      await unpack(`${version}/${name}`, join(dataDir, name === "state.mdb" ? "kv" : "log", name));
  }
  return dataDir;
}

async function restoreFrom(version: string): Promise<string> {
  const dir = temporaryFolder();
  const [file, folder] = [join(dir, "backup"), join(dir, "node")];
  await unpack(`${version}/backup`, file);
  const members = new Map([[1n, "127.0.0.1:7001"]]);
  await restoreBackup(file, {
    dataDir: folder,
    id: 1n,
    clusterId: "old",
    members,
    reuseClusterId: true,
  });
  return folder;
}

async function startIn(dataDir: string) {
  const { center, address } = await startStore({ clusterId: "old", dataDir, members: undefined });
  const client = clientOf([address]);
  const stop = async () => {
    await client.close();
    await center.stop();
  };
  return { center, client, stop };
}

async function expectEverything(client: PlacementClient): Promise<void> {
  const { entries } = await client.range({ prefix: "" });
  const shown = entries.map(({ key, value, createRevision, modRevision, version, leaseId }) => [
    key,
    Buffer.from(value).toString(),
    [createRevision, modRevision, version],
    leaseId,
  ]);
  expect(shown).toEqual([
    ["leased", "for a day", [5n, 5n, 1n], LEASE],
    ["ключ", "три", [3n, 3n, 1n], undefined],
  ]);
}

test("a node starts from a 0.1.0 folder, and keeps history from then on", async () => {
  const dataDir = await unpackFolder("version-0.1.0");
  const before = await startIn(dataDir);
  await expectEverything(before.client);
  const { history, commandFormats } = before.center.store;
  expect([history.floor, history.head]).toEqual([5n, 5n]);
  await expect.poll(() => commandFormats.allowed).toBeGreaterThan(1);
  await before.client.set("new", "1");
  await before.client.delete("new");
  await before.stop();

  const after = await startIn(dataDir);
  await expectEverything(after.client);
  const updates = after.client.watch({ prefix: "" }, { fromRevision: 6n });
  await updates.next();
  expect((await updates.next()).value?.changes.map(({ kind }: WatchedChange) => kind)).toEqual([
    "set",
    "delete",
  ]);
  await updates.return(undefined);
});

test("a cluster starts from a 0.1.0 backup", async () => {
  const { client } = await startIn(await restoreFrom("version-0.1.0"));
  await expectEverything(client);
});

test.each([
  ["folder", unpackFolder],
  ["backup", restoreFrom],
])("a write in a %s of command format 3 is deduplicated, even after a restart", async (_, take) => {
  const dataDir = await take("command-format-3");
  const writeId = { clientId: Buffer.alloc(16, 7), sequence: 1n, finishedBelow: 1n };
  for (const _start of ["first", "second"]) {
    const { center, client, stop } = await startIn(dataDir);
    await expect.poll(() => center.store.commandFormats.allowed).toBeGreaterThan(3);
    const { host, port } = center.address;
    const kv = createClient(KvService, createGrpcTransport({ baseUrl: `http://${host}:${port}` }));
    expect(await kv.set({ key: "counted", value: Buffer.from("mine"), writeId })).toMatchObject({
      revision: 1n,
    });
    expect((await client.get("counted"))?.text).toBe("yours");
    await stop();
  }
});

const FIRST_REVISIONS = [["a=one v1"], ["a=one v1", "b=two v1"], ["a=three v2", "b=two v1"]];
const LEASED = "leased=for a week v1";

/** The entries at each revision, and the leases. The backups were saved at revision 4. */
const WITH_HISTORY = [
  { format: 4, history: [...FIRST_REVISIONS, ["a=three v2"]], leases: [] },
  {
    format: 5,
    history: [
      ...FIRST_REVISIONS,
      ["a=three v2", "b=two v1", LEASED],
      ["a=three v2", LEASED],
      ["a=three v2", "c=four v1", LEASED],
    ],
    leases: [{ id: LEASE, ttlMs: 7 * 86_400_000, keys: 2 }],
  },
];

test.each(WITH_HISTORY)(
  "a folder of command format $format keeps its history and leases when it is upgraded",
  async ({ format, history, leases }) => {
    const dataDir = await unpackFolder(`command-format-${format}`);
    for (const _start of ["first", "second"]) {
      const { center, client, stop } = await startIn(dataDir);
      await expect.poll(() => center.store.commandFormats.allowed).toBeGreaterThan(format);
      expect((await client.get("a"))?.text).toBe("three");
      expect(history.map((_, at) => entriesAt(center.store, BigInt(at + 1)))).toEqual(history);
      expect(await client.leases()).toMatchObject(leases);
      await stop();
    }
  },
);

test.each(WITH_HISTORY)(
  "a cluster starts from a backup of command format $format",
  async ({ format, history }) => {
    const { client } = await startIn(await restoreFrom(`command-format-${format}`));
    const { entries } = await client.range({ prefix: "" });
    expect(entries.map(({ key, text, version }) => `${key}=${text} v${version}`)).toEqual(history[3]);
  },
);
