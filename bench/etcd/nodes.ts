// Starts an etcd cluster with default settings, and finds the leader of any cluster that serves etcd's API.

import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { createClient } from "@connectrpc/connect";
import { createGrpcTransport, Http2SessionManager } from "@connectrpc/connect-node";
import { findFreePorts } from "../../src/cli/processes/ports.js";
import { KV, Maintenance } from "../../src/gen/etcd/rpc_pb.js";
import { type BenchTls, urlOf } from "./tls.js";

const HOST = "127.0.0.1";
const LEADER_TIMEOUT_MS = 30_000;
const CALL_TIMEOUT_MS = 5_000;
const POLL_MS = 100;

export interface Member {
  readonly endpoint: string;
  readonly pid: number | undefined;
}

/** Runs `work` with a new cluster, then stops the cluster and deletes its data. */
export async function withEtcd(
  size: number,
  tls: BenchTls | undefined,
  work: (members: readonly Member[]) => Promise<void>,
): Promise<void> {
  const dir = await mkdtemp(join(tmpdir(), "etcd-bench-"));
  const ports = await findFreePorts(HOST, 2 * size);
  const members = Array.from({ length: size }, (_, at) => ({
    name: `node-${at + 1}`,
    endpoint: `${HOST}:${ports[at]}`,
    peerUrl: urlOf(`${HOST}:${ports[size + at]}`, tls),
  }));
  const cluster = members.map(({ name, peerUrl }) => `${name}=${peerUrl}`).join(",");
  const running = members.map(({ name, endpoint, peerUrl }) => {
    const url = urlOf(endpoint, tls);
    const place = ["--name", name, "--data-dir", join(dir, name), "--log-level", "error"];
    const clients = ["--listen-client-urls", url, "--advertise-client-urls", url];
    const peers = ["--listen-peer-urls", peerUrl, "--initial-advertise-peer-urls", peerUrl];
    const args = [...place, ...clients, ...peers, "--initial-cluster", cluster, ...tlsFlags(tls)];
    return { endpoint, child: spawn("etcd", args, { stdio: "ignore" }) };
  });
  try {
    await work(running.map(({ endpoint, child }) => ({ endpoint, pid: child.pid })));
  } finally {
    await Promise.all(running.map(({ child }) => kill(child)));
    await rm(dir, { recursive: true, force: true });
  }
}

function tlsFlags(tls: BenchTls | undefined): string[] {
  if (tls === undefined) return [];
  const { ca, cert, key } = tls.files;
  const flags = [`cert-file=${cert}`, `key-file=${key}`, `trusted-ca-file=${ca}`, "client-cert-auth"];
  return flags.flatMap((flag) => [`--${flag}`, `--peer-${flag}`]);
}

/** Waits for a leader, writes the key that the `get` workloads read, and returns the leader. */
export async function prepareCluster(members: readonly Member[], tls?: BenchTls): Promise<Member> {
  const deadline = performance.now() + LEADER_TIMEOUT_MS;
  for (;;) {
    try {
      return await Promise.any(members.map((member) => writeAsLeader(member, tls)));
    } catch (cause) {
      if (performance.now() > deadline) throw new Error("the cluster has no leader", { cause });
    }
    await sleep(POLL_MS);
  }
}

async function writeAsLeader(member: Member, tls: BenchTls | undefined): Promise<Member> {
  const baseUrl = urlOf(member.endpoint, tls);
  const sessionManager = new Http2SessionManager(baseUrl, undefined, tls?.pem);
  const transport = createGrpcTransport({ baseUrl, sessionManager, defaultTimeoutMs: CALL_TIMEOUT_MS });
  try {
    const { leader, header } = await createClient(Maintenance, transport).status({});
    if (leader !== header?.memberId) throw new Error(`${member.endpoint} is not the leader`);
    await createClient(KV, transport).put({ key: Buffer.from("a"), value: Buffer.from("b") });
    return member;
  } finally {
    sessionManager.abort();
  }
}

async function kill(child: ChildProcess): Promise<void> {
  const exited = once(child, "exit");
  if (child.kill("SIGKILL")) await exited;
}
