// Disk faults under the key-value store. A write that fails or hangs gives an error that names the file and the remedy, and the
// reopened store has the acknowledged state. A child process writes to a real file through a fault-injecting shim.

import { spawnSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { KvStore } from "../../../../src/store/kv/disk/kv-store.js";
import { buildShim, NO_SHIM, shimEnvironment } from "../../../raft/storage/power-cut.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";

const STORE_MODULE = new URL("../../../../dist/store/kv/disk/kv-store.js", import.meta.url).href;

/** Writes one state, arms the fault, then writes a second state. */
const WRITER = `
  import { writeFileSync, writeSync } from "node:fs";
  const { KvStore } = await import(process.argv[1]);
  const path = process.argv[2];
  const fresh = await KvStore.create(path);
  const blank = fresh.readState();
  const state = (appliedIndex) => ({ ...blank, appliedIndex, revision: appliedIndex });
  await fresh.write([], state(1n));
  await fresh.close();
  const store = await KvStore.open(path, 500);
  writeFileSync(process.env.SHIM_ARM, "");
  const error = await store.write([], state(2n)).then(() => undefined, (failure) => failure);
  const hangs = new Promise((resolve) => setTimeout(resolve, 10_000, true));
  const hung = await Promise.race([store.close(), hangs]);
  writeSync(1, JSON.stringify({ code: error?.code, message: error?.message, hung }));
  process.kill(process.pid, "SIGKILL");
`;

test.for([
  {
    name: "hangs",
    faults: { SHIM_SLOW_MS: "60000" },
    code: "writeStalled",
    text: "within 500 ms",
  },
  { name: "hits a full disk", faults: { SHIM_FAIL: "write:1" }, code: "writeFailed", text: "No space left" },
  {
    name: "is not flushed",
    faults: { SHIM_FAIL: "flush:1" },
    code: "writeFailed",
    text: "Input/output error",
  },
])(
  "a write that $name fails with an error code, and the store still closes",
  async ({ faults, code, text }, { skip }) => {
    const folder = temporaryFolder();
    const library = buildShim(folder);
    if (library === undefined) return skip(NO_SHIM);
    const path = join(folder, "state.mdb");
    const run = spawnSync(process.execPath, ["--input-type=module", "-e", WRITER, STORE_MODULE, path], {
      env: shimEnvironment(library, folder, { ...faults, SHIM_ARM: `${folder}/armed` }),
      encoding: "utf8",
      timeout: 60_000,
    });
    const reported: { code: string; message: string; hung?: boolean } = JSON.parse(run.stdout);
    expect(reported.code, run.stderr).toBe(code);
    expect(reported.message).toContain(text);
    expect(reported.message).toContain(path);
    expect(reported.hung, "close() hangs").toBeUndefined();
    const store = await KvStore.open(path);
    expect(store.readState().appliedIndex).toBe(1n);
    await store.close();
  },
);

test("creating a store at an unwritable path rejects instead of crashing", async () => {
  const folder = temporaryFolder();
  writeFileSync(join(folder, "file"), "");
  await expect(KvStore.create(join(folder, "file", "state.mdb"))).rejects.toThrow(/ENOTDIR/);
});
