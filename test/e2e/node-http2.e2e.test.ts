// The program of docs/operate/node-http2.md, as printed, in processes with mutual TLS and a token.

import { X509Certificate } from "node:crypto";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { connect } from "node:http2";
import { join } from "node:path";
import { connect as connectTls } from "node:tls";
import { createClient } from "@connectrpc/connect";
import { expect, onTestFinished, test, vi } from "vitest";
import type { machine } from "../../examples/database/registry.js";
import { clusterTransport, connectDatabase } from "../../src/client.js";
import { RaftMetricsService } from "../../src/gen/raftnode/metrics_pb.js";
import { runInProcess } from "../cli/recorded-output.js";
import { type Authority, createAuthority, type Identity } from "../raft/transport/support/certificates.js";
import { freePorts } from "../support/ports.js";
import { startProcess } from "../support/processes.js";
import type { TestProcess } from "../support/test-process.js";
import { userProject } from "../support/user-project.js";
import { saveFiles } from "./script.js";

async function prepareCluster(authority: Authority, size: number) {
  const folder = userProject("zod", "@connectrpc");
  const path = (name: string): string => join(folder, name);
  saveFiles("docs/operate/node-http2.md", folder);
  const files = ["--append-to", path("tokens.toml"), "--out", path("worker.token")];
  await runInProcess("token", "new", "--name", "worker", "--role", "client", ...files);
  writeFileSync(path("ca.crt"), authority.certificate);
  /** Gives all nodes a new certificate, and returns its fingerprint. */
  const issue = (): string => {
    const { cert, key } = authority.issue("cluster-node");
    writeFileSync(path("node-1.crt"), cert);
    writeFileSync(path("node-1.key"), key);
    return new X509Certificate(cert).fingerprint256;
  };
  const endpoints = (await freePorts(size)).map((port) => `127.0.0.1:${port}`);
  const start = (address: string): TestProcess => {
    const env = {
      ADDRESSES: endpoints.join(),
      ADVERTISE: address,
      DATA: `data/${endpoints.indexOf(address)}`,
    };
    return startProcess(["http2-server.mjs"], { cwd: folder, env });
  };
  const token = readFileSync(path("worker.token"), "utf8").trim();
  const tls = authority.issue("worker");
  return { issue, start, client: { endpoints, clusterId: "workers", tls, token, deadlineMs: 60_000 } };
}

async function fingerprintAt(address: string, tls: Identity): Promise<string> {
  const socket = connectTls({
    ...tls,
    host: "127.0.0.1",
    port: Number(address.split(":")[1]),
    ALPNProtocols: ["h2"],
  });
  await once(socket, "secureConnect");
  const { fingerprint256 } = socket.getPeerCertificate();
  socket.destroy();
  return fingerprint256;
}

/** Sends a command that cannot be decoded, without a token. Resolves with the HTTP status, or undefined if there is no response. */
function statusOfGarbage(address: string, tls: Partial<Identity>): Promise<number | undefined> {
  const session = connect(`https://${address}`, tls).on("error", () => {});
  onTestFinished(() => session.destroy());
  const path = "/raftnode.v1.DatabaseService/Command";
  const request = session.request({ ":method": "POST", ":path": path, "content-type": "application/json" });
  return new Promise((resolve) => {
    request.on("response", (headers) => resolve(headers[":status"]));
    request.on("error", () => resolve(undefined));
    request.on("close", () => resolve(undefined));
    request.end("{");
  });
}

test("nodes on the HTTP/2 server of Node.js keep a view and a lease through a failover and a rolling restart", async () => {
  const { issue, start, client } = await prepareCluster(createAuthority("authority"), 3);
  const expectServing = (address: string, fingerprint: string): Promise<void> =>
    expect
      .poll(() => fingerprintAt(address, client.tls), { interval: 250, timeout: 120_000 })
      .toBe(fingerprint);
  const original = issue();
  const nodes = new Map(client.endpoints.map((address) => [address, start(address)]));
  for (const address of client.endpoints) await expectServing(address, original);
  const db = connectDatabase<typeof machine>(client);
  onTestFinished(() => db.close());
  const view = await db.views.alive();
  const epoch = await db.commands.join({ name: "w1", address: "a" });
  const lease = await db.leases.workers.hold("w1", epoch);
  const expectAlive = async (...names: readonly string[]): Promise<void> => {
    await view.sync();
    expect(Array.from(view.tables.workers, ([name]) => name).sort()).toEqual(names);
  };
  await expectAlive("w1");

  const transport = clusterTransport(client);
  onTestFinished(() => transport.close());
  const metrics = createClient(RaftMetricsService, transport);
  const leader = await vi.waitUntil(async () => (await metrics.leader({})).leaderAddress, 60_000);
  const survivors = client.endpoints.filter((address) => address !== leader);
  expect(survivors).toHaveLength(2);
  const renewed = issue();
  await nodes.get(leader)?.kill();
  await db.commands.join({ name: "w2", address: "b" }).then((other) => db.leases.workers.hold("w2", other));
  await expectAlive("w1", "w2");
  await db.leases.workers.renew("w1", epoch);

  // The view's stream is on a random node, so each of them stops once. The survivors first reload their certificates.
  start(leader);
  for (const address of client.endpoints) await expectServing(address, renewed);
  for (const address of survivors) {
    nodes.get(address)?.signal("SIGTERM");
    expect(await nodes.get(address)?.finished).toMatchObject({ status: 0 });
    start(address);
    await expectServing(address, renewed);
    await expectAlive("w1", "w2");
  }
  await lease.release();
  await expectAlive("w2");

  // A caller needs a certificate to connect, and a token before its request is decoded.
  expect(await statusOfGarbage(leader, { ca: client.tls.ca })).toBeUndefined();
  expect(await statusOfGarbage(leader, client.tls)).toBe(401);
});

test("a node on the HTTP/2 server of Node.js trusts an intermediate CA without its root", async () => {
  const { issue, start, client } = await prepareCluster(createAuthority("root").delegate("cluster"), 1);
  issue();
  client.endpoints.forEach(start);
  const db = connectDatabase<typeof machine>(client);
  onTestFinished(() => db.close());

  const register = (): Promise<bigint> => db.commands.join({ name: "w1", address: "a" });

  await expect.poll(register, { interval: 250, timeout: 120_000 }).toBeGreaterThan(0);
});
