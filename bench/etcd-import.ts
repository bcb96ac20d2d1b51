// Measures `snapshot restore` of a large snapshot that the etcd on the PATH has written.

import { spawnSync } from "node:child_process";
import { mkdtemp, rm, stat } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createClient } from "@connectrpc/connect";
import { createGrpcTransport, Http2SessionManager } from "@connectrpc/connect-node";
import { KV } from "../src/gen/etcd/rpc_pb.js";
import { Cluster } from "./etcd/cluster.js";
import { measureCommand } from "./measure-command.js";
import { requireBuild } from "./placement/nodes.js";
import type { Benchmark } from "./report.js";

const MIB = 1024 * 1024;
const VALUE = Buffer.alloc(256, "v");
const KEYS_PER_TXN = 128;

export const etcdImport: Benchmark = {
  title: "time and peak memory of restoring a snapshot of etcd",
  options: { "etcd-keys": { text: "number of keys in the snapshot", default: 1_000_000 } },
  async run(report, note, { "etcd-keys": keys = 0 }) {
    if (["etcd", "etcdctl"].some((command) => spawnSync(command, ["--help"]).error !== undefined)) {
      note("nothing was measured: put etcd and etcdctl on the PATH");
      return;
    }
    requireBuild();
    const dir = await mkdtemp(join(tmpdir(), "etcd-import-bench-"));
    try {
      const file = join(dir, "etcd.db");
      const cluster = await Cluster.start("etcd", { size: 1 });
      try {
        const { endpoint } = await cluster.find("leader");
        await fill(endpoint, keys);
        spawnSync("etcdctl", ["--endpoints", endpoint, "snapshot", "save", file]);
      } finally {
        await cluster.close();
      }
      const params = { keys, fileMib: Math.round((await stat(file)).size / MIB) };
      const member = [
        "--data",
        join(dir, "data"),
        "--id=1",
        "--cluster-id=bench",
        "--members=1=127.0.0.1:7001",
      ];
      for (const [name, ...flags] of [["verify"], ["restore", ...member, "--rehearsal"]] as const) {
        const { seconds, cpuSeconds, rssBytes, anonymousBytes } = await measureCommand([
          "snapshot",
          name,
          file,
          ...flags,
        ]);
        report(`${name}-time`, seconds, "s", { ...params, cpuSeconds });
        // The rest of the resident memory is pages of mapped files, which the system can reclaim.
        report(`${name}-peak-memory`, anonymousBytes / MIB, "MiB", {
          ...params,
          rssMib: Math.round(rssBytes / MIB),
        });
      }
    } finally {
      await rm(dir, { recursive: true, force: true });
    }
  },
};

/** Writes the keys in a scattered order, so that their order by revision is not their order by key. */
async function fill(endpoint: string, keys: number): Promise<void> {
  const baseUrl = `http://${endpoint}`;
  const sessionManager = new Http2SessionManager(baseUrl);
  const kv = createClient(KV, createGrpcTransport({ baseUrl, sessionManager }));
  for (let first = 0; first < keys; first += KEYS_PER_TXN) {
    const success = Array.from({ length: Math.min(KEYS_PER_TXN, keys - first) }, (_, at) => {
      const key = Buffer.from(`/registry/items/${(Math.imul(first + at, 0x9e3779b1) >>> 0).toString(16)}`);
      return { request: { case: "requestPut", value: { key, value: VALUE } } } as const;
    });
    await kv.txn({ success });
  }
  sessionManager.abort();
}
