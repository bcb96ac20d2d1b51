// Calls every RPC of raftnode.v1 and grpc.health.v1 on a real process over HTTP/2. The tests fail for an RPC that is
// missing from the table.

import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { create, toBinary } from "@bufbuild/protobuf";
import { createClient, type Transport } from "@connectrpc/connect";
import { createConnectTransport, createGrpcTransport } from "@connectrpc/connect-node";
import { expect, test } from "vitest";
import { ConfChangeType, ConfChangeV2Schema } from "../../src/gen/eraftpb_pb.js";
import { Health, HealthCheckResponse_ServingStatus } from "../../src/gen/grpc/health/v1/health_pb.js";
import { AccessService } from "../../src/gen/raftnode/access_pb.js";
import { EntryStanding, RaftAdminService } from "../../src/gen/raftnode/admin_pb.js";
import { CallService } from "../../src/gen/raftnode/calls_pb.js";
import { RaftClientService } from "../../src/gen/raftnode/client_pb.js";
import { ExistsRequestSchema, KvService } from "../../src/gen/raftnode/kv_pb.js";
import { RaftMetricsService, Role } from "../../src/gen/raftnode/metrics_pb.js";
import { MembershipContextSchema } from "../../src/gen/records/raft_pb.js";
import { PlacementCenterService } from "../../src/gen/service_pb.js";
import { ownMethods } from "../support/every-method.js";
import { freePorts } from "../support/ports.js";
import { startProcess } from "../support/processes.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import { startListening } from "./support.js";

const CLUSTER = "rpcs";
const EMBEDDER = fileURLToPath(new URL("embedder.mjs", import.meta.url));
const DEADLINE_MS = 60_000;
const bytes = (text: string) => new TextEncoder().encode(text);

interface Real {
  readonly kv: ReturnType<typeof createClient<typeof KvService>>;
  readonly admin: ReturnType<typeof createClient<typeof RaftAdminService>>;
  readonly metrics: ReturnType<typeof createClient<typeof RaftMetricsService>>;
  readonly peers: ReturnType<typeof createClient<typeof PlacementCenterService>>;
  readonly health: ReturnType<typeof createClient<typeof Health>>;
  readonly transport: Transport;
  readonly addresses: readonly string[];
  /** Fetches the metrics of the node with this id over HTTP/1.1. */
  readonly scrape: (id: number) => Promise<string>;
}

/** Called in this order: each call depends on the state that earlier ones leave. */
const CALLS: Readonly<Record<string, (real: Real) => Promise<void>>> = {
  "RaftAdminService.Initialize": async ({ admin, addresses }) => {
    const members = [{ id: 1n, address: addresses[0] ?? "" }];
    const { membership } = await admin.initialize({ members });
    expect(membership?.members).toMatchObject(members);
  },
  "KvService.Set": async ({ kv }) => {
    expect(await kv.set({ key: "k", value: bytes("v") })).toMatchObject({ revision: 1n, refused: false });
  },
  "KvService.Get": async ({ kv }) => {
    expect(await kv.get({ key: "k" })).toMatchObject({ found: true, modRevision: 1n });
  },
  "KvService.Exists": async ({ kv }) => {
    expect(await kv.exists({ key: "other" })).toMatchObject({ exists: false });
  },
  "KvService.Txn": async ({ kv }) => {
    const operation = { case: "set", value: { key: "t", value: bytes("t") } } as const;
    expect(await kv.txn({ success: [{ operation }] })).toMatchObject({ succeeded: true, revision: 2n });
  },
  "CallService.Exchange": async ({ addresses }) => {
    const baseUrl = `http://${addresses[0]}`;
    const connect = createConnectTransport({ baseUrl, httpVersion: "2", acceptCompression: [] });
    const message = toBinary(ExistsRequestSchema, create(ExistsRequestSchema, { key: "k" }));
    async function* calls() {
      yield { calls: [{ id: 1, path: "/raftnode.v1.KvService/Exists", message }] };
    }
    for await (const { answers } of createClient(CallService, connect).exchange(calls())) {
      expect(answers).toMatchObject([{ id: 1, outcome: { case: "message" } }]);
      return;
    }
  },
  "KvService.Range": async ({ kv }) => {
    const { entries } = await kv.range({ range: { range: { case: "prefix", value: "" } } });
    expect(entries.map(({ key }) => key)).toEqual(["k", "t"]);
  },
  "KvService.Delete": async ({ kv }) => {
    expect(await kv.delete({ key: "t" })).toMatchObject({ deleted: true, revision: 3n });
  },
  "KvService.DeleteRange": async ({ kv }) => {
    const range = { range: { case: "prefix", value: "none/" } } as const;
    expect(await kv.deleteRange({ range })).toMatchObject({ deleted: 0n, refused: false });
  },
  "KvService.Watch": async ({ kv }) => {
    const range = { range: { case: "key", value: "t" } } as const;
    for await (const { events } of kv.watch({ range, fromRevision: 1n })) {
      if (events.length === 0) continue;
      expect(events[0]?.entry?.key).toBe("t");
      return;
    }
  },
  "KvService.GrantLease": async ({ kv }) => {
    expect(await kv.grantLease({ ttlMs: 60_000, leaseId: 5n })).toMatchObject({
      leaseId: 5n,
      refused: false,
    });
  },
  "KvService.KeepLease": async ({ kv }) => {
    expect(await kv.keepLease({ leaseId: 5n })).toMatchObject({ ttlMs: 60_000 });
  },
  "KvService.Leases": async ({ kv }) => {
    expect(await kv.leases({})).toMatchObject({ leases: [{ leaseId: 5n, ttlMs: 60_000, keys: 0 }] });
  },
  "KvService.RevokeLease": async ({ kv }) => {
    expect(await kv.revokeLease({ leaseId: 5n })).toMatchObject({ revoked: true });
  },
  "RaftMetricsService.Metrics": async ({ metrics }) => {
    expect(await metrics.metrics({})).toMatchObject({ id: 1n, clusterId: CLUSTER, role: Role.LEADER });
  },
  "RaftMetricsService.Cluster": async ({ metrics }) => {
    expect(await metrics.cluster({})).toMatchObject({ id: 1n, nodes: [{ id: 1n, problem: "" }] });
  },
  "RaftMetricsService.CompareStates": async ({ metrics }) => {
    expect(await metrics.compareStates({})).toMatchObject({ majority: [1n], differing: [] });
  },
  "RaftAdminService.InspectState": async ({ admin, metrics }) => {
    for await (const { index, recordCount } of admin.inspectState({})) {
      if (index === 0n) await metrics.compareStates({});
      else return expect(recordCount).toBeGreaterThan(0n);
    }
    expect.unreachable();
  },
  "RaftAdminService.RebuildState": async ({ admin }) => {
    expect(await admin.rebuildState({})).toMatchObject({ rebuilt: false });
  },
  "RaftAdminService.ReadState": async ({ admin }) => {
    await expect(admin.readState({})).rejects.toThrow("runs no typed machine");
  },
  "AccessService.WhoAmI": async ({ transport }) => {
    expect((await createClient(AccessService, transport).whoAmI({})).roles).toContain("admin");
  },
  "RaftMetricsService.Leader": async ({ metrics, addresses }) => {
    expect(await metrics.leader({})).toMatchObject({ leaderId: 1n, leaderAddress: addresses[0] });
  },
  "RaftMetricsService.Members": async ({ metrics }) => {
    expect((await metrics.members({})).membership?.members).toHaveLength(1);
  },
  "RaftMetricsService.WatchMetrics": async ({ metrics }) => {
    for await (const { id } of metrics.watchMetrics({})) {
      expect(id).toBe(1n);
      return;
    }
  },
  "RaftAdminService.TakeSnapshot": async ({ admin }) => {
    expect((await admin.takeSnapshot({})).snapshot).toMatchObject({ clusterId: CLUSTER });
  },
  "RaftAdminService.DownloadSnapshot": async ({ admin }) => {
    let received = 0n;
    let announced: bigint | undefined;
    for await (const { part } of admin.downloadSnapshot({})) {
      if (part.case === "snapshot") announced = part.value.sizeBytes;
      if (part.case === "chunk") received += BigInt(part.value.data.length);
    }
    expect(received).toBe(announced);
  },
  "RaftAdminService.Compact": async ({ admin }) => {
    expect((await admin.compact({})).firstIndex).toBeGreaterThan(4n);
  },
  "RaftAdminService.SkipEntry": async ({ admin }) => {
    await expect(admin.skipEntry({ index: 2n })).rejects.toThrow("entry 2 has been applied");
  },
  "RaftAdminService.SkipEntryStep": async ({ admin }) => {
    const response = await admin.skipEntryStep({ nodeId: 1n, clusterId: CLUSTER, index: 2n });
    expect(response.standing).toBe(EntryStanding.APPLIED);
  },
  "RaftAdminService.LogLevel": async ({ admin }) => {
    expect(await admin.logLevel({})).toMatchObject({ level: "configured" });
    expect(await admin.logLevel({ level: "debug" })).toMatchObject({ level: "debug" });
  },
  "RaftAdminService.AddLearner": async ({ admin, addresses }) => {
    const { membership } = await admin.addLearner({ nodeId: 2n, address: addresses[1] ?? "" });
    expect(membership?.members).toMatchObject([{ learner: false }, { id: 2n, learner: true }]);
  },
  "RaftAdminService.PromoteLearner": async ({ admin }) => {
    await untilAccepted(() => admin.promoteLearner({ nodeId: 2n }));
  },
  // These two check what the new node received. The log was compacted, so a snapshot came first, and then messages.
  "PlacementCenterService.InstallSnapshot": async ({ scrape }) => {
    expect(await scrape(2)).toMatch(/^\w+network_snapshot_received_bytes_total\{[^}]*\} [1-9]/m);
  },
  "PlacementCenterService.SendRaftMessage": async ({ peers }) => {
    const headers = { "raft-cluster-id": CLUSTER, "raft-from": "2" };
    expect(await peers.sendRaftMessage({}, { headers })).toMatchObject({ rejected: [] });
  },
  "PlacementCenterService.StreamRaftMessages": async ({ scrape }) => {
    expect(await scrape(2)).toMatch(/^\w+network_peer_received_bytes_total\{[^}]*\} [1-9]/m);
  },
  "RaftAdminService.UpdateAddress": async ({ admin, addresses }) => {
    const { membership } = await admin.updateAddress({ nodeId: 2n, address: addresses[1] ?? "" });
    expect(membership?.members[1]?.address).toBe(addresses[1]);
  },
  "RaftAdminService.TransferLeader": async ({ admin }) => {
    expect(await admin.transferLeader({ nodeId: 2n })).toMatchObject({ leaderId: 2n });
    expect(await admin.transferLeader({ nodeId: 1n })).toMatchObject({ leaderId: 1n });
  },
  "RaftAdminService.ChangeMembership": async ({ admin }) => {
    const members = [{ id: 1n }, { id: 2n, learner: true }];
    const { membership } = await admin.changeMembership({ members });
    expect(membership?.members[1]).toMatchObject({ id: 2n, learner: true });
  },
  "RaftAdminService.RemoveNode": async ({ admin }) => {
    const { membership } = await admin.removeNode({ nodeId: 2n });
    expect(membership?.members).toHaveLength(1);
  },
  "PlacementCenterService.SendRaftConfChange": async ({ peers }) => {
    const [port] = await freePorts(1);
    const change = create(ConfChangeV2Schema, {
      changes: [{ type: ConfChangeType.AddLearnerNode, nodeId: 3n }],
      context: toBinary(
        MembershipContextSchema,
        create(MembershipContextSchema, { addresses: [{ id: 3n, address: `127.0.0.1:${port}` }] }),
      ),
    });
    const message = toBinary(ConfChangeV2Schema, change);
    const { confState } = await peers.sendRaftConfChange(
      { message },
      { headers: { "raft-cluster-id": CLUSTER } },
    );
    expect(confState.length).toBeGreaterThan(0);
  },
  "Health.Check": async ({ health }) => {
    expect((await health.check({})).status).toBe(HealthCheckResponse_ServingStatus.SERVING);
  },
  "Health.Watch": async ({ health }) => {
    for await (const { status } of health.watch({ service: KvService.typeName })) {
      expect(status).toBe(HealthCheckResponse_ServingStatus.SERVING);
      return;
    }
  },
};

/** The placement center has no custom commands and only one group, so other embedders' processes serve these RPCs. */
const SERVED_BY_EMBEDDERS = [
  "RaftHostService.Groups",
  "RaftHostService.BalanceLeaders",
  "RaftHostService.Processes",
  "RaftHostService.UpdateDirectory",
  "RaftHostService.ProbeGroup",
  "RaftHostService.CreateReplica",
  "RaftHostService.DeleteReplica",
  "RaftHostService.DeleteGroup",
  "RaftHostService.RestoreReplica",
  "RaftHostService.CompactGroups",
  "RaftClientService.Write",
  "RaftClientService.Read",
  "PlacementCenterService.SendRaftCommand",
  "PlacementCenterService.SendKeyedCommand",
  "PlacementCenterService.GetKeyedResult",
];

/** Only nodes with `addresses` serve these RPCs. The processes in ./templates call them to replace a lost volume. */
const SERVED_WITH_ADDRESSES = [
  "RaftDiscoveryService.Discover",
  "RaftDiscoveryService.Join",
  "RaftDiscoveryService.Promote",
];

/** Only a database serves these RPCs: see test/cli/table and test/client/database. */
const SERVED_BY_DATABASES = [
  "DatabaseService.Command",
  "DatabaseService.Query",
  "DatabaseService.Changes",
  "DatabaseService.View",
  "DatabaseService.SyncView",
  "DatabaseService.RenewLease",
  "DatabaseService.ReleaseLease",
  "DatabaseService.Describe",
  "TableService.ListTables",
  "TableService.GetRow",
  "TableService.ScanRows",
  "TableService.WriteRows",
];

test("every RPC is listed in the table", async () => {
  const known = [...(await ownMethods()), ...Health.methods].map(
    ({ parent, name }) => `${parent.name}.${name}`,
  );
  const listed = [
    ...Object.keys(CALLS),
    ...SERVED_BY_EMBEDDERS,
    ...SERVED_WITH_ADDRESSES,
    ...SERVED_BY_DATABASES,
  ];
  // A later version of the health service may have more methods.
  expect(listed.toSorted()).toEqual(known.filter((name) => name !== "Health.List").toSorted());
});

test("a real process serves every RPC", async () => {
  const folder = temporaryFolder();
  const ports = await freePorts(4);
  const addresses = ports.slice(0, 2).map((port) => `127.0.0.1:${port}`);
  for (const [at, address] of addresses.entries()) {
    const own = ["--id", String(at + 1), "--data", join(folder, `node-${at + 1}`), "--listen", address];
    const http = ["--http", `127.0.0.1:${ports[at + 2]}`];
    await startListening(["start", ...own, ...http, "--cluster-id", CLUSTER, "--join", "--tick-ms", "50"]);
  }
  const transport = createGrpcTransport({
    baseUrl: `http://${addresses[0]}`,
    defaultTimeoutMs: DEADLINE_MS,
  });
  const real: Real = {
    kv: createClient(KvService, transport),
    admin: createClient(RaftAdminService, transport),
    metrics: createClient(RaftMetricsService, transport),
    peers: createClient(PlacementCenterService, transport),
    health: createClient(Health, transport),
    transport,
    addresses,
    scrape: async (id) => (await fetch(`http://127.0.0.1:${ports[id + 1]}/metrics`)).text(),
  };
  for (const [name, call] of Object.entries(CALLS)) {
    await call(real).catch((error: unknown) => {
      throw new Error(`${name}: ${String(error)}`, { cause: error });
    });
  }
});

test("an embedder's process serves custom commands and queries, also after SIGKILL", async () => {
  const [port = 0] = await freePorts(1);
  const folder = temporaryFolder();
  const startEmbedder = async () => {
    const node = startProcess([EMBEDDER, String(port), folder]);
    await node.says(/listening/);
    return node;
  };
  const transport = () =>
    createGrpcTransport({ baseUrl: `http://127.0.0.1:${port}`, defaultTimeoutMs: DEADLINE_MS });
  const call = () => createClient(RaftClientService, transport());
  const first = await startEmbedder();
  const written = await call().write({ command: bytes("acknowledged") });
  expect(Buffer.from(written.result).toString()).toBe("12");
  const forwarded = await createClient(PlacementCenterService, transport()).sendRaftCommand(
    { command: bytes("!") },
    { headers: { "raft-cluster-id": "list", "raft-from": "2" } },
  );
  expect(Buffer.from(forwarded.result).toString()).toBe("13");
  first.signal("SIGKILL");
  await first.finished;
  await startEmbedder();
  const read = await call().read({ query: bytes("") });
  expect(Buffer.from(read.result).toString()).toBe("acknowledged!");
  expect(read.applied).toBeGreaterThanOrEqual(written.index);
});

/** Retries while the learner is rejected for lagging. */
async function untilAccepted(call: () => Promise<unknown>): Promise<void> {
  const untilMs = performance.now() + DEADLINE_MS;
  for (;;) {
    try {
      await call();
      return;
    } catch (error) {
      if (performance.now() >= untilMs || !String(error).includes("caught up")) throw error;
    }
  }
}
