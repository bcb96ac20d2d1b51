// Records the files in test/store/etcd/snapshots: snapshots of the etcd in the PATH, and what that etcd returned to its clients.

import { readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { gzipSync } from "node:zlib";
import { MAX_KEY_BYTES } from "../../../src/store/kv/kv-limits.js";
import { COMPACTED, connect, fill, logIn, observe, PASSWORDS } from "./contents.js";
import { run, Sandbox } from "./processes.js";

/** Odd minor versions are compacted and copied from a stopped member. Even ones are saved with etcdctl. */
export async function record(version: string, folder: string): Promise<void> {
  const isOdd = Number(version.split(".")[1]) % 2 === 1;
  const keep = (name: string, bytes: Buffer | string): Promise<void> =>
    writeFile(join(folder, `${name}.gz`), gzipSync(bytes, { level: 9 }));

  await withEtcd(async ({ endpoint, save, copy }) => {
    await fill(connect(endpoint), isOdd);
    await keep(
      `${version}.json`,
      JSON.stringify(await observe(await logIn(endpoint, "root"), isOdd ? COMPACTED : 0n)),
    );
    await keep(`${version}.db`, await (isOdd ? copy() : save(`--user=root:${PASSWORDS.root}`)));
  });
  await withEtcd(async ({ endpoint, save }) => {
    const { kv } = connect(endpoint);
    const key = Buffer.alloc(MAX_KEY_BYTES + 1, "k");
    await keep("empty.db", await save());
    await kv.put({ key });
    await keep("long-key.db", await save());
    await kv.deleteRange({ key });
    await kv.put({ key: Buffer.from("short") });
    await keep("long-key-deleted.db", await save());
  });
}

interface RunningEtcd {
  readonly endpoint: string;
  save(...flags: readonly string[]): Promise<Buffer>;
  copy(): Promise<Buffer>;
}

function withEtcd(work: (etcd: RunningEtcd) => Promise<void>): Promise<void> {
  return Sandbox.run(async (sandbox) => {
    for (const { endpoint, db, process } of await sandbox.startEtcd(1, ["--bcrypt-cost=4"])) {
      const file = join(sandbox.dir, "snapshot.db");
      await work({
        endpoint,
        save: async (...flags) => {
          await run("etcdctl", `--endpoints=${endpoint}`, ...flags, "snapshot", "save", file);
          return readFile(file);
        },
        copy: () => process.stop().then(() => readFile(db)),
      });
    }
  });
}
