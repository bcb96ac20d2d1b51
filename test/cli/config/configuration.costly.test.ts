// A node's settings come from the file, the environment and flags, in rising precedence. An unknown name gets a suggestion, and
// --check-config shows each value with its origin.

import fs, { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { parseRetention, readAutoCompaction } from "../../../src/cli/config/auto-compaction.js";
import { gatherSettings, settingValue, withoutSettings } from "../../../src/cli/config/configuration.js";
import { environmentName, SETTINGS } from "../../../src/cli/config/settings.js";
import { MAX_HISTORY_BYTES, MAX_HISTORY_REVISIONS } from "../../../src/store/config.js";
import { closestWord } from "../../../src/util/suggestion.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { type Ran, runInProcess } from "../recorded-output.js";
import { replace, systemError } from "../surroundings.js";

const COMPLETE = 'id = 1\ncluster-id = "c"\ndata = "d"\nmembers = "1=127.0.0.1:1"\n';
const NO_FLAGS = new Map<string, string>();

function configFile(text: string): string {
  const file = join(temporaryFolder(), "node.toml");
  writeFileSync(file, text);
  return file;
}

function withEnvironment(variables: Readonly<Record<string, string>>): void {
  for (const [name, value] of Object.entries(variables)) vi.stubEnv(name, value);
  onTestFinished(() => {
    vi.unstubAllEnvs();
  });
}

function check(file: string, ...flags: readonly string[]): Promise<Ran> {
  return runInProcess("start", "--config", file, "--check-config", ...flags);
}

describe("sources of settings", () => {
  test("the precedence is flag, environment, file, default", async () => {
    const file = configFile(`${COMPLETE}tick-ms = 50\nlisten = "127.0.0.1:1"\nhttp = "127.0.0.1:2"\n`);
    withEnvironment({ PLACEMENT_LISTEN: "127.0.0.1:3", PLACEMENT_HTTP: "127.0.0.1:4" });
    const { status, lines } = await check(file, "--http", "127.0.0.1:5", "--json");
    expect(status).toBe(0);
    expect(JSON.parse(lines[0] ?? "")).toMatchObject({
      "tick-ms": { value: "50", origin: file },
      listen: { value: "127.0.0.1:3", origin: "PLACEMENT_LISTEN" },
      http: { value: "127.0.0.1:5", origin: "--http" },
      "log-level": { value: "info", origin: "default" },
      advertise: { value: null, origin: "default" },
    });
  });

  test("a flag can turn off a boolean setting", async () => {
    const file = configFile('id = 4\ncluster-id = "c"\ndata = "d"\njoin = true\nlease-reads = true\n');
    const { lines } = await check(
      file,
      "--lease-reads=false",
      "--join",
      "false",
      "--anonymous",
      "--members",
      "4=127.0.0.1:4",
      "--json",
    );
    expect(JSON.parse(lines[0] ?? "")).toMatchObject({
      "lease-reads": { value: "false" },
      join: { value: "false" },
      anonymous: { value: "true" },
    });
  });

  test("a value is parsed the same from a flag, the environment and the file", () => {
    const texts: Readonly<Record<string, string>> = {
      id: "7",
      "tick-ms": "20",
      join: "true",
      members: "1=a:1,2=b:2",
    };
    const flags = new Map(Object.entries(texts));
    const variables = Object.fromEntries([...flags].map(([key, text]) => [environmentName(key), text]));
    const quoted = configFile([...flags].map(([key, text]) => `${key} = "${text}"`).join("\n"));
    const bare = configFile('id = 7\ntick-ms = 20\njoin = true\nmembers = { 1 = "a:1", 2 = "b:2" }');
    const sources = [
      gatherSettings(undefined, {}, flags),
      gatherSettings(undefined, variables, NO_FLAGS),
      gatherSettings(quoted, {}, NO_FLAGS),
      gatherSettings(bare, {}, NO_FLAGS),
      gatherSettings(undefined, { PLACEMENT_CONFIG: bare }, NO_FLAGS),
    ];
    for (const given of sources) {
      expect(settingValue(given, SETTINGS.id)).toBe(7n);
      expect(settingValue(given, SETTINGS.tickMs)).toBe(20);
      expect(settingValue(given, SETTINGS.join)).toBe(true);
      expect([...(settingValue(given, SETTINGS.members) ?? [])]).toEqual([
        [1n, "a:1"],
        [2n, "b:2"],
      ]);
    }
  });

  test("--config replaces the file named by PLACEMENT_CONFIG", () => {
    const file = configFile("id = 7");
    const given = gatherSettings(file, { PLACEMENT_CONFIG: configFile("id = 8\ntick-ms = 9") }, NO_FLAGS);
    expect([...given]).toEqual([["id", { text: "7", origin: file }]]);
  });

  test("comments in the file may be in any encoding", () => {
    const file = configFile("");
    writeFileSync(file, "id = 7 # für den Keller", "latin1");
    expect(settingValue(gatherSettings(file, {}, NO_FLAGS), SETTINGS.id)).toBe(7n);
  });

  test("an empty variable counts as unset", () => {
    const environment = {
      PLACEMENT_CONFIG: "",
      PLACEMENT_HTTP: "",
      PLACEMENT_TICK_MS: "",
      PLACEMENT_LISTN: "",
    };
    const given = gatherSettings(undefined, environment, NO_FLAGS);
    expect(settingValue(given, SETTINGS.http)).toBeUndefined();
    expect(settingValue(given, SETTINGS.tickMs)).toBe(100);
    const withFile = gatherSettings(configFile("tick-ms = 50"), environment, NO_FLAGS);
    expect(settingValue(withFile, SETTINGS.tickMs)).toBe(50);
  });
});

test.each([
  ["periodic", "0", undefined],
  ["periodic", "2", { retentionMs: 7_200_000 }],
  ["periodic", "1h30m0.5s", { retentionMs: 5_400_500 }],
  ["periodic", "1.5h", { retentionMs: 5_400_000 }],
  ["periodic", "2s500ms", { retentionMs: 2_500 }],
  ["periodic", "1000.1ms", { retentionMs: 1_001 }],
  ["periodic", "0h", undefined],
  ["revision", "0", undefined],
  ["revision", "999999999", { retentionRevisions: 999_999_999 }],
  ["revision", "1000", { retentionRevisions: 1_000 }],
] as const)("auto-compaction-mode %s with auto-compaction-retention %s is %o", (mode, text, expected) => {
  expect(readAutoCompaction(mode, parseRetention(text))).toEqual(expected);
});

describe("--check-config", () => {
  test("its output is a configuration file with the same settings", async () => {
    const first = await check(configFile(COMPLETE), "--log-level", "warn", "--id", "1");
    expect(first.status).toBe(0);
    expect(first.lines).toContainEqual(expect.stringMatching(/^id = 1 +# --id$/));
    expect(first.lines).toContainEqual(expect.stringMatching(/^listen = "127.0.0.1:7001" +# default$/));
    expect(first.lines).toContainEqual(expect.stringMatching(/^# http +# none$/));
    expect(first.lines).toContainEqual(expect.stringMatching(/^# tls-peer-names +# any name$/));
    expect(first.lines).toContainEqual(expect.stringMatching(/^join = false +# default$/));
    const settings = (lines: readonly string[]): string[] => lines.map((line) => line.replace(/ +# .*$/, ""));
    const [largest, next] = [2n ** 63n - 1n, 2n ** 63n];
    const ids = await Promise.all(
      [largest, next].map((id) => check(configFile(COMPLETE), `--id=${id}`, `--members=${id}=h:1`)),
    );
    // TOML has no larger integers.
    expect(ids.map(({ lines }) => settings(lines)[0])).toEqual([`id = ${largest}`, `id = "${next}"`]);
    for (const { lines } of [first, ...ids]) {
      const again = await check(configFile(lines.join("\n")));
      expect(settings(again.lines)).toEqual(settings(lines));
    }
  });

  test("shows no limit on the history once a retention is added to its output", async () => {
    const reused = configFile((await check(configFile(COMPLETE))).lines.join("\n"));
    const limitsOf = async (...flags: readonly string[]): Promise<number[]> => {
      const { lines } = await check(reused, "--json", ...flags);
      const settings = JSON.parse(lines.join(""));
      return [settings["history-revisions"].value, settings["history-bytes"].value].map(Number);
    };
    const [revisions, bytes] = await limitsOf();
    expect(revisions).toBeLessThan(MAX_HISTORY_REVISIONS);
    expect(bytes).toBeLessThan(MAX_HISTORY_BYTES);
    const retention = "--auto-compaction-retention=24h";
    expect(await limitsOf(retention)).toEqual([MAX_HISTORY_REVISIONS, MAX_HISTORY_BYTES]);
    expect(await limitsOf(retention, "--history-revisions=5")).toEqual([5, MAX_HISTORY_BYTES]);
  });

  test("preserves paths with quotes and backslashes", async () => {
    const data = String.raw`C:\new "node" # 1`;
    const { lines } = await check(configFile(COMPLETE), "--data", data);
    expect(settingValue(gatherSettings(configFile(lines.join("\n")), {}, NO_FLAGS), SETTINGS.data)).toBe(
      data,
    );
  });

  test.each(["0", "007", "1_000", "1e3", "0x10", "1.50", "true", "inf", "2026-01-01"])(
    "preserves the string %s",
    async (clusterId) => {
      const { lines } = await check(configFile(COMPLETE), "--cluster-id", clusterId);
      const again = await check(configFile(lines.join("\n")), "--json");
      expect(again.status, again.notes).toBe(0);
      expect(JSON.parse(again.lines.join())).toMatchObject({ "cluster-id": { value: clusterId } });
    },
  );

  test.each([
    [
      "a wildcard listen address",
      'listen = "0.0.0.0:1"',
      2,
      /listen 0.0.0.0:1 can be reached from other hosts/,
    ],
    ["http at the listen address", 'http = "127.0.0.1:7001"', 1, /listen .* and http .* same port/],
    ["probes at etcd's address", 'etcd = "127.0.0.1"\nprobes = "127.0.0.1:2379"', 1, /etcd .* and probes/],
    ["one port on two hosts", 'http = "[::1]:7001"', 0, /^$/],
    ["any free port twice", 'http = "127.0.0.1:0"\nprobes = "127.0.0.1:0"', 0, /^$/],
    ["peer names without a CA", 'tls-cert = "no"\ntls-key = "no"\ntls-peer-names = "n"', 2, /--tls-ca/],
    ["an invalid tokens file", 'tokens = "package.json"', 1, /package.json/],
    ["a tokens path that is a folder", 'tokens = "test"', 1, /^error: .*EISDIR/],
    ["a tokens file on another host", 'tokens = "no"', 0, /^warning: a node would not start here: .*ENOENT/],
    [
      "an invalid tokens file with certificates on another host",
      'tls-cert = "no"\ntls-key = "no"\ntokens = "package.json"',
      1,
      /error: .*package.json/,
    ],
    ["certificates on another host", 'tls-cert = "no"\ntls-key = "no"', 0, /warning: .* cannot be read/],
  ])("reports %s as a node would", async (_, settings, expected, message) => {
    const file = configFile(`${COMPLETE}${settings}\n`);
    const { status, notes } = await check(file);
    expect(status, notes).toBe(expected);
    expect(notes).toMatch(message);
    expect((await check(file, "--json")).status, "with --json").toBe(expected);
  });

  test.each(["package.json", "package.json/1"])("refuses %s as the data folder", async (data) => {
    expect(await check(configFile(COMPLETE), "--data", data)).toMatchObject({
      status: 1,
      notes: expect.stringContaining("the data folder cannot be used"),
    });
  });

  test("only warns about a file that belongs to another user", async () => {
    const file = configFile(`${COMPLETE}tokens = "unreadable"`);
    replace(fs.promises, "readFile", () => Promise.reject(systemError("EACCES")));
    expect(await check(file)).toMatchObject({
      status: 0,
      notes: expect.stringMatching(/^warning: .*EACCES/),
    });
  });

  test("accepts initial members without this node once it has data", async () => {
    const data = temporaryFolder();
    const flags = ["--id", "4", "--data", data];
    expect((await check(configFile(COMPLETE), ...flags)).notes).toMatch(/but not this node, 4/);
    mkdirSync(join(data, "log"));
    expect((await check(configFile(COMPLETE), ...flags)).status).toBe(0);
  });

  test("accepts a minimal configuration from flags alone", async () => {
    const flags = ["--id", "1", "--cluster-id", "c", "--data", "d", "--join"];
    // These are set under `lock`, which is used for rolling restarts.
    withEnvironment({ PLACEMENT_LOCK_KEY: "rolling/1", PLACEMENT_LOCK_REVISION: "7" });
    expect((await runInProcess("start", "--check-config", ...flags)).status).toBe(0);
  });
});

test("warns when a client's certificate variable overrides the node's file", async () => {
  withEnvironment({ PLACEMENT_TLS_CERT: "me.crt", PLACEMENT_TLS_CA: "ca.crt" });
  const withTls = configFile(`${COMPLETE}tls-cert = "node.crt"\ntls-key = "node.key"\ntls-ca = "ca.crt"\n`);
  const { notes } = await check(withTls);
  expect(notes).toContain(`tls-cert is me.crt (from PLACEMENT_TLS_CERT), which overrides ${withTls}`);
  expect(notes).not.toMatch(/tls-ca is/);
  expect((await check(configFile(COMPLETE))).notes).toMatch(/only tls-cert \(PLACEMENT_TLS_CERT\), tls-ca/);
});

test("warns when a variable, but not a flag, overrides the node's key or CA", async () => {
  withEnvironment({ PLACEMENT_TLS_KEY: "me.key", PLACEMENT_TLS_CA: "my.crt", PLACEMENT_ID: "1" });
  const withTls = configFile(`${COMPLETE}tls-cert = "node.crt"\ntls-key = "node.key"\ntls-ca = "ca.crt"\n`);
  const overridden = async (...flags: readonly string[]) =>
    (await check(withTls, ...flags)).notes.match(/(?<=^warning: )\S+(?= is .* which overrides)/gm);
  expect(await overridden()).toEqual(["tls-key", "tls-ca"]);
  expect(await overridden("--tls-key", "other.key")).toEqual(["tls-ca"]);
});

test("commands other than start warn about a misspelt variable", async () => {
  withEnvironment({
    PLACEMENT_ENDPOINT: "staging:1",
    PLACEMENT_PORT: "tcp://10.0.0.1:1",
    PLACEMENT_ZONE: "b",
  });
  const { status, notes } = await runInProcess("token", "new", "--name", "shop", "--role", "client");
  expect(status).toBe(0);
  expect(notes).toMatch(
    /^warning: unknown variable PLACEMENT_ENDPOINT .*: did you mean PLACEMENT_ENDPOINTS\?$/m,
  );
  // These come from Kubernetes and from other programs with the same prefix.
  expect(notes).not.toMatch(/PLACEMENT_(PORT|ZONE)/);
});

describe("etcd settings", () => {
  test("rejects etcd flags and names a replacement for each", async () => {
    const flags = ["--data-dir=d", "--log-level", "info", "--peer-cert-file", "c", "--discovery-srv", "s"];
    const { status, notes } = await runInProcess("start", ...flags, "--experimental-initial-corrupt-check");
    expect(status).toBe(2);
    expect(notes.trim().split("\n")).toEqual([
      expect.stringMatching(/--data-dir is a flag of etcd: use --data /),
      expect.stringMatching(/--peer-cert-file is a flag of etcd: use --tls-/),
      expect.stringMatching(/--discovery-srv is a flag of etcd: use --members /),
      expect.stringMatching(/--experimental-initial-corrupt-check is a flag of etcd: remove it/),
    ]);
  });

  test("ignores etcd variables with a warning that names the replacement", async () => {
    withEnvironment({ ETCD_DATA_DIR: "elsewhere", ETCD_LOG_LEVEL: "debug", ETCD_SERVICE_HOST: "10.0.0.1" });
    const { status, lines, notes } = await check(configFile(COMPLETE), "--json");
    expect(status).toBe(0);
    expect(JSON.parse(lines[0] ?? "")).toMatchObject({
      data: { value: "d" },
      "log-level": { value: "info" },
    });
    expect(notes.trim().split("\n")).toEqual([
      expect.stringMatching(/^warning: ETCD_DATA_DIR .*: use --data /),
      expect.stringMatching(/^warning: ETCD_LOG_LEVEL .*: use --log-level$/),
    ]);
  });

  test("rejects an etcd key in the file and names its replacement", async () => {
    const { status, notes } = await check(configFile(`${COMPLETE}snapshot-count = 5`));
    expect(status).toBe(2);
    expect(notes).toMatch(/"snapshot-count" is a setting of etcd: use --compact-after-entries/);
  });
});

describe("configuration errors", () => {
  test.each([
    ["a misspelt key", `${COMPLETE}tick_ms = 5`, /node.toml: unknown key "tick_ms": did you mean tick-ms\?$/],
    [
      "a key that resembles no known key",
      `${COMPLETE}wonderful = 5`,
      /unknown key "wonderful": valid names are id, cluster-id/,
    ],
    ["a table", `${COMPLETE}[listen]\nport = 1`, /listen must be a string, a number, true or false$/],
    ["members in a list", 'members = ["1=a:1"]', /members must be a string/],
    ["a member with only a port", 'members = { 1 = "a:1", 2 = 7002 }', /members must be a string/],
    ["a date for members", "members = 2026-01-01", /members must be a string/],
    ["a table of strings", 'listen = { 1 = "a:1" }', /listen must be a string/],
    ["an empty string", `${COMPLETE}listen = ""`, /listen "" is invalid/],
    ["a file larger than 1 MiB", `#${" ".repeat(1024 ** 2)}`, /is not a configuration file: it has 1048577/],
    ["a binary file", "id = 1\n\0", /^error: \S*node.toml, line 2: it has a NUL character/],
    ...["tls-cert", "tls-key", "tls-ca", "tls-peer-names"].map((key): [string, string, RegExp] => [
      `${key} alone`,
      `${COMPLETE}${key} = "x"`,
      new RegExp(`TLS requires both tls-cert and tls-key,.* only ${key} \\(\\S*node.toml\\)$`),
    ]),
    ["a list", `${COMPLETE}listen = ["a:1"]`, /listen must be a string/],
    [
      "a malformed value",
      `${COMPLETE}tick-ms = 0`,
      /node.toml: tick-ms "0" is invalid. It must be an integer from 1 to 60000/,
    ],
    ["a fraction", `${COMPLETE}tick-ms = 1.5`, /tick-ms "1.5" is invalid/],
    ["invalid TOML", "\nid = ?\n", /node.toml, line 2, column 6: [^\n]+$/],
    [
      "both members and join",
      `${COMPLETE}join = true`,
      /members \(.*node.toml\) cannot be used with join \(.*node.toml\)/,
    ],
    ["neither members nor join", 'id = 1\ncluster-id = "c"\ndata = "d"', /give --members .* or --join/],
    [
      "no members with join turned off",
      'id = 1\ncluster-id = "c"\ndata = "d"\njoin = false',
      /give --members/,
    ],
    ["a missing cluster id", 'id = 1\ndata = "d"\njoin = true', /^error: cluster-id is missing/],
    ["a missing folder", 'id = 1\ncluster-id = "c"\njoin = true', /^error: data is missing/],
    [
      "a missing id",
      'cluster-id = "c"',
      /id is missing .*--id, or PLACEMENT_ID in the environment, or id in the file/,
    ],
    [
      "members without this node",
      `${COMPLETE.replace("id = 1", "id = 4")}`,
      /members lists 1 but not this node, 4/,
    ],
    [
      "compact-keep-entries that is not below compact-after-entries",
      `${COMPLETE}compact-after-entries = 10\ncompact-keep-entries = 10`,
      /must be lower than/,
    ],
    [
      "a retention in hours in revision mode",
      `${COMPLETE}auto-compaction-mode = "revision"\nauto-compaction-retention = "1h"`,
      /auto-compaction-retention must be a number of revisions/,
    ],
    [
      "a duration without a unit",
      `${COMPLETE}auto-compaction-retention = 1.5`,
      /auto-compaction-retention "1.5" is invalid. It must be a time, as in 90m/,
    ],
    [
      "a retention that is too short",
      `${COMPLETE}auto-compaction-retention = "1ms"`,
      /autoCompaction.retentionMs must be an integer from 1000/,
    ],
  ])("reports %s", async (_, text, printed) => {
    const { status, lines, notes } = await check(configFile(text));
    expect({ status, lines }).toEqual({ status: 2, lines: [] });
    expect(notes).toMatch(printed);
  });

  test("names the origins of conflicting members and join", async () => {
    expect((await check(configFile(COMPLETE), "--join")).notes).toMatch(
      /members \(\S*node.toml\) cannot be used with join \(--join\)/,
    );
  });

  test.each(["PLACEMENT_ZONE", "PLACEMENT_SUPPORT", "PLACEMENT_PORT_HTTP"])(
    "rejects %s and lists the valid variables",
    (name) => {
      expect(() => gatherSettings(undefined, { [name]: "1" }, NO_FLAGS)).toThrow(
        `unknown variable ${name} in the environment: valid names are PLACEMENT_ID, `,
      );
    },
  );

  test("reports a missing file", async () => {
    expect((await check("no/such/file.toml")).notes).toMatch(/no\/such\/file.toml cannot be read/);
  });

  test("rejects a misspelt variable with a suggestion", () => {
    expect(() => gatherSettings(undefined, { PLACEMENT_LISTN: "a:1" }, NO_FLAGS)).toThrow(
      "unknown variable PLACEMENT_LISTN in the environment: did you mean PLACEMENT_LISTEN?",
    );
  });

  test("accepts other commands' variables and Kubernetes service variables", () => {
    const variables = {
      PLACEMENT_ENDPOINTS: "a:1",
      PLACEMENT_DEADLINE_MS: "1",
      PLACEMENTS: "many",
      PLACEMENT_CENTER_TOKEN: "t",
      PLACEMENT_TOKEN_FILE: "f",
      PLACEMENT_CENTER_SERVICE_PORT: "7001",
      PLACEMENT_PORT_1_TCP: "tcp://10.0.0.1:1",
      PLACEMENT_PORT_1_UDP_PROTO: "udp",
      PLACEMENT_PORT_1_SCTP_PORT: "1",
      PLACEMENT_SERVICE_PORT_HTTP_METRICS: "8001",
      PLACEMENT_CENTER_SERVICE_HOST: "10.0.0.1",
      PLACEMENT_CENTER_SERVICE_PORT_GRPC: "7001",
      PLACEMENT_CENTER_PORT: "tcp://10.0.0.1:7001",
      PLACEMENT_CENTER_PORT_7001_TCP_ADDR: "10.0.0.1",
    };
    expect(gatherSettings(undefined, variables, NO_FLAGS).size).toBe(0);
  });

  test("names the variable that has a malformed value", async () => {
    withEnvironment({ PLACEMENT_TICK_MS: "soon" });
    expect((await check(configFile(COMPLETE))).notes).toMatch(/PLACEMENT_TICK_MS: tick-ms "soon" is invalid/);
  });

  test("names the flag that has a malformed value", async () => {
    expect((await check(configFile(COMPLETE), "--tick-ms", "soon")).notes).toMatch(/--tick-ms.*an integer/);
  });
});

test("withoutSettings removes only the node's settings from an environment", () => {
  const kept = { PATH: "/bin", PLACEMENT_ENDPOINTS: "a:1" };
  expect(
    withoutSettings({ ...kept, PLACEMENT_ID: "3", PLACEMENT_TLS_CA: "ca", PLACEMENT_CONFIG: "x.toml" }),
  ).toEqual(kept);
});

test.each([
  ["lisen", "listen"],
  ["cluster-Id", "cluster-id"],
  ["x", undefined],
  // Missing or extra letters, at either end and in the middle.
  ["ster-id", "cluster-id"],
  ["list", "listen"],
  ["xxxlisten", "listen"],
  ["lisxxxten", "listen"],
  ["xxxxlisten", undefined],
  ["ter-id", undefined],
  ["ix", "id"],
  ["completely-different", undefined],
  // Three wrong letters out of six or ten still count as a typo.
  ["lxxxen", "listen"],
  ["lxxxxn", undefined],
  ["xxxster-id", "cluster-id"],
  ["xxxxter-id", undefined],
])("the known word nearest to %s is %s", (word, nearest) => {
  expect(closestWord(word, ["id", "listen", "cluster-id"])).toBe(nearest);
});

test("suggests the nearest known word, or the first one on a tie", () => {
  const known = ["tls-ca", "tls-cert", "tls-key"];
  expect(["tls-cer", "tls-ce", "tls-ky"].map((word) => closestWord(word, known))).toEqual([
    "tls-cert",
    "tls-ca",
    "tls-key",
  ]);
});

test("suggests a word of which up to half is missing", () => {
  expect(["ten", "lis", "en"].map((word) => closestWord(word, ["listen"]))).toEqual([
    "listen",
    "listen",
    undefined,
  ]);
});
