// Runs clusters whose nodes reach each other only through relays, while callers reach them directly.

import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createClient } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { findFreePorts } from "../../src/cli/processes/ports.js";
import { KV } from "../../src/gen/etcd/rpc_pb.js";
import { defineDatabase, embedRaftNode, table } from "../../src/index.js";
import { Cluster, type Product } from "../etcd/cluster.js";
import type { Relays } from "./relays.js";

const HOST = "127.0.0.1";
const KEY = Buffer.from("key");
const DEADLINE_MS = 30_000;

export type Role = "leader" | "follower";
export type Call = () => Promise<unknown>;

/** The calls of a program in the zone of one node. */
export interface Caller {
  readonly read: Call;
  readonly write: Call;
}

export type Work = (callerAt: (role: Role) => Promise<Caller>) => Promise<void>;

/** Runs a process for each node, and calls them through etcd's API. */
export async function withServers(product: Product, size: number, relays: Relays, work: Work): Promise<void> {
  const cluster = await Cluster.start(product, { size, route: (address) => relays.to(address) });
  try {
    await work(async (role) => {
      const baseUrl = `http://${(await cluster.find(role)).endpoint}`;
      const kv = createClient(KV, createGrpcTransport({ baseUrl, defaultTimeoutMs: DEADLINE_MS }));
      return { read: () => kv.range({ key: KEY }), write: () => kv.put({ key: KEY, value: KEY }) };
    });
  } finally {
    await cluster.close();
  }
}

/** Embeds all nodes of a database in this process. */
export async function withDatabase(size: number, relays: Relays, work: Work): Promise<void> {
  const machine = defineDatabase({
    tables: { rows: table<number, number>() },
    commands: { write: { apply: ({ rows }) => rows.put(1, (rows.get(1) ?? 0) + 1) } },
    queries: { read: ({ rows }) => rows.get(1) },
  });
  const dir = await mkdtemp(join(tmpdir(), "zones-bench-"));
  const addresses = (await findFreePorts(HOST, size)).map((port) => `${HOST}:${port}`);
  const members = await Promise.all(
    addresses.map(async (address, at) => ({ id: at + 1, address: await relays.to(address) })),
  );
  const replicas = await Promise.all(
    addresses.map((listen, at) =>
      embedRaftNode({
        id: at + 1,
        clusterId: "bench",
        dataDir: join(dir, String(at)),
        listen,
        members,
        machine,
      }),
    ),
  );
  try {
    await Promise.all(replicas.map(({ node }) => node.readIndex({ deadlineMs: DEADLINE_MS })));
    await work(async (role) => {
      const replica = replicas.find(({ node }) => node.status().role === role);
      if (replica === undefined) throw new Error(`the cluster has no ${role}`);
      return { read: () => replica.queries.read(), write: () => replica.commands.write() };
    });
  } finally {
    await Promise.all(replicas.map((replica) => replica.close()));
    await rm(dir, { recursive: true, force: true });
  }
}
