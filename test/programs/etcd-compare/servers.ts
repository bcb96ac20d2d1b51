// Starts a single-member etcd from the PATH and one raft-node, each in a temporary folder.

import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createClient } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { KV } from "../../../src/gen/etcd/rpc_pb.js";
import { freePorts } from "../../support/ports.js";
import { TestProcess } from "../../support/test-process.js";
import { words } from "../../support/words.js";

const HOST = "127.0.0.1";
const START_LIMIT_MS = 30_000;

export interface Servers {
  readonly etcd: string;
  readonly ours: string;
}

/** @param commandMain the entry point of the built command */
export async function withServers<Result>(
  commandMain: string,
  work: (servers: Servers) => Promise<Result>,
): Promise<Result> {
  const dir = await mkdtemp(join(tmpdir(), "etcd-compare-"));
  const [client, peer, node, own] = await freePorts(4);
  const [etcd, ours, listen] = [`${HOST}:${client}`, `${HOST}:${own}`, `${HOST}:${node}`];
  const [url, peerUrl] = [`http://${etcd}`, `http://${HOST}:${peer}`];
  const args = words`--name node-1 --data-dir ${join(dir, "etcd")} --logger zap --log-level error
    --listen-client-urls ${url} --advertise-client-urls ${url}
    --listen-peer-urls ${peerUrl} --initial-advertise-peer-urls ${peerUrl}
    --initial-cluster node-1=${peerUrl}`;
  const ownArgs = words`start --id 1 --cluster-id compare --data ${join(dir, "ours")}
    --listen ${listen} --members 1=${listen} --etcd ${ours}`;
  const processes = [
    new TestProcess("etcd", args),
    new TestProcess(process.execPath, [commandMain, ...ownArgs]),
  ];
  try {
    await Promise.all([etcd, ours].map(untilServed));
    return await work({ etcd, ours });
  } finally {
    await Promise.all(processes.map((server) => server.kill()));
    await rm(dir, { recursive: true, force: true });
  }
}

function kvOf(address: string) {
  return createClient(KV, createGrpcTransport({ baseUrl: `http://${address}` }));
}

async function untilServed(address: string): Promise<void> {
  const kv = kvOf(address);
  for (const startedMs = performance.now(); ;) {
    try {
      await kv.range({ key: Buffer.from("a") }, { timeoutMs: 2_000 });
      return;
    } catch (error) {
      if (performance.now() - startedMs > START_LIMIT_MS) throw error;
      await new Promise((resolve) => setTimeout(resolve, 100));
    }
  }
}
