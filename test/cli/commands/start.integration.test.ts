// Each setting of `raft-node start` reaches the matching node option, from a flag or from a file.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { InvalidArgumentError } from "commander";
import { expect, onTestFinished, test, vi } from "vitest";
import { SETTING_NAMES, SETTINGS, type SettingName } from "../../../src/cli/config/settings.js";
import { CommandError, ExitStatus } from "../../../src/cli/exit-status.js";
import type { runNode } from "../../../src/cli/run-node.js";
import type { PlacementConfig } from "../../../src/store/config.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { runInProcess } from "../recorded-output.js";

/** All values differ from their defaults and, except for booleans, from each other. */
const TEXTS: Readonly<Record<Exclude<SettingName, "addresses">, string>> = {
  id: "4",
  name: "four",
  clusterId: "prod",
  data: "here",
  listen: "127.0.0.1:1",
  http: "127.0.0.1:2",
  console: "read-only",
  etcd: "127.0.0.1:3",
  advertise: "127.0.0.1:4",
  advertiseEtcd: "127.0.0.1:6",
  probes: "127.0.0.1:7",
  members: "4=127.0.0.1:5",
  join: "false",
  tlsCert: "crt",
  tlsKey: "key",
  tlsCa: "ca",
  tlsPeerCert: "peer-crt",
  tlsPeerKey: "peer-key",
  tlsPeerCa: "peer-ca",
  tlsPeerNames: "a,b",
  tlsCertUsers: "true",
  tlsOptionalClientCerts: "true",
  insecurePeers: "true",
  tokens: "tokens",
  peerTokenFile: "peer",
  anonymous: "true",
  tickMs: "11",
  maxValueBytes: "12",
  leaseReads: "true",
  forwarding: "refuse",
  fastFailover: "false",
  stateComparison: "report",
  defaultDeadlineMs: "13",
  historyRevisions: "14",
  historyBytes: "15",
  autoCompactionMode: "revision",
  autoCompactionRetention: "16",
  logQuotaBytes: "17000000",
  minFreeBytes: "18000000000",
  compactAfterEntries: "20",
  compactKeepEntries: "19",
  logLevel: "warn",
  etcdMetrics: "true",
  watchProgressIntervalMs: "210",
};

const CONFIG: PlacementConfig = {
  id: 4n,
  name: "four",
  clusterId: "prod",
  dataDir: "here",
  listen: "127.0.0.1:1",
  http: "127.0.0.1:2",
  console: "read-only",
  etcd: "127.0.0.1:3",
  advertise: "127.0.0.1:4",
  advertiseEtcd: "127.0.0.1:6",
  probes: "127.0.0.1:7",
  members: new Map([[4n, "127.0.0.1:5"]]),
  tls: {
    certFile: "crt",
    keyFile: "key",
    caFile: "ca",
    peer: { certFile: "peer-crt", keyFile: "peer-key", caFile: "peer-ca" },
    peerNames: ["a", "b"],
    certificateUsers: true,
    optionalClientCertificates: true,
  },
  insecurePeers: true,
  access: { tokensFile: "tokens", peerTokenFile: "peer", anonymous: true },
  tickIntervalMs: 11,
  leaseReads: true,
  fastFailover: false,
  comparison: { mode: "report" },
  forwarding: "refuse",
  limits: { maxValueBytes: 12, defaultDeadlineMs: 13, historyRevisions: 14, historyBytes: 15 },
  autoCompaction: { retentionRevisions: 16 },
  etcdMetrics: true,
  watchProgressIntervalMs: 210,
  compaction: { afterEntries: 20, keepEntries: 19 },
  space: { quotaBytes: 17_000_000, minFreeBytes: 18_000_000_000 },
};

const JOINING = ["--id", "4", "--cluster-id", "c", "--data", "d", "--join"];
const MIB = 1024 ** 2;
const RUN_NODE = "../../../src/cli/run-node.js";

/** Returns the arguments that the node would be run with. */
async function startedWith(...args: readonly string[]) {
  const run = vi.fn<typeof runNode>(async () => {});
  vi.doMock(RUN_NODE, () => ({ runNode: run }));
  onTestFinished(() => vi.doUnmock(RUN_NODE));
  expect(await runInProcess("start", ...args)).toEqual({ status: 0, lines: [], notes: "" });
  return run.mock.calls;
}

test("every setting is taken from its flag, and from the file that --check-config prints", async () => {
  const flags = SETTING_NAMES.flatMap((name) =>
    name === "addresses" ? [] : `--${SETTINGS[name].key}=${TEXTS[name]}`,
  );
  expect(await startedWith(...flags)).toEqual([[CONFIG, "warn", false]]);
  const { lines } = await runInProcess("start", "--check-config", ...flags);
  const file = join(temporaryFolder(), "node.toml");
  writeFileSync(file, lines.join("\n"));
  expect(await startedWith("--config", file, "--json")).toEqual([[CONFIG, "warn", true]]);
});

test("addresses takes the place of id, members and join, and advertise defaults to listen", async () => {
  const flags = ["--cluster-id", "c", "--data", "d", "--addresses", "127.0.0.1:7001, 127.0.0.1:7002"];
  const place = { addresses: ["127.0.0.1:7001", "127.0.0.1:7002"], advertise: "127.0.0.1:7001" };
  const file = join(temporaryFolder(), "node.toml");
  writeFileSync(file, (await runInProcess("start", "--check-config", ...flags)).lines.join("\n"));
  expect(await startedWith("--config", file)).toMatchObject([[place, "info", false]]);
  for (const other of ["--id=4", "--members=4=127.0.0.1:7001", "--join"]) {
    const { status, notes } = await runInProcess("start", ...flags, other);
    expect([status, notes]).toEqual([
      ExitStatus.usage,
      expect.stringContaining("cannot be used with addresses"),
    ]);
  }
});

test("a boolean flag turns on only its own option", async () => {
  const files = ["--tls-cert", "crt", "--tls-key", "key"];
  const node = [...JOINING, ...files];
  for (const name of ["tlsOptionalClientCerts", "insecurePeers", "anonymous", "leaseReads"] as const) {
    const [[config] = []] = await startedWith(...node, `--${SETTINGS[name].key}`);
    const switches = {
      insecurePeers: config?.insecurePeers,
      leaseReads: config?.leaseReads,
      anonymous: config?.access?.anonymous,
      tlsOptionalClientCerts: config?.tls?.optionalClientCertificates,
    };
    const off = { insecurePeers: false, leaseReads: false, anonymous: false, tlsOptionalClientCerts: false };
    expect(switches).toEqual({ ...off, [name]: true });
  }
});

test("a minimal configuration has no members, no TLS and the documented defaults", async () => {
  const usual: PlacementConfig = {
    id: 4n,
    clusterId: "c",
    dataDir: "d",
    listen: "127.0.0.1:7001",
    console: "on",
    insecurePeers: false,
    access: { anonymous: false },
    tickIntervalMs: 100,
    leaseReads: false,
    fastFailover: true,
    comparison: { mode: "quarantine" },
    forwarding: "forward",
    limits: { maxValueBytes: 1.5 * MIB, defaultDeadlineMs: 5_000 },
    compaction: { afterEntries: 10_000, keepEntries: 5_000 },
    etcdMetrics: false,
    watchProgressIntervalMs: 10_000,
    space: { quotaBytes: 8_192 * MIB, minFreeBytes: 256 * MIB },
  };
  expect(await startedWith(...JOINING)).toEqual([[usual, "info", false]]);
  expect(await startedWith(...JOINING, "--auto-compaction-retention", "2", "--etcd", "localhost")).toEqual([
    [{ ...usual, autoCompaction: { retentionMs: 7_200_000 }, etcd: "localhost" }, "info", false],
  ]);
});

test("a failing node sets the exit status, after the client certificate warning", async () => {
  const fail = () => Promise.reject(new CommandError(ExitStatus.failed, "the disk is full"));
  vi.doMock(RUN_NODE, () => ({ runNode: fail }));
  vi.stubEnv("PLACEMENT_TLS_CERT", "mine");
  onTestFinished(() => {
    vi.doUnmock(RUN_NODE);
    vi.unstubAllEnvs();
  });
  const file = join(temporaryFolder(), "node.toml");
  writeFileSync(file, 'tls-cert = "crt"\ntls-key = "key"');
  expect(await runInProcess("start", "--config", file, ...JOINING)).toEqual({
    status: ExitStatus.failed,
    lines: [],
    notes: expect.stringMatching(/^warning: tls-cert is mine .*\nerror: the disk is full$/),
  });
});

const INVALID_BOOLEAN = ["yes", "1", "TRUE"];
const INVALID_ADDRESS = ["h", "7001"];
/** Invalid values other than the empty string. Numeric limits are tested in arguments.test.ts. */
const WRONG_TEXTS: Readonly<Partial<Record<SettingName, readonly string[]>>> = {
  listen: INVALID_ADDRESS,
  http: INVALID_ADDRESS,
  advertise: INVALID_ADDRESS,
  etcd: ["h:", "a b"],
  name: ["a,b", "a=b", "a b", "x".repeat(254)],
  join: INVALID_BOOLEAN,
  tlsOptionalClientCerts: INVALID_BOOLEAN,
  insecurePeers: INVALID_BOOLEAN,
  anonymous: INVALID_BOOLEAN,
  leaseReads: INVALID_BOOLEAN,
  tlsPeerNames: ["a,,b", "a, "],
  console: ["true", "readonly"],
  forwarding: ["redirect"],
  logLevel: ["trace", "configured"],
  fastFailover: INVALID_BOOLEAN,
  stateComparison: ["on"],
  autoCompactionMode: ["hourly"],
  autoCompactionRetention: ["1d", "h", "-1h", "1h30", "1h 30m", "1000000000"],
};

test.each(SETTING_NAMES)("%s rejects empty and invalid values", (name) => {
  for (const text of ["", ...(WRONG_TEXTS[name] ?? [])]) {
    expect(() => SETTINGS[name].parse(text), text).toThrow(InvalidArgumentError);
  }
});

test("peer names may have spaces around the commas", () => {
  expect(SETTINGS.tlsPeerNames.parse("a, b ,c")).toEqual(["a", "b", "c"]);
});
