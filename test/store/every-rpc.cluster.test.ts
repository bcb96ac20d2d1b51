// Checks that every RPC rejects callers without a certificate, with an unknown token or with the wrong role.
// Peer RPCs must also check the caller's name, cluster and membership.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import type { DescMethod, DescService } from "@bufbuild/protobuf";
import { Code, type Transport } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { expect, onTestFinished, test } from "vitest";
import { Auth, Watch } from "../../src/gen/etcd/rpc_pb.js";
import { CallService } from "../../src/gen/raftnode/calls_pb.js";
import { RaftClientService } from "../../src/gen/raftnode/client_pb.js";
import { DatabaseService } from "../../src/gen/raftnode/database_pb.js";
import { RaftDiscoveryService } from "../../src/gen/raftnode/discovery_pb.js";
import { RaftHostService } from "../../src/gen/raftnode/host_pb.js";
import { TableService } from "../../src/gen/raftnode/tables_pb.js";
import { PlacementCenterService } from "../../src/gen/service_pb.js";
import { CLUSTER_HEADER, FROM_HEADER } from "../../src/raft/transport/headers.js";
import { ACCESS_ROLES, methodName, rolesFor } from "../../src/server/services/access/access-policy.js";
import { createToken, tokenLines } from "../../src/server/services/access/access-tokens.js";
import { PlacementClient } from "../../src/store/client/client.js";
import { createAuthority, type Identity } from "../raft/transport/support/certificates.js";
import { errorOfCall, everyMethod } from "../support/every-method.js";
import { onceAllRespond } from "../support/nodes.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import { TestCluster } from "./cluster.js";

/** Callers get their token from this RPC. */
const OPEN: readonly DescMethod[] = [Auth.method.authenticate];
/**
 * Not callable here: the services for embedders' commands, for many groups, for `addresses` and for databases, and the stream whose calls
 * are authorized one by one.
 */
const NOT_SERVED: readonly DescService[] = [
  RaftClientService,
  RaftHostService,
  RaftDiscoveryService,
  TableService,
  DatabaseService,
  CallService,
];
/** These RPCs do not identify the sending node. */
const NAMELESS: readonly DescMethod[] = [
  PlacementCenterService.method.sendRaftConfChange,
  PlacementCenterService.method.sendRaftCommand,
  PlacementCenterService.method.sendKeyedCommand,
  PlacementCenterService.method.getKeyedResult,
];

/** Sends a small request and returns its error code, or `ok`. */
async function outcome(transport: Transport, method: DescMethod, headers: Record<string, string>) {
  const error = await errorOfCall(transport, method, headers);
  return error === undefined ? "ok" : Code[error.code];
}

async function start(nodes: number) {
  const dir = temporaryFolder();
  const write = (name: string, text: string) => {
    writeFileSync(join(dir, name), text, { mode: 0o600 });
    return join(dir, name);
  };
  const authority = createAuthority("the cluster's authority");
  const { cert, key, ca } = authority.issue("node");
  const tokens = new Map(ACCESS_ROLES.map((role) => [role, createToken(`a-${role}`, [role])]));
  const text = [...tokens.values()].map((token) => `${tokenLines(token).join("\n")}\n`).join("\n");
  const cluster = await TestCluster.start(onTestFinished, nodes, {
    overrides: {
      tls: {
        certFile: write("cert.pem", cert),
        keyFile: write("key.pem", key),
        caFile: write("ca.pem", ca),
        peerNames: ["node"],
      },
      access: { tokensFile: write("tokens.toml", text) },
    },
  });
  const leader = await cluster.leader();
  const open = (shown: Partial<Identity>) =>
    createGrpcTransport({
      baseUrl: `https://${cluster.address(leader)}`,
      nodeOptions: { ...shown, ca },
    });
  const bearer = (token: string | undefined) => ({ authorization: `Bearer ${token}` });
  return { authority, cluster, tokens, open, bearer };
}

test("every RPC rejects missing credentials, unknown tokens and wrong roles", async () => {
  const { authority, tokens, open, bearer } = await start(1);
  const [anonymous, somebody] = [open({}), open(authority.issue("somebody"))];
  const unknown = createToken("x", ["admin"]).token;
  const found: Record<string, unknown> = {};
  const expected: Record<string, unknown> = {};
  const check = async (method: DescMethod) => {
    const closed = ACCESS_ROLES.filter((role) => !rolesFor(method).includes(role));
    const [uncertified, ...responses] = await Promise.all([
      outcome(anonymous, method, bearer(tokens.get("admin")?.token)),
      outcome(somebody, method, {}),
      outcome(somebody, method, bearer(unknown)),
      ...closed.map((role) => outcome(somebody, method, bearer(tokens.get(role)?.token))),
    ]);
    found[methodName(method)] = [uncertified === "ok", ...responses];
    // etcd's clients would treat the usual code as an expired login, and keep retrying.
    const nameless = /^(etcdserverpb|v3\w+pb)\./.test(method.parent.typeName)
      ? "InvalidArgument"
      : "Unauthenticated";
    // Only this code makes them log in again for a watch.
    const invalid = method === Watch.method.watch ? "Unavailable" : "Unauthenticated";
    const refusals = [nameless, invalid, ...closed.map(() => "PermissionDenied")];
    const isServed = !NOT_SERVED.includes(method.parent);
    expected[methodName(method)] = [false, ...refusals.map((code) => (isServed ? code : "Unimplemented"))];
  };
  const methods = (await everyMethod()).filter((method) => !OPEN.includes(method));
  await Promise.all(methods.map(check));
  expect(Object.keys(found).length).toBeGreaterThan(80);
  expect(found).toEqual(expected);
});

test("peer RPCs require a peer name and the cluster id, and reject removed members", async () => {
  const { authority, cluster: nodes, tokens, open, bearer } = await start(2);
  const removed = (await nodes.follower()).node.id;
  const admin = new PlacementClient({
    endpoints: nodes.endpoints,
    token: tokens.get("admin")?.token,
    tls: authority.issue("somebody"),
    deadlineMs: 15_000,
  });
  onTestFinished(() => admin.close());
  await onceAllRespond(() => admin.remove(removed));
  const from = { [FROM_HEADER]: `${removed}` };
  const [somebody, node] = [open(authority.issue("somebody")), open(authority.issue("node"))];
  const token = bearer(tokens.get("peer")?.token);
  const cluster = { [CLUSTER_HEADER]: "test" };
  for (const method of PlacementCenterService.methods) {
    const responses = {
      noName: await outcome(somebody, method, { ...token, ...cluster, ...from }),
      noCluster: await outcome(node, method, token),
      otherCluster: await outcome(node, method, { [CLUSTER_HEADER]: "other", ...from }),
      ...(!NAMELESS.includes(method) && {
        removed: await outcome(node, method, { ...cluster, ...from }),
      }),
    };
    expect([method.name, responses]).toEqual([
      method.name,
      {
        noName: "PermissionDenied",
        noCluster: "InvalidArgument",
        otherCluster: "PermissionDenied",
        ...(!NAMELESS.includes(method) && { removed: "PermissionDenied" }),
      },
    ]);
  }
});
