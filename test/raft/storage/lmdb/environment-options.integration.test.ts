// lmdb takes defaults from environment variables and the platform. None of them may affect a node's files.

import { readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { KvStore } from "../../../../src/store/kv/disk/kv-store.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { contents, entriesOf, MEMBERS, numbered, openLog, writeOf } from "../support.js";

const FLAGS_AT = [52, 4096 + 52];
const SAFE_RESTORE = 0x800;

/** Sets the flag that lmdb wrote to files when LMDB_RESTORE was `safe`. */
async function markSafeRestore(file: string): Promise<void> {
  const bytes = await readFile(file);
  for (const at of FLAGS_AT) bytes.writeUInt16LE(bytes.readUInt16LE(at) | SAFE_RESTORE, at);
  await writeFile(file, bytes);
}

test("LMDB_RESTORE does not affect a new or compacted log", async () => {
  vi.stubEnv("LMDB_RESTORE", "safe");
  onTestFinished(() => void vi.unstubAllEnvs());
  const dir = temporaryFolder();
  const log = await openLog(dir, { bootstrap: MEMBERS });
  await log.append(writeOf(entriesOf(2, 9, 1), 9));
  await log.compactFile();
  await log.close();
  const bytes = await readFile(join(dir, "raft.mdb"));
  expect(FLAGS_AT.map((at) => bytes.readUInt16LE(at) & SAFE_RESTORE)).toEqual([0, 0]);
  expect(contents(await openLog(dir))).toEqual(numbered(2, 9, 1));
});

test("older files with the safe-restore flag can be read and written", async () => {
  const dir = temporaryFolder();
  const log = await openLog(dir, { bootstrap: MEMBERS });
  await log.append(writeOf(entriesOf(2, 5, 1), 5));
  await log.close();
  await markSafeRestore(join(dir, "raft.mdb"));
  const again = await openLog(dir);
  await again.append(writeOf(entriesOf(6, 9, 1), 9));
  await again.close();
  expect(contents(await openLog(dir))).toEqual(numbered(2, 9, 1));

  const store = join(dir, "kv.mdb");
  await (await KvStore.create(store)).close();
  await markSafeRestore(store);
  await (await KvStore.open(store)).close();
});

test.each(["arm", "ia32"])("a 32-bit Node.js gets a clear error: %s", async (narrow) => {
  const { arch } = process;
  onTestFinished(() => void Object.defineProperty(process, "arch", { value: arch }));
  Object.defineProperty(process, "arch", { value: narrow });
  await expect(openLog(temporaryFolder())).rejects.toMatchObject({
    code: "platform",
    message: expect.stringContaining("run the node with a 64-bit Node.js"),
  });
});
