// Starts a single-member etcd from the PATH and one raft-node, each in a temporary folder.

import { type ChildProcess, spawn } from "node:child_process";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createClient } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { KV } from "../../src/gen/etcd/rpc_pb.js";
import { freePorts } from "../support/ports.js";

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
  const args = [
    ...["--name", "node-1", "--data-dir", join(dir, "etcd"), "--logger", "zap", "--log-level", "error"],
    ...["--listen-client-urls", url, "--advertise-client-urls", url],
    ...["--listen-peer-urls", peerUrl, "--initial-advertise-peer-urls", peerUrl],
    ...["--initial-cluster", `node-1=${peerUrl}`],
  ];
  const ownArgs = [
    ...["start", "--id", "1", "--cluster-id", "compare", "--data", join(dir, "ours")],
    ...["--listen", listen, "--members", `1=${listen}`, "--etcd", ours],
  ];
  const processes = [
    spawn("etcd", args, { stdio: "ignore" }),
    spawn(process.execPath, [commandMain, ...ownArgs], { stdio: "ignore" }),
  ];
  try {
    await Promise.all([etcd, ours].map(untilServed));
    return await work({ etcd, ours });
  } finally {
    await Promise.all(processes.map(stop));
    await rm(dir, { recursive: true, force: true });
  }
}

async function stop(child: ChildProcess): Promise<void> {
  if (child.pid === undefined || child.exitCode !== null || child.signalCode !== null) return;
  const exited = new Promise((resolve) => child.once("exit", resolve));
  child.kill("SIGKILL");
  await exited;
}

function kvOf(address: string) {
  return createClient(KV, createGrpcTransport({ baseUrl: `http://${address}` }));
}

async function untilServed(address: string): Promise<void> {
  const kv = kvOf(address);
  for (const startedMs = performance.now(); ; ) {
    try {
      await kv.range({ key: Buffer.from("a") }, { timeoutMs: 2_000 });
      return;
    } catch (error) {
      if (performance.now() - startedMs > START_LIMIT_MS) throw error;
      await new Promise((resolve) => setTimeout(resolve, 100));
    }
  }
}
