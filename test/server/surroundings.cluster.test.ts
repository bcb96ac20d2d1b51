// A node does not own its process or its machine: the working directory changes, files belong to others, and Windows has rules.

import { chmodSync, chownSync, mkdirSync, readdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { create } from "@bufbuild/protobuf";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { restoreBackup, saveBackup, verifyBackup } from "../../src/admin/backup/backups.js";
import { defineDurableMachine, table } from "../../src/database/index.js";
import { SnapshotMetadataSchema } from "../../src/gen/eraftpb_pb.js";
import { SILENT } from "../../src/raft/runtime/options.js";
import { DEFAULT_LOGGER } from "../../src/raft/shared/default-logger.js";
import { SnapshotFiles } from "../../src/raft/storage/snapshots/snapshot-files.js";
import { createToken, tokenLines } from "../../src/server/services/access/access-tokens.js";
import { embedRaftNode } from "../../src/start/embed-raft-node.js";
import { startRaftHost } from "../../src/start/start-raft-host.js";
import { KvStateMachine } from "../../src/store/kv/kv-state-machine.js";
import { copyState, standalone } from "../database/support.js";
import { MEMBERS, openLog } from "../raft/storage/support.js";
import { beforeFileOperations } from "../support/failing-files.js";
import { storedFiles } from "../support/stored-files.js";
import { inFolder, temporaryFolder } from "../support/temporary-folder.js";
import { imposeWindowsRules } from "../support/windows-rules.js";
import { embed, SELF } from "./host/host.js";

const counter = defineDurableMachine({
  tables: { rows: table<string, number>() },
  commands: { add: { apply: ({ rows }) => rows.put("count", (rows.get("count") ?? 0) + 1) } },
  queries: { count: ({ rows }) => rows.get("count") },
});

describe("a relative path keeps its meaning after process.chdir", () => {
  /** Calls `start` in one folder, and changes to another before it has finished. That one must stay empty. */
  async function moving<T>(start: () => Promise<T>, home = temporaryFolder()): Promise<T> {
    const elsewhere = temporaryFolder();
    onTestFinished(() => expect(readdirSync(elsewhere)).toEqual([]));
    inFolder(home);
    const started = start();
    process.chdir(elsewhere);
    return started;
  }

  test("for a node, its tokens and its backups", async () => {
    const home = temporaryFolder();
    const writeTokens = () => {
      const lines = tokenLines(createToken("me", ["admin"]));
      writeFileSync(join(home, "tokens.toml"), lines.join("\n"));
    };
    writeTokens();
    const replica = await moving(
      () => embed({ dataDir: "data", access: { tokensFile: "tokens.toml" } }),
      home,
    );
    writeTokens();
    expect(await replica.reloadAccess()).toBe(true);
    await replica.node.leaderKnown();
    await replica.node.propose(Buffer.from("kept"));
    await moving(() => saveBackup(replica, "backup"), home);
    await moving(() => verifyBackup("backup"), home);
    const members = [{ id: 1, address: "127.0.0.1:7001" }];
    await moving(
      () => restoreBackup("backup", { dataDir: "new", id: 1, clusterId: "new", members, rehearsal: true }),
      home,
    );
    await replica.close();
    for (const [folder, clusterId] of [
      ["data", "embedders"],
      ["new", "new"],
    ] as const) {
      const { stateMachine } = await embed({
        dataDir: join(home, folder),
        clusterId,
        access: { tokensFile: join(home, "tokens.toml") },
      });
      await expect.poll(() => stateMachine.text).toContain("kept");
    }
  });

  test("for a log", async () => {
    const snapshots = await SnapshotFiles.open(temporaryFolder());
    const log = await moving(() => openLog("log", { snapshots }));
    await log.compactFile();
    expect(log.stats().diskFreeBytes).toBeGreaterThan(0);
  });

  test("for snapshot files", async () => {
    const files = await moving(() => SnapshotFiles.open("snapshots"));
    await files.create(create(SnapshotMetadataSchema), MEMBERS, async () => {});
  });

  test("for the store", async () => {
    const store = await moving(() => KvStateMachine.open({ dir: "kv" }));
    onTestFinished(() => store.close());
    await copyState(store, store);
  });

  test("for a durable machine", async () => {
    const { stateMachine } = await moving(() => standalone(counter, { dir: "state" }));
    await copyState(stateMachine, stateMachine);
  });
});

describe("under the rules of Windows", () => {
  test("a durable machine stays readable while a snapshot replaces its file, and continues with it", async () => {
    imposeWindowsRules();
    const dir = temporaryFolder();
    const [source, target] = [await standalone(counter), await standalone(counter, { dir })];
    for (const { commands } of [target, source, source]) await commands.add();
    await target.stateMachine.compactFile();
    const counts = new Set<unknown>();
    await beforeFileOperations(
      () => copyState(source.stateMachine, target.stateMachine),
      async () => void counts.add(await target.queries.count()),
    );
    expect(counts).toContain(1);
    await target.commands.add();
    await target.stateMachine.close();
    expect(readdirSync(dir).filter((name) => name.startsWith("incoming"))).toEqual([]);
    expect(await (await standalone(counter, { dir })).queries.count()).toBe(3);
  });

  test("the store installs a snapshot", async () => {
    imposeWindowsRules();
    const dir = temporaryFolder();
    const store = await KvStateMachine.open({ dir });
    onTestFinished(() => store.close());
    await copyState(store, store);
    expect(storedFiles(dir)).toEqual(["state.mdb", "state.mdb-writer-lock"]);
  });
});

test.runIf(process.geteuid?.() === 0).each([
  { what: "a folder", owned: [], mode: 0o755 },
  { what: "a private folder", owned: [], mode: 0o700 },
  { what: "a log folder", owned: ["."], mode: 0o755 },
  { what: "a log file", owned: [".", "log"], mode: 0o755 },
])("a node that finds $what of root names the owner and the remedy", async ({ owned, mode }) => {
  const NOBODY = 65_534;
  const dataDir = join(temporaryFolder(), "data");
  chmodSync(join(dataDir, ".."), 0o755);
  mkdirSync(dataDir, { mode });
  await (await embed({ dataDir })).close();
  for (const name of owned) chownSync(join(dataDir, name), NOBODY, NOBODY);
  process.seteuid?.(NOBODY);
  await expect(embed({ dataDir }).finally(() => process.seteuid?.(0))).rejects.toThrow(
    `it belongs to root, but the node runs as user ${NOBODY}; run \`sudo chown -R ${NOBODY}:0 '${dataDir}'\``,
  );
});

describe("options that are inherited getters", () => {
  /** Gives every plain object the shape of an instance of a settings class, which has helpers too. */
  function asGetters<T>(value: T): T {
    if (Object.getPrototypeOf(value) !== Object.prototype) return value;
    const getters = Object.entries(Object(value)).map(([name, item]) => [
      name,
      { get: () => asGetters(item) },
    ]);
    const helpers = {
      describe: () => "settings",
      get mailServer(): never {
        throw new Error("MAIL_SERVER is not set");
      },
    };
    return Object.create(Object.create(helpers, Object.fromEntries(getters)));
  }

  const base = () => ({
    id: 1,
    clusterId: "c",
    dataDir: temporaryFolder(),
    listen: "127.0.0.1:0",
    members: [SELF],
  });
  const STARTS: Record<string, (options: object) => Promise<{ close(): Promise<void> }>> = {
    embedRaftNode: (options) => embedRaftNode(asGetters({ ...base(), machine: counter, ...options })),
    startRaftHost: async (options) => {
      const group = () => asGetters(options);
      const host = await startRaftHost(asGetters({ ...base(), machine: counter, group, ...options }));
      onTestFinished(() => host.close());
      await host.createGroup(asGetters({ id: 1, members: [SELF] }));
      return host;
    },
  };

  describe.each(Object.entries(STARTS))("reach %s", (_, start) => {
    test.each<[object, string]>([
      [{ access: { tokensFile: "missing.toml", peerTokenFile: "missing.toml" } }, "missing.toml"],
      [{ access: Object.create({ tokenFile: "tokens.toml" }) }, "access.tokenFile is not an option"],
      [{ tls: { certFile: "missing.pem", keyFile: "missing.pem" } }, "missing.pem"],
      [{ transportLimits: { maxMessageBytes: 0 } }, "maxMessageBytes"],
      [{ log: { space: { quotaBytes: -1 } } }, "quotaBytes"],
      [{ nodeLimits: { maxProposalBytes: 0 } }, "maxProposalBytes"],
      [{ callBudget: { maxDeadlineMs: 0 } }, "maxDeadlineMs"],
      [{ compaction: { keepEntries: -1 } }, "keepEntries"],
      [{ raft: { heartbeatTick: 0 } }, "heartbeatTick"],
    ])("which refuses %j", async (options, message) => {
      await expect(start(options).then((node) => node.close())).rejects.toThrow(message);
    });

    test("which fails if the getter of an option throws", async () => {
      const access = Object.create({
        get tokensFile(): never {
          throw new Error("TOKENS_FILE is not set");
        },
      });
      await expect(start({ access }).then((node) => node.close())).rejects.toThrow("TOKENS_FILE");
    });

    test("which ignores their helpers", async () => {
      const options = {
        access: { reloadIntervalMs: 500 },
        nodeLimits: {},
        transportLimits: {},
        callBudget: {},
        compaction: {},
        comparison: {},
        raft: {},
        log: { space: {} },
      };
      await expect(start(options).then((node) => node.close())).resolves.toBeUndefined();
    });
  });
});

describe("a node without a logger", () => {
  function recordWarnings(): string[] {
    const warnings: string[] = [];
    const record = (warning: Error & { detail?: string }) =>
      warnings.push(`${warning.message}\n${warning.detail}`);
    process.on("warning", record);
    onTestFinished(() => void process.off("warning", record));
    return warnings;
  }

  test("warns once of each command that throws, with the handler's frame and without control characters", async () => {
    const warnings = recordWarnings();
    function pickBroker(): never {
      throw new Error("no \x1b[2Jbroker");
    }
    const commands = { pickFirst: { apply: pickBroker }, pickLast: { apply: pickBroker } };
    const machine = defineDurableMachine({ tables: {}, commands });
    const options = { id: 1, clusterId: "c", listen: "127.0.0.1:0", members: [SELF], tickIntervalMs: 5 };
    const replica = await embedRaftNode({ ...options, dataDir: temporaryFolder(), machine });
    onTestFinished(() => replica.close());
    for (const name of ["pickFirst", "pickFirst", "pickLast"] as const)
      await expect(replica.commands[name](undefined, { deadlineMs: 60_000 })).rejects.toThrow("rolled back");
    await replica.close();
    expect(warnings.filter((warning) => warning.includes("handler threw"))).toEqual([
      expect.stringMatching(/pickFirst.*no \\x1B\[2Jbroker.*pickBroker/s),
      expect.stringContaining("pickLast"),
    ]);
  });

  test("warns again for another peer or another throwing line", async () => {
    const warnings = recordWarnings();
    const problems = [{ peer: "2" }, { peer: "3" }, { error: new Error() }, { error: new Error() }];
    for (const fields of [...problems, ...problems]) DEFAULT_LOGGER.error(fields, "a repeated problem");
    await new Promise(setImmediate);
    expect(warnings.filter((warning) => warning.startsWith("a repeated"))).toHaveLength(problems.length);
  });

  test("prints the stack trace of an error's cause", async () => {
    const warnings = recordWarnings();
    const usersHandler = () => new Error("a bug");
    DEFAULT_LOGGER.error({ error: new Error("it threw", { cause: usersHandler() }) }, "a wrapped problem");
    await new Promise(setImmediate);
    expect(warnings).toContainEqual(expect.stringMatching(/a wrapped problem.*caused by.*usersHandler/s));
  });
});

// The default logger reports a problem once in a process, which test files share.
test("a node warns of listed members that its folder's cluster lacks", async () => {
  const warn = vi.fn<(fields: object, text: string) => void>();
  const options = { dataDir: temporaryFolder(), logger: { ...SILENT, warn } };
  const warningsWith = async (members: (typeof SELF)[]) => {
    await (await embed({ ...options, members })).close();
    return warn.mock.calls.filter(
      ([fields, text]) => "needsAction" in fields && text.startsWith("members lists"),
    );
  };
  expect([await warningsWith([SELF]), await warningsWith([SELF])]).toEqual([[], []]);
  expect(await warningsWith([SELF, { id: 2n, address: "127.0.0.1:7002" }])).toHaveLength(1);
});

const behindProxy = (options: object): object =>
  new Proxy({}, { get: (_, name) => Reflect.get(options, name) });

test.each<[string, object, string]>([
  ["access as a proxy", { access: behindProxy({ tokensFile: "missing.toml" }) }, "missing.toml"],
  [
    "tls as a proxy",
    { tls: behindProxy({ certFile: "missing.pem", keyFile: "missing.pem" }) },
    "missing.pem",
  ],
  ["access as a function", { access: () => ({ tokensFile: "missing.toml" }) }, "access must be an object"],
])("a node does not ignore %s", async (_, options, message) => {
  await expect(embed(options)).rejects.toThrow(message);
});
