// Tests node configuration: accepted input, error messages, and the component that each option reaches.

import { existsSync, mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { createClient } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { PlacementConfigInvalid, parseAddress, parseEndpoints } from "../../src/client/endpoints.js";
import { RaftAdminService } from "../../src/gen/raftnode/admin_pb.js";
import { KvService } from "../../src/gen/raftnode/kv_pb.js";
import { RaftNode } from "../../src/raft/runtime/raft-node.js";
import { GroupLogs } from "../../src/raft/storage/group-logs.js";
import { NodeAccess } from "../../src/server/security/access.js";
import { createToken, tokenLines } from "../../src/server/services/access/access-tokens.js";
import {
  checkPlacementConfig,
  type PlacementConfig,
  parseEtcdAddress,
  parsePeers,
} from "../../src/store/config.js";
import { KvStateMachine } from "../../src/store/kv/kv-state-machine.js";
import { findPlacementProblems, startPlacementCenter } from "../../src/store/server.js";
import { RecordingLogger } from "../raft/transport/support/doubles.js";
import { refusalOf, transportTo } from "../support/calls.js";
import { addressesFor } from "../support/nodes.js";
import { portOf } from "../support/ports.js";
import { temporaryFolder } from "../support/temporary-folder.js";

describe("addresses", () => {
  test.each(["LocalHost:7001", "localhost.:7001"])(
    "%s is a loopback address, which needs no TLS",
    async (own) => {
      const place = { listen: own, advertise: ` ${own} `, addresses: [own, "localhost:7002"] };
      expect(await findPlacementProblems({ clusterId: "c", dataDir: temporaryFolder(), ...place })).toEqual(
        [],
      );
    },
  );

  test.each([
    ["127.0.0.1:7001", { host: "127.0.0.1", port: 7001 }],
    ["node-1.example.com:443", { host: "node-1.example.com", port: 443 }],
    ["[::1]:7001", { host: "::1", port: 7001 }],
    ["localhost:0", { host: "localhost", port: 0 }],
  ])("accepts %s", (text, parts) => {
    expect(parseAddress(text)).toEqual(parts);
  });

  test.each([
    ["7001", '--listen "7001" has no port: write host:port, as in 127.0.0.1:7001'],
    [":7001", '--listen ":7001" has no valid host: write host:port, as in 127.0.0.1:7001 or [::1]:7001'],
    [
      "::1:7001",
      '--listen "::1:7001" has no valid host: write host:port, as in 127.0.0.1:7001 or [::1]:7001',
    ],
    ["a b:1", '--listen "a b:1" has no valid host: write host:port, as in 127.0.0.1:7001 or [::1]:7001'],
    [
      "http://h:1",
      '--listen "http://h:1" has no valid host: write host:port, as in 127.0.0.1:7001 or [::1]:7001',
    ],
    ["host:", '--listen "host:" has no port between 0 and 65535: write host:port, as in 127.0.0.1:7001'],
    [
      "host:65536",
      '--listen "host:65536" has no port between 0 and 65535: write host:port, as in 127.0.0.1:7001',
    ],
    [
      "host:7e3",
      '--listen "host:7e3" has no port between 0 and 65535: write host:port, as in 127.0.0.1:7001',
    ],
  ])("rejects %s and shows the expected format", (text, message) => {
    expect(() => parseAddress(text, "--listen")).toThrow(message);
  });
});

describe("peers", () => {
  test("accepts the largest id and normalizes addresses", () => {
    expect([...parsePeers(" 18446744073709551615=h:007 ,1=[::1]:1")]).toEqual([
      [2n ** 64n - 1n, "h:7"],
      [1n, "[::1]:1"],
    ]);
  });

  test.each([
    ["", '--members "" is not id=host:port'],
    [
      "127.0.0.1:7001",
      '"127.0.0.1:7001" is not id=host:port with an id of 1 or higher, as in 1=127.0.0.1:7001,2=',
    ],
    ["0=h:1", '"0=h:1" is not id=host:port with an id of 1 or higher'],
    ["18446744073709551616=h:1", "is not id=host:port with an id of 1 or higher"],
    ["1=h:1,1=h:2", "--members lists node 1 twice"],
    ["1=h:1,2=h:1", "--members gives nodes 1 and 2 the same address h:1"],
    ["1=h:1,2=h:01", "--members gives nodes 1 and 2 the same address h:1"],
    ["x1=h:1", '"x1=h:1" is not id=host:port'],
    ["1=h", '--members: address of node 1 "h" has no port'],
    ["1=h:0", '--members: address of node 1 "h:0" has port 0, which cannot be dialled'],
    ["1=h:1,", '"" is not id=host:port'],
  ])("rejects %j", (text, message) => {
    expect(() => parsePeers(text, "--members")).toThrow(message);
  });
});

describe("endpoints", () => {
  test.each([
    [" a:1 , [::1]:2"],
    ["a:1,[::1]:2,"],
    [" a:1 , [::1]:2, ".split(",")],
    [["a:1", "[::1]:2"]],
    [
      [
        { host: "a", port: 1 },
        { host: "::1", port: 2 },
      ],
    ],
  ])("accepts %j", (given) => {
    expect(parseEndpoints(given)).toEqual(["a:1", "[::1]:2"]);
  });

  test("an endpoint with an IPv6 zone does not keep a client from using the others", () => {
    expect(parseEndpoints("a:1,[fe80::1%1]:2")).toContain("a:1");
    expect(() => parseEndpoints("[fe80::1%eth0]:2")).toThrow("no valid host");
  });

  test.each([
    [undefined, "endpoints is empty"],
    [[], "endpoints is empty"],
    ["a:1,b", 'endpoint "b" has no port'],
    [["a:1", "b:0"], 'endpoint "b:0" has port 0'],
    [[{ host: "a", port: 0 }], 'endpoint "a:0" has port 0'],
    [["https://a:1"], 'endpoint "https://a:1" is a URL, but a client in Node.js needs the host:port'],
    ["a:1, http://b", "if a server renders yours, create the client in an effect"],
  ])("rejects %j", (given, message) => {
    expect(() => parseEndpoints(given)).toThrow(message);
    expect(() => parseEndpoints(given)).toThrow(PlacementConfigInvalid);
  });
});

describe("node configuration", () => {
  const good: PlacementConfig = { id: 1n, clusterId: "c", dataDir: "d", listen: "127.0.0.1:7001" };

  test("fills in defaults", () => {
    expect(checkPlacementConfig(good)).toMatchObject({
      listen: { host: "127.0.0.1", port: 7001 },
      http: undefined,
      etcd: undefined,
      console: "on",
      limits: { maxValueBytes: 1_572_864, defaultDeadlineMs: 5_000, historyRevisions: 1_000_000 },
    });
  });

  test.each<[Partial<PlacementConfig>, object]>([
    [{ clusterId: "Aa0._-".padEnd(64, "z") }, {}],
    [{ console: "read-only" }, { console: "read-only" }],
    [{ http: "h:1" }, { http: { host: "h", port: 1 } }],
    [{ etcd: "h" }, { etcd: { host: "h", port: 2379 } }],
    [{ etcd: { host: "h", port: 1 } }, { etcd: { host: "h", port: 1 } }],
  ])("accepts %j", (given, expected) => {
    expect(checkPlacementConfig({ ...good, ...given })).toMatchObject(expected);
  });

  test("accepts members without this node once its folder has a log", () => {
    const dataDir = temporaryFolder();
    mkdirSync(join(dataDir, "log"));
    expect(() => checkPlacementConfig({ ...good, dataDir, members: new Map([[2n, "h:1"]]) })).not.toThrow();
  });

  test("accepts numeric ids, a member list and address objects", () => {
    const members = [
      { id: 1, address: "127.0.0.1:7001" },
      { id: 2n, address: "127.0.0.1:7002" },
    ];
    const listen = { host: "127.0.0.1", port: 7001 };
    expect(checkPlacementConfig({ ...good, id: 1, listen, members })).toMatchObject({
      id: 1n,
      listen,
      members: new Map([
        [1n, "127.0.0.1:7001"],
        [2n, "127.0.0.1:7002"],
      ]),
    });
  });

  const mistakes: readonly (readonly [string, Partial<PlacementConfig>, string])[] = [
    ["id 0", { id: 0n }, "id must be 1 or higher, got 0"],
    ["a fractional id", { id: 1.5 }, "id must be an integer, as in 1 or 1n, got 1.5"],
    [
      "a cluster id with a slash",
      { clusterId: "a/b" },
      'cluster id "a/b" must be 1 to 64 letters, digits, ".", "_" or "-"',
    ],
    ["an empty cluster id", { clusterId: "" }, "must be 1 to 64 letters"],
    ["an overlong cluster id", { clusterId: "c".repeat(65) }, "must be 1 to 64 letters"],
    ["an unknown console mode", JSON.parse('{ "console": "yes" }'), 'console is "yes": give on, '],
    ["a malformed listen address", { listen: "7001" }, 'listen "7001" has no port'],
    ["a malformed etcd address", { etcd: { host: "h", port: -1 } }, "etcd"],
    ["a data folder that is not a string", JSON.parse('{ "dataDir": null }'), "data folder is empty"],
    ["no data folder", { dataDir: "" }, "data folder is empty"],
    [
      "members without this node",
      { members: new Map([[2n, "h:1"]]) },
      "members lists 2 but not this node, 1",
    ],
    ["an advertised address with port 0", { advertise: "h:0" }, 'advertise "h:0" has port 0'],
    ["a malformed http address", { http: "8080" }, 'http "8080" has no port'],
    [
      "a limit of 0",
      { limits: { maxValueBytes: 0 } },
      "maxValueBytes must be an integer from 1 to 8388608, got 0",
    ],
  ];
  test.each(mistakes)("rejects %s", (_, change, message) => {
    expect(() => checkPlacementConfig({ ...good, ...change })).toThrow(message);
    expect(() => checkPlacementConfig({ ...good, ...change })).toThrow(PlacementConfigInvalid);
  });

  /** Options that the embedded node reads. */
  const passedOn: readonly (readonly [change: object, message: string | RegExp])[] = [
    [{ forwarding: "perhaps" }, "forwarding must be forward or refuse"],
    [{ tickIntervalMs: 0 }, "tickIntervalMs"],
    [{ compaction: { keepEntries: -1 } }, "keepEntries"],
    [{ space: { quotaBytes: -1 } }, "quotaBytes"],
    [{ access: { tokensFile: "none.toml" } }, "this node requires tokens"],
    // Both files are read concurrently, so either may fail first.
    [{ tls: { certFile: "none.crt", keyFile: "none.key" } }, /none\.(crt|key)/],
  ];
  test.each(passedOn)("does not start or create a folder with %o", async (change, message) => {
    const dataDir = join(temporaryFolder(), "data");
    const config = { ...good, listen: "127.0.0.1:0", dataDir, ...change };
    await expect(startPlacementCenter(config)).rejects.toThrow(message);
    expect(existsSync(dataDir)).toBe(false);
  });

  const MEMBERS = [1, 2].map((id) => ({ id, address: `localhost:700${id}` }));
  test.each<[Partial<PlacementConfig>, object]>([
    [{ etcd: "127.0.0.1" }, { hasPeers: true, addresses: { clients: { port: 2379 } } }],
    [{ members: MEMBERS.slice(0, 1) }, { hasPeers: false, addresses: { advertise: { host: "localhost" } } }],
    [
      { members: MEMBERS, advertise: "localhost:9" },
      { hasPeers: true, addresses: { advertise: { port: 9 } } },
    ],
  ])("checks access for %j without starting a node", async (change, checked) => {
    const problem = new Error("invalid setting");
    const loading = vi.spyOn(NodeAccess, "load").mockRejectedValue(problem);
    onTestFinished(() => loading.mockRestore());
    expect(await findPlacementProblems({ ...good, ...change })).toEqual([problem]);
    expect(loading.mock.lastCall?.[0]).toMatchObject(checked);
  });

  test("applies defaultDeadlineMs to calls without a deadline", async () => {
    const center = await startPlacementCenter({
      ...good,
      listen: "127.0.0.1:0",
      // The other member is not running, so there is no leader.
      members: await addressesFor(2),
      dataDir: join(temporaryFolder(), "data"),
      limits: { defaultDeadlineMs: 20 },
    });
    onTestFinished(() => center.stop());
    const baseUrl = `http://127.0.0.1:${center.address.port}`;
    const client = createClient(KvService, createGrpcTransport({ baseUrl }));
    await expect(client.set({ key: "a" })).rejects.toThrow("no leader accepted the call within 20 ms");
  });

  const limits: readonly (readonly [
    name: string,
    with_: (value: number) => Partial<PlacementConfig>,
    least: number,
    most: number,
  ])[] = [
    ["maxValueBytes", (maxValueBytes) => ({ limits: { maxValueBytes } }), 1, 8 * 1024 ** 2],
    ["defaultDeadlineMs", (defaultDeadlineMs) => ({ limits: { defaultDeadlineMs } }), 1, 60_000],
    ["historyRevisions", (historyRevisions) => ({ limits: { historyRevisions } }), 1, 1e12],
    ["watchProgressIntervalMs", (watchProgressIntervalMs) => ({ watchProgressIntervalMs }), 100, 3_600_000],
    ["historyBytes", (historyBytes) => ({ limits: { historyBytes } }), 1, 1024 ** 4],
    [
      "autoCompaction.retentionMs",
      (retentionMs) => ({ autoCompaction: { retentionMs } }),
      1_000,
      100 * 86_400_000,
    ],
    [
      "autoCompaction.retentionRevisions",
      (retentionRevisions) => ({ autoCompaction: { retentionRevisions } }),
      1,
      1e12,
    ],
  ];
  test.each(limits)("accepts %s only within its limits", (name, with_, least, most) => {
    for (const value of [least, most]) {
      const given = with_(value);
      expect(checkPlacementConfig({ ...good, ...given })).toMatchObject(given);
    }
    for (const value of [least - 1, most + 1, least + 0.5, Number.NaN]) {
      expect(() => checkPlacementConfig({ ...good, ...with_(value) })).toThrow(
        `${name} must be an integer from ${least} to ${most}, got ${value}`,
      );
    }
  });

  test("does not limit history under auto-compaction unless a limit is given", () => {
    const config = { ...good, autoCompaction: { retentionMs: 60_000 }, limits: { historyBytes: 5 } };
    expect(checkPlacementConfig(config).limits).toMatchObject({ historyRevisions: 1e12, historyBytes: 5 });
  });

  test("uses the default for an undefined limit", () => {
    const given: object = { maxValueBytes: undefined, historyRevisions: 7 };
    expect(checkPlacementConfig({ ...good, limits: { ...given } }).limits).toEqual({
      maxValueBytes: 1_572_864,
      defaultDeadlineMs: 5_000,
      historyRevisions: 7,
      historyBytes: 1024 ** 3,
    });
  });
});

test("the etcd address defaults to port 2379", () => {
  expect(["10.0.0.1", "10.0.0.1:2399", "[::1]", "[::1]:0"].map((text) => parseEtcdAddress(text))).toEqual([
    { host: "10.0.0.1", port: 2379 },
    { host: "10.0.0.1", port: 2399 },
    { host: "::1", port: 2379 },
    { host: "::1", port: 0 },
  ]);
  expect(() => parseEtcdAddress(":2379")).toThrow(/etcd ":2379" has no valid host/);
});

/** Requires every option, so that a new one must be added to the test. */
type Complete = { readonly [Option in keyof Required<PlacementConfig>]: PlacementConfig[Option] };

test("every option reaches its component", async () => {
  const [at, away] = await addressesFor(2);
  const folder = temporaryFolder();
  const tokensFile = join(folder, "tokens.toml");
  writeFileSync(tokensFile, tokenLines(createToken("shop", ["client"])).join("\n"));
  const port = portOf(at.address);
  const logger = new RecordingLogger();
  const config: Complete = {
    id: 1,
    clusterId: "options",
    dataDir: join(folder, "data"),
    listen: at.address,
    advertise: `localhost:${port}`,
    http: "127.0.0.1:0",
    etcd: "127.0.0.1:0",
    advertiseEtcd: "localhost:2379",
    name: "one",
    probes: "127.0.0.1:0",
    members: [at, away],
    console: "off",
    tls: undefined,
    insecurePeers: true,
    access: { tokensFile, anonymous: true },
    tickIntervalMs: 77,
    leaseReads: true,
    fastFailover: false,
    comparison: { mode: "report" },
    forwarding: "refuse",
    autoCompaction: { retentionRevisions: 9 },
    limits: { maxValueBytes: 3_000_000, defaultDeadlineMs: 700, historyRevisions: 14, historyBytes: 15_000 },
    compaction: { afterEntries: 20, keepEntries: 19 },
    space: { quotaBytes: 17_000_000, minFreeBytes: 180_000_000 },
    etcdMetrics: true,
    watchProgressIntervalMs: 500,
    logger,
    logLevel: { levels: ["warn"], current: async () => "warn", change: async () => {} },
  };
  const parts = {
    node: vi.spyOn(RaftNode, "start"),
    log: vi.spyOn(GroupLogs, "open"),
    access: vi.spyOn(NodeAccess, "load"),
    store: vi.spyOn(KvStateMachine, "open"),
  };
  onTestFinished(() => {
    for (const part of Object.values(parts)) part.mockRestore();
  });
  const center = await startPlacementCenter(config);
  onTestFinished(() => center.stop());
  const { tickIntervalMs, leaseReads, compaction, space, clusterId, access, insecurePeers } = config;
  expect(parts.node.mock.lastCall?.[0]).toMatchObject({
    id: 1n,
    clusterId,
    tickIntervalMs,
    leaseReads,
    compaction,
    fastFailover: false,
    comparison: { mode: "report" },
    // Members on earlier versions do not support sleeping.
    liveness: undefined,
    limits: { defaultDeadlineMs: 700, maxProposalBytes: 3_000_000 + 64 * 1_024 },
  });
  expect(parts.log.mock.lastCall?.[0]).toMatchObject({ space, clusterId, nodeId: 1n });
  expect(parts.access.mock.lastCall?.[0]).toMatchObject({
    access,
    insecurePeers,
    hasPeers: true,
    addresses: { advertise: { host: "localhost", port } },
  });
  expect(parts.store.mock.lastCall?.[0]).toMatchObject({
    dir: join(config.dataDir, "kv"),
    logger: expect.anything(),
    history: { maxRevisions: 14, maxBytes: 15_000 },
  });
  expect([center.httpAddress?.port, center.etcdAddress?.port]).toEqual([
    expect.any(Number),
    expect.any(Number),
  ]);
  expect(new Set([port, center.httpAddress?.port, center.etcdAddress?.port]).size).toBe(3);
  const reloading = vi.spyOn(NodeAccess.prototype, "reload").mockResolvedValue(true);
  onTestFinished(() => reloading.mockRestore());
  const reloaded = { tls: await center.reloadTls(), access: await center.reloadAccess() };
  expect(reloaded).toEqual({ tls: false, access: true });
  expect(center.fatal).toBe(center.node.fatal);
  expect(logger.lines.length).toBeGreaterThan(0);
  expect((await createClient(RaftAdminService, transportTo(at)).logLevel({})).level).toBe("warn");
  const tooLarge = createClient(KvService, transportTo(at)).set({
    key: "k",
    value: new Uint8Array(3_000_001),
  });
  await expect(tooLarge).rejects.toThrow("the limit is 3,000,000");
  // The other member is not running, so a forwarding node would wait for a leader.
  expect((await refusalOf(createClient(KvService, transportTo(at)).set({ key: "k" }))).reason).toBe(
    "notLeader",
  );
});
