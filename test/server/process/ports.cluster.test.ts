// Tests the services on each port of a process. Every port authenticates callers, routes to groups and serves the operator pages. One
// also serves peers, and another serves browsers.

import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { connect } from "node:http2";
import { join } from "node:path";
import { createClient } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-node";
import { expect, test } from "vitest";
import { RaftAdminService } from "../../../src/gen/raftnode/admin_pb.js";
import { RaftMetricsService } from "../../../src/gen/raftnode/metrics_pb.js";
import { PlacementCenterService } from "../../../src/gen/service_pb.js";
import { GROUP_HEADER } from "../../../src/raft/transport/headers.js";
import { createToken, tokenLines } from "../../../src/server/services/access/access-tokens.js";
import { codeOf } from "../../support/calls.js";
import { ANY_PORT, startHost } from "../../support/nodes.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { TextStateMachine } from "../../support/text-state-machine.js";

type Version = "1.1" | "2";

/** Returns a page's HTTP status. */
async function pageOf(baseUrl: string, version: Version, path: string, headers: Record<string, string>) {
  if (version === "1.1") return (await fetch(`${baseUrl}${path}`, { headers, redirect: "manual" })).status;
  const session = connect(baseUrl);
  const stream = session.request({ ":path": path, ...headers });
  const [responseHeaders] = await once(stream, "response");
  session.destroy();
  return Number(responseHeaders[":status"]);
}

test("each port serves only its intended callers and routes", async () => {
  const dataDir = temporaryFolder();
  const token = createToken("operator", ["admin", "peer"]);
  const access = { tokensFile: join(dataDir, "tokens.toml"), peerTokenFile: join(dataDir, "peer.token") };
  writeFileSync(access.tokensFile, tokenLines(token).join("\n"));
  writeFileSync(access.peerTokenFile, token.token, { mode: 0o600 });
  const anyPort = "127.0.0.1:0";
  const host = await startHost(ANY_PORT, {
    clusterId: "ports",
    dataDir: join(dataDir, "data"),
    access,
    http: anyPort,
    clients: anyPort,
    transportLimits: { maxMessageBytes: 20_000, maxEnvelopeBytes: 20_000 },
    group: () => ({ stateMachine: () => new TextStateMachine() }),
  });
  await host.createGroup({ id: 7, members: [{ id: 1, address: "127.0.0.1:7001" }] });
  const shown = { authorization: `Bearer ${token.token}` };
  const probe = async (port: number | undefined, httpVersion: Version) => {
    const baseUrl = `http://127.0.0.1:${port}`;
    const transport = createConnectTransport({ baseUrl, httpVersion });
    const metrics = createClient(RaftMetricsService, transport);
    const admin = createClient(RaftAdminService, transport);
    const peers = createClient(PlacementCenterService, transport);
    const of = (group: string) => ({ headers: { ...shown, [GROUP_HEADER]: group } });
    const page = (path: string, headers = {}) => pageOf(baseUrl, httpVersion, path, headers);
    return {
      group: await codeOf(metrics.members({}, of("7"))),
      otherGroup: await codeOf(metrics.members({}, of("8"))),
      nobody: await codeOf(metrics.members({}, { headers: { [GROUP_HEADER]: "7" } })),
      tooLarge: await codeOf(admin.logLevel({ level: "x".repeat(100_000) }, { headers: shown })),
      fromPeers: await codeOf(peers.sendRaftMessage({}, { headers: shown })),
      commandOfPeers: await codeOf(peers.sendRaftCommand({}, of("7"))),
      pages: [await page("/livez"), await page("/metrics"), await page("/metrics", shown)],
      // Redirects to the path with a trailing slash.
      forBrowsers: await page("/playground", shown),
    };
  };
  const common = {
    group: "ok",
    otherGroup: "NotFound",
    nobody: "Unauthenticated",
    tooLarge: "ResourceExhausted",
    pages: [200, 401, 200],
  };
  const forClients = { ...common, fromPeers: "Unimplemented", commandOfPeers: "Unimplemented" };
  const forPeers = { ...common, fromPeers: "InvalidArgument", commandOfPeers: "InvalidArgument" };
  expect(await probe(host.address.port, "2")).toEqual({ ...forPeers, forBrowsers: 404 });
  expect(await probe(host.httpAddress?.port, "1.1")).toEqual({ ...forClients, forBrowsers: 308 });
  for (const version of ["2", "1.1"] as const) {
    expect(await probe(host.clientsAddress?.port, version)).toEqual({ ...forClients, forBrowsers: 404 });
  }
});
