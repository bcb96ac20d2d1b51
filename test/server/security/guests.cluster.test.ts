// What each kind of caller reaches on a node that has `expose` but no tokens. Every RPC and page needs a row.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { Readable } from "node:stream";
import type { DescMethod } from "@bufbuild/protobuf";
import { Code, createClient, type Transport } from "@connectrpc/connect";
import { createConnectTransport, createGrpcTransport } from "@connectrpc/connect-node";
import { expect, test } from "vitest";
import { CallService } from "../../../src/gen/raftnode/calls_pb.js";
import { DatabaseService } from "../../../src/gen/raftnode/database_pb.js";
import { TableService } from "../../../src/gen/raftnode/tables_pb.js";
import { embedRaftNode } from "../../../src/index.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { readLocalToken } from "../../../src/server/security/local-token.js";
import { createLocalToken, NO_LOCAL_TOKEN } from "../../../src/server/services/access/access-tokens.js";
import { OPERATOR_PATHS } from "../../../src/server/services/monitoring/operator-pages.js";
import { expose, shop, startShop } from "../../database/client/shop.js";
import { createAuthority } from "../../raft/transport/support/certificates.js";
import { errorOfCall, everyMethod } from "../../support/every-method.js";
import { collect } from "../../support/iteration.js";
import { addressesFor, startHost } from "../../support/nodes.js";
import { closeAfterTest } from "../../support/teardown.js";
import { temporaryFolder } from "../../support/temporary-folder.js";

/** `absent` means that a database does not serve the RPC. */
type Audience = "guests" | "operators" | "absent";
type Rows = Partial<Record<Audience, string>>;

/** The methods of each service, separated by spaces. Operators include nodes, because both have the local token. */
const RPCS: Readonly<Record<string, Rows>> = {
  "raftnode.v1.DatabaseService": {
    guests: "Command Query Changes View SyncView RenewLease ReleaseLease Describe",
  },
  "raftnode.v1.AccessService": { guests: "WhoAmI" },
  "raftnode.v1.RaftMetricsService": { guests: "Metrics Leader Members Cluster CompareStates WatchMetrics" },
  "grpc.health.v1.Health": { guests: "Check List Watch" },
  "grpc.reflection.v1.ServerReflection": { guests: "ServerReflectionInfo" },
  "grpc.reflection.v1alpha.ServerReflection": { guests: "ServerReflectionInfo" },
  "raftnode.v1.TableService": { operators: "ListTables GetRow ScanRows WriteRows" },
  "raftnode.v1.RaftAdminService": {
    operators: `Initialize AddLearner PromoteLearner RemoveNode ChangeMembership UpdateAddress TransferLeader TakeSnapshot
      DownloadSnapshot Compact SkipEntry SkipEntryStep LogLevel InspectState RebuildState ReadState`,
  },
  "raftnode.v1.RaftHostService": {
    guests: "Groups Processes",
    operators: `BalanceLeaders UpdateDirectory ProbeGroup CreateReplica DeleteReplica DeleteGroup RestoreReplica
      CompactGroups`,
  },
  "raftnode.v1.PlacementCenterService": {
    operators: `SendRaftMessage StreamRaftMessages SendRaftConfChange SendRaftCommand SendKeyedCommand GetKeyedResult
      InstallSnapshot`,
  },
  "raftnode.v1.RaftDiscoveryService": { operators: "Discover Join Promote" },
  "raftnode.v1.RaftClientService": { absent: "Write Read" },
  "raftnode.v1.KvService": {
    absent: "Set Get Delete DeleteRange Exists Range Txn Watch GrantLease KeepLease RevokeLease Leases",
  },
};
const PAGES_FOR_GUESTS = ["/livez", "/readyz", "/status", "/metrics"];

/** etcd's API exists only in the store. The calls in CallService's stream are authorized one by one. */
const needsRow = ({ parent }: DescMethod): boolean =>
  parent !== CallService && !/^(etcdserverpb|v3\w+pb)\./.test(parent.typeName);

function audienceOf({ parent, name }: DescMethod): string | undefined {
  const rows = Object.entries(RPCS[parent.typeName] ?? {});
  return rows.find(([, names]) => names.split(/\s+/).includes(name))?.[0];
}

interface Visitor {
  readonly name: string;
  readonly transport: Transport;
  readonly token?: string | undefined;
  readonly isOperator: boolean;
}

function visitorsByToken(transport: Transport): Visitor[] {
  return [
    { name: "no token", transport, isOperator: false },
    { name: "an invented token", transport, token: "invented-0123456789", isOperator: false },
    { name: "another user's token", transport, token: createLocalToken(), isOperator: false },
    { name: "a forwarded guest", transport, token: NO_LOCAL_TOKEN, isOperator: false },
    { name: "the local token", transport, token: readLocalToken(), isOperator: true },
  ];
}

const overGrpc = (address: string): Transport => createGrpcTransport({ baseUrl: `http://${address}` });

async function startWithAddresses(): Promise<Visitor[]> {
  const [{ address }] = await addressesFor(1);
  const place = { clusterId: "shop", dataDir: temporaryFolder(), advertise: address, addresses: [address] };
  const replica = await embedRaftNode({
    ...place,
    machine: shop,
    expose,
    http: "127.0.0.1:0",
    logger: SILENT,
  });
  closeAfterTest(replica);
  const baseUrl = `http://127.0.0.1:${replica.httpAddress?.port}`;
  const overHttp1 = visitorsByToken(createConnectTransport({ baseUrl, httpVersion: "1.1" }));
  return [
    ...visitorsByToken(overGrpc(address)),
    ...overHttp1.map((visitor) => ({ ...visitor, name: `${visitor.name} on HTTP/1.1` })),
  ];
}

async function startGroups(list: object): Promise<Visitor[]> {
  const members = await addressesFor(1);
  const host = await startHost(members[0], { machine: shop, insecurePeers: true, logger: SILENT, ...list });
  await host.createGroup({ id: 0, members });
  return visitorsByToken(overGrpc(members[0].address));
}

async function startWithCertificates(): Promise<Visitor[]> {
  const authority = createAuthority("authority");
  const folder = temporaryFolder();
  const { cert, key, ca } = authority.issue("node");
  for (const [name, text] of Object.entries({ cert, key, ca })) writeFileSync(join(folder, name), text);
  const files = { certFile: join(folder, "cert"), keyFile: join(folder, "key"), caFile: join(folder, "ca") };
  const { address } = await startShop({ tls: { ...files, peerNames: ["node"] } });
  const as = (name: string) =>
    createGrpcTransport({ baseUrl: `https://${address}`, nodeOptions: authority.issue(name) });
  return [
    ...visitorsByToken(as("worker")),
    { name: "a node's certificate", transport: as("node"), isOperator: true },
  ];
}

function headersOf(token: string | undefined): Record<string, string> {
  return token === undefined ? {} : { authorization: `Bearer ${token}` };
}

async function verdictOn(method: DescMethod, { transport, token }: Visitor): Promise<string> {
  const error = await errorOfCall(transport, method, headersOf(token));
  if (error?.code === Code.Unimplemented && /unknown method|404/.test(error.message)) return "absent";
  // The handlers refuse most of these empty requests for reasons of their own.
  return error?.code === Code.PermissionDenied && /expose does not cover/.test(error.message)
    ? "refused"
    : "admitted";
}

test("every RPC has a row", async () => {
  const methods = (await everyMethod()).filter(needsRow);
  expect(methods.filter((method) => audienceOf(method) === undefined).map(String)).toEqual([]);
});

test.for<[string, () => Promise<Visitor[]>, RegExp]>([
  ["a node with addresses", startWithAddresses, /Host/],
  ["a node with certificates", startWithCertificates, /Host|Discovery/],
  ["a host with a list", () => startGroups({ expose }), /Discovery/],
  ["a host whose group has a list", () => startGroups({ group: () => ({ expose }) }), /Discovery/],
  [
    "a host with an empty list, whose group has the machine",
    () => startGroups({ machine: undefined, expose: {}, group: () => ({ machine: shop }) }),
    /Discovery|Database/,
  ],
])("each caller reaches only its RPCs on %s", async ([, start, absentServices]) => {
  const visitors = await start();
  const found: Record<string, string> = {};
  const expected: Record<string, string> = {};
  for (const method of await everyMethod()) {
    if (method.parent === CallService) continue;
    const audience = absentServices.test(method.parent.typeName)
      ? "absent"
      : (audienceOf(method) ?? "absent");
    const check = async (visitor: Visitor): Promise<void> => {
      const isHttp1 = visitor.name.endsWith("HTTP/1.1");
      if (isHttp1 && method.methodKind === "bidi_streaming") return;
      const isAbsent =
        audience === "absent" || (isHttp1 && /Placement|Discovery/.test(method.parent.typeName));
      const key = `${method} with ${visitor.name}`;
      expected[key] = isAbsent
        ? "absent"
        : audience === "guests" || visitor.isOperator
          ? "admitted"
          : "refused";
      found[key] = await verdictOn(method, visitor);
    };
    await Promise.all(visitors.map(check));
  }
  expect(found).toEqual(expected);
});

test("the calls in a stream of CallService are authorized one by one", async () => {
  const { address } = await startShop();
  const calls = [DatabaseService.method.describe, TableService.method.listTables].map((method, id) => ({
    id,
    path: `/${method.parent.typeName}/${method.name}`,
  }));
  const baseUrl = `http://${address}`;
  const transport = createConnectTransport({ baseUrl, httpVersion: "2", acceptCompression: [] });
  for (const { name, token, isOperator } of visitorsByToken(transport)) {
    const responses = createClient(CallService, transport).exchange(Readable.from([{ calls }]), {
      headers: headersOf(token),
    });
    const answers = (await collect(responses)).flatMap(({ answers }) => answers);
    const refused = answers
      .filter(({ outcome }) => outcome.case === "error" && outcome.value.code === Code.PermissionDenied)
      .map(({ id }) => id);
    expect([name, answers.length, refused]).toEqual([name, 2, isOperator ? [] : [1]]);
  }
});

test("each caller reads every page", async () => {
  const { replica } = await startShop({ http: "127.0.0.1:0" });
  await replica.read(() => {});
  expect(PAGES_FOR_GUESTS).toEqual(OPERATOR_PATHS);
  const baseUrl = `http://127.0.0.1:${replica.httpAddress?.port}`;
  for (const { name, token } of visitorsByToken(createConnectTransport({ baseUrl, httpVersion: "1.1" })))
    for (const path of [...PAGES_FOR_GUESTS, "/"]) {
      const { status } = await fetch(baseUrl + path, { headers: headersOf(token) });
      expect([name, path, status]).toEqual([name, path, 200]);
    }
});
