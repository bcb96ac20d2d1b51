// Parsing of command-line values. An error says what would have been valid.

import { resolve } from "node:path";
import type { Command, Option } from "commander";
import { describe, expect, test } from "vitest";
import {
  parseClusterId,
  parseEndpoints,
  parseEtcdHostPort,
  parseHostPort,
  parseMember,
  parseMemberWord,
  parseNodeId,
} from "../../src/cli/arguments.js";
import { createProgram } from "../../src/cli/program.js";

const PROGRAM = createProgram({ line: () => {}, bytes: () => {}, note: () => {} }, () => {});

/** Returns the matching options of all commands, with names such as `lock --wait-ms`. */
function optionsTaking(value: RegExp, command: Command = PROGRAM, path = ""): (readonly [string, Option])[] {
  const own = command.options.filter(({ flags }) => value.test(flags));
  return [
    ...own.map((option) => [`${path} ${option.long}`, option] as const),
    ...command.commands.flatMap((child) => optionsTaking(value, child, `${path} ${child.name()}`.trim())),
  ];
}

/** The error that commander reports with exit status 2. */
const REFUSAL = expect.objectContaining({ code: "commander.invalidArgument" });

describe("node ids", () => {
  test.each(["1", "7", "18446744073709551615"])("accepts %s", (text) => {
    expect(parseNodeId(text)).toBe(BigInt(text));
  });

  test.each(["0", "-1", "1.5", "one", "", "0x0", "18446744073709551616", "111111111111111111111"])(
    "rejects %j",
    (text) => {
      expect(() => parseNodeId(text)).toThrow(/node id/);
    },
  );
});

describe("addresses", () => {
  test("accepts a list of addresses unchanged", () => {
    expect(parseEndpoints("127.0.0.1:65535,[::1]:7002,node-3.example:80")).toEqual([
      "127.0.0.1:65535",
      "[::1]:7002",
      "node-3.example:80",
    ]);
  });

  test.each(["", "7001", "host", "host:", ":7001", "host:65536", "http://host:1", "a:1,,b:2", "a b:1"])(
    "rejects %j and shows a valid example",
    (text) => {
      expect(() => parseEndpoints(text)).toThrow("127.0.0.1:7001");
    },
  );

  test("accepts spaces, a trailing comma and a trailing dot", () => {
    expect(parseEndpoints(" a:1 , b.example.:2,")).toEqual(["a:1", "b.example.:2"]);
  });

  test("strips leading zeros from ports", () => {
    expect(parseEndpoints("h:07001,[::1]:00080")).toEqual(["h:7001", "[::1]:80"]);
    expect(parseMember("1=h:07001")).toEqual([1n, "h:7001"]);
  });

  test("accepts a single address unchanged", () => {
    expect(parseHostPort("localhost:0")).toBe("localhost:0");
  });

  test("the port is optional in an address for etcd clients", () => {
    expect(["h", "[::1]", "h:1"].map(parseEtcdHostPort)).toEqual(["h", "[::1]", "h:1"]);
  });
});

test("a member argument takes one member, or the id or address of a current one", () => {
  expect(parseMember("4=a:1")).toEqual([4n, "a:1"]);
  expect(() => parseMember("4=a:1,5=b:1")).toThrow("one id=host:port");
  expect(parseMemberWord("4")).toEqual([4n, ""]);
  expect(parseMemberWord("a:01")).toEqual(["a:1", ""]);
  expect(() => parseMemberWord("a")).toThrow(/node id/);
});

test("a cluster id has 1 to 64 characters, none of which needs quoting", () => {
  const longest = `${"a".repeat(59)}-.Z_9`;
  expect(parseClusterId(longest)).toBe(longest);
  for (const text of ["", `${longest}-`, "a b", "a/b", "ä"]) {
    expect(() => parseClusterId(text), text).toThrow("1 to 64 letters");
  }
});

describe("numeric limits", () => {
  const U64 = 2n ** 64n - 1n;
  const REVISION = [0n, 10n ** 19n - 1n] as const;
  const MIB = 1_024n ** 2n;
  const DAY_MS = 86_400_000n;
  /** The minimum, maximum and default, keyed by flag or by command and flag. */
  const LIMITS: Readonly<Record<string, readonly [least: bigint, most: bigint, usual?: number]>> = {
    "--group": [0n, U64],
    "--from-group": [0n, U64],
    "--lease": [1n, U64],
    "--id": [1n, U64],
    "--up-to": [0n, U64],
    "--if-mod-revision": REVISION,
    "--if-unchanged-since": REVISION,
    "--revision": REVISION,
    "--from-revision": REVISION,
    "--from": [0n, U64],
    "leader transfer --from": [1n, U64],
    "--to": [0n, U64],
    "--limit": [1n, 10n ** 9n],
    "--count": [1n, 10n ** 9n],
    "--port": [1n, 65_533n],
    "--http-port": [1n, 65_533n],
    "--deadline-ms": [1n, 3_600_000n],
    "lease grant --ttl-ms": [1_000n, 9n * 10n ** 12n, 60_000],
    "lock --ttl-ms": [1_000n, 9n * 10n ** 12n, 10_000],
    "lock --wait-ms": [0n, 2n ** 31n - 1n],
    "doctor --wait-ms": [0n, DAY_MS, 0],
    "--wait-ms": [0n, DAY_MS, 600_000],
    "--parallel": [1n, 256n, 8],
    "snapshot save --parallel": [1n, 256n],
    "--replicas": [1n, 100n],
    "status --interval-ms": [100n, 600_000n, 1_000],
    "--seconds": [1n, 86_400n, 10],
    "--operations": [1n, 10n ** 9n],
    "--in-flight": [1n, 4_096n, 32],
    "--keys": [1n, 10n ** 6n, 1_000],
    "--value-bytes": [0n, MIB, 256],
    "--reads": [0n, 100n, 50],
    "--tick-ms": [1n, 60_000n],
    "--default-deadline-ms": [1n, 60_000n],
    "--max-value-bytes": [1n, 8n * MIB],
    "--log-quota-bytes": [MIB, MIB * MIB],
    "--min-free-bytes": [128n * MIB, MIB * MIB],
    "--history-bytes": [1n, MIB * MIB],
    "--history-revisions": [1n, 10n ** 12n],
    "--compact-after-entries": [1n, 10n ** 9n],
    "--compact-keep-entries": [0n, 10n ** 9n],
    "--watch-progress-interval-ms": [100n, 3_600_000n],
  };

  const options = optionsTaking(/<(count|number|milliseconds|bytes|index|id|port)>/);

  test("every option accepts exactly its range in the table", () => {
    expect(options.length).toBeGreaterThan(60);
    for (const [name, option] of options) {
      const [least, most, usual] = LIMITS[name] ?? LIMITS[option.long ?? ""] ?? [];
      if (least === undefined || most === undefined) throw new Error(`${name} has no row in LIMITS`);
      const parse = (number: bigint) => String(option.parseArg?.(`${number}`, undefined));
      expect([parse(least), parse(most)], name).toEqual([`${least}`, `${most}`]);
      for (const beyond of [least - 1n, most + 1n])
        expect(() => parse(beyond), `${name} ${beyond}`).toThrow();
      if (usual !== undefined) expect(option.defaultValue, name).toBe(usual);
    }
  });

  test("rejects other notations that JavaScript parses as numbers", () => {
    for (const [name, option] of options) {
      for (const text of ["", " 1", "1 ", "+1", "1.0", "1e3", "0b10"]) {
        expect(() => option.parseArg?.(text, undefined), `${name} "${text}"`).toThrow(REFUSAL);
      }
    }
  });
});

test.each<[string, RegExp, right: string, wrong: string]>([
  ["an address", /<host:port>/, "h:1", "h:port"],
  ["addresses", /<host:port,\.\.\.>/, "h:1,h:2", "h:1,h"],
  ["members", /<id=host:port/, "1=h:1", "1=h"],
  ["a cluster id", /cluster-id <name>/, "prod", "my prod"],
])("every option that takes %s validates it", (_, value, right, wrong) => {
  const options = optionsTaking(value);
  expect(options.length).toBeGreaterThan(2);
  for (const [name, option] of options) {
    expect(option.parseArg?.(right, undefined), name).toBeDefined();
    expect(() => option.parseArg?.(wrong, undefined), name).toThrow(REFUSAL);
  }
});

test("client options come from the environment and default to a local cluster", () => {
  const usual = optionsTaking(/--(endpoints|token-file|tls-(ca|cert|key)) /)
    .filter(([name]) => !name.startsWith("start "))
    .map(([, { long, envVar, defaultValue = "none" }]) => `${long}, ${envVar}, ${defaultValue}`);
  expect([...new Set(usual)]).toEqual([
    "--endpoints, PLACEMENT_ENDPOINTS, 127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003",
    "--token-file, PLACEMENT_TOKEN_FILE, none",
    "--tls-ca, PLACEMENT_TLS_CA, none",
    "--tls-cert, PLACEMENT_TLS_CERT, none",
    "--tls-key, PLACEMENT_TLS_KEY, none",
  ]);
});

test("the default deadline is 5 s, except for commands that process whole stores", () => {
  const others = optionsTaking(/--deadline-ms/)
    .filter(([, { defaultValue }]) => defaultValue !== 5_000)
    .map(([name, { defaultValue }]) => [name, defaultValue]);
  expect(Object.fromEntries(others)).toEqual({
    "leader balance --deadline-ms": 600_000,
    "compact --deadline-ms": 600_000,
    "snapshot take --deadline-ms": 600_000,
    "skip-entry --deadline-ms": 600_000,
    "state diff --deadline-ms": 600_000,
    "state rebuild --deadline-ms": 600_000,
  });
});

test("cluster defaults to ./data, and demo to this project's package-lock.json", () => {
  const usual = new Map(
    optionsTaking(/--(data|input) /).map(([name, option]) => [name, option.defaultValue]),
  );
  expect([usual.get("cluster --data"), usual.get("demo --input")]).toEqual([
    "./data",
    resolve("package-lock.json"),
  ]);
});
