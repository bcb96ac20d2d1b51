// Starting and stopping a node with one call. A failed start gives a clear error and leaves nothing open, and acknowledged writes
// survive a restart. These tests use real files and ports, and a minimal state machine.

import { spawnSync } from "node:child_process";
import { existsSync, mkdirSync, readdirSync, symlinkSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { basename, join } from "node:path";
import { build } from "esbuild";
import { describe, expect, test } from "vitest";
import type { Command } from "../../src/raft/runtime/ports/state-machine.js";
import type { RaftNode } from "../../src/raft/runtime/raft-node.js";
import { ListenError } from "../../src/rpc/listeners/listen.js";
import { EventLoopDelay } from "../../src/server/process/process-monitors.js";
import { createToken, tokenLines } from "../../src/server/services/access/access-tokens.js";
import type { EmbedOptions } from "../../src/start/embed-options.js";
import { ManualClock } from "../../src/testing/manual-clock.js";
import { embed } from "../server/host/host.js";
import { addressesFor, quickOptions, startNode } from "../support/nodes.js";
import { freePorts } from "../support/ports.js";
import { PROJECT_ROOT } from "../support/source-files.js";
import { Tally } from "../support/tally.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import { TextStateMachine } from "../support/text-state-machine.js";

async function append(embedded: Awaited<ReturnType<typeof embed>>, word: string): Promise<string> {
  await embedded.node.leaderKnown();
  const { result } = await embedded.node.propose(Buffer.from(word));
  return Buffer.from(result).toString();
}

describe("embedRaftNode", () => {
  test("picks a free port on request, and serves JSON over HTTP/1.1 too", async () => {
    const embedded = await embed({ dataDir: temporaryFolder(), http: { host: "127.0.0.1", port: 0 } });
    await embedded.node.leaderKnown();
    expect(embedded.address.port).toBeGreaterThan(0);
    const url = `http://127.0.0.1:${embedded.httpAddress?.port}/raftnode.v1.RaftMetricsService/Members`;
    const response = await fetch(url, {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: "{}",
    });
    expect(await response.json()).toMatchObject({
      clusterId: "embedders",
      membership: { index: "1", members: [{ id: "1", address: "127.0.0.1:7001" }] },
    });
  });

  test("reports metrics for the runtime, the transport, the log and the event loop", async () => {
    const embedded = await embed({ dataDir: temporaryFolder() });
    await append(embedded, "word");
    const { node, transport, forwarded, log, eventLoopDelay } = embedded.metrics();
    expect(node.counters.proposalsApplied).toBe(1);
    expect(log.batches).toBeGreaterThan(0);
    expect(forwarded).toEqual([]);
    expect(transport).toMatchObject({ peers: [], received: [] });
    expect(transport.rejectedRequests).toEqual({});
    expect(eventLoopDelay.counts).toHaveLength(eventLoopDelay.boundsMs.length + 1);
  });
});

test("an undefined option uses its default at any depth", async () => {
  const unset = (...names: string[]): object => Object.fromEntries(names.map((name) => [name, undefined]));
  const embedded = await embed({
    dataDir: temporaryFolder(),
    raft: unset("electionTick", "checkQuorum"),
    callBudget: unset("defaultDeadlineMs", "maxDeadlineMs"),
    nodeLimits: unset("maxProposalBytes"),
    compaction: unset("afterEntries"),
    transportLimits: unset("maxMessageBytes"),
    log: { space: unset("quotaBytes") },
  });
  expect(String((await embedded.write("fine")).result)).toBe("fine");
});

class Broken extends TextStateMachine {
  override apply(commands: readonly Command[], appliedIndex: bigint) {
    if (commands.length > 0) throw new Error("this state machine is broken");
    return super.apply(commands, appliedIndex);
  }
}

test("a logger that throws does not affect the node", async () => {
  const log = () => {
    throw new Error("this logger is broken");
  };
  const logger = { debug: log, info: log, warn: log, error: log };
  const well = await embed({ dataDir: temporaryFolder(), logger });
  expect(await append(well, "fine")).toBe("fine");
  const broken = await embed({ dataDir: temporaryFolder(), logger, stateMachine: async () => new Broken() });
  await expect(append(broken, "fatal")).rejects.toThrow("this state machine is broken");
  expect((await broken.node.fatal).message).toContain("this state machine is broken");
});

test.each([
  ["a string", "done", "apply returned a string as its result"],
  ["an ArrayBuffer", new TextEncoder().encode("done").buffer, "done"],
])("the leader and a follower treat %s as a result alike", async (_, result, said) => {
  class Untyped extends TextStateMachine {
    override apply(commands: readonly Command[], appliedIndex: bigint): readonly Uint8Array[] {
      super.apply(commands, appliedIndex);
      return commands.map(() => result as never);
    }
  }
  const members = await addressesFor(2);
  const options = { ...quickOptions(members), stateMachine: () => new Untyped() };
  const replicas = await Promise.all(members.map((at) => startNode(at, options)));
  for (const replica of replicas)
    expect(await replica.write("word").then((written) => `${written.result}`, String)).toContain(said);
});

test("logged errors can be serialised as JSON with their details", async () => {
  const lines: string[] = [];
  const log = (fields: object, message: string) => lines.push(JSON.stringify({ ...fields, message }));
  const logger = { debug: log, info: log, warn: log, error: log };
  const { node } = await embed({ dataDir: temporaryFolder(), logger });
  node.fail(Object.assign(new Error("the reason"), { id: 2n ** 63n }));
  const logged = lines.find((line) => line.includes("the node has failed"));
  expect(JSON.parse(logged ?? "{}").error).toMatchObject({
    name: "Error",
    message: "the reason",
    id: String(2n ** 63n),
    stack: expect.stringContaining(basename(import.meta.url)),
  });
  const opened = lines.find((line) => line.includes("the log is open"));
  expect(JSON.parse(opened ?? "{}")).toMatchObject({ term: "1", file: expect.any(String) });
});

test.each(["cjs", "esm"] as const)("the package can be bundled as %s with lmdb external", async (format) => {
  const contents = 'import { embedRaftNode } from "raft-node"; console.log(typeof embedRaftNode);';
  const { outputFiles } = await build({
    stdin: { contents, resolveDir: PROJECT_ROOT },
    bundle: true,
    platform: "node",
    format,
    external: ["lmdb"],
    write: false,
    logLevel: "silent",
  });
  const type = format === "cjs" ? "commonjs" : "module";
  const program = outputFiles[0]?.contents;
  const { stdout, stderr } = spawnSync(process.execPath, [`--input-type=${type}`], {
    cwd: PROJECT_ROOT,
    input: program,
    encoding: "utf8",
  });
  expect([stdout, stderr]).toEqual(["function\n", ""]);
});

test("a late timer measures how long the event loop stalled", async () => {
  const clock = new ManualClock();
  const delay = new EventLoopDelay(clock);
  await clock.advance(500);
  await clock.stall(350);
  expect(delay.view()).toMatchObject({ count: 6, sumMs: 250, maxMs: 250 });
  delay.stop();
  expect(clock.timerCount).toBe(0);
});

describe("options", () => {
  test("accepts numeric ids, string addresses and a Map of members", async () => {
    const embedded = await embed({
      dataDir: temporaryFolder(),
      id: 1,
      listen: "127.0.0.1:0",
      http: "127.0.0.1:0",
      members: new Map([[1, "127.0.0.1:7001"]]),
    });
    expect(await append(embedded, "word")).toBe("word");
    expect([embedded.node.id, embedded.node.membership.voters]).toEqual([1n, [1n]]);
  });

  test("accepts container host names with underscores", async () => {
    const members = [{ id: 1, address: "shop_raft_1:7001" }];
    const embedded = await embed({ dataDir: temporaryFolder(), members, insecurePeers: true });
    expect(await append(embedded, "word")).toBe("word");
  });

  const mistakes: readonly (readonly [change: Readonly<Record<string, unknown>>, message: string])[] = [
    [{ id: "1" }, 'id must be an integer, as in 1 or 1n, got "1"'],
    [{ id: 0 }, "id must be 1 or higher, got 0"],
    [{ clusterId: undefined }, "clusterId must be a name"],
    [{ dataDir: "" }, 'dataDir must be a folder that only this node uses, as in ./data/1, got ""'],
    [{ listen: "7001" }, 'listen "7001" has no port: write host:port, as in 127.0.0.1:7001'],
    [{ listen: 7001 }, "listen must be host:port, as in 127.0.0.1:7001, got 7001"],
    [{ http: { host: "127.0.0.1", port: 70_000 } }, "has no port between 0 and 65535"],
    [{ advertise: "h:0" }, 'advertise "h:0" has port 0, which cannot be dialled'],
    [{ members: [{ id: 2, address: "h:1" }] }, "members lists 2 but not this node, 1: add it"],
    [{ members: ["h:1"] }, "members must be a list of { id, address }"],
    [{ members: [{ id: 1 }] }, "members: address of node 1 must be a string"],
    [
      { stateMachine: new TextStateMachine() },
      "stateMachine must be a function that returns a state machine",
    ],
    [{ forwarding: "never" }, 'forwarding must be forward or refuse, got "never"'],
    [{ callBudget: { maxDeadlineMs: 0 } }, "callBudget.maxDeadlineMs must be greater than 0, got 0"],
  ];
  test.each(mistakes.map(([change, message]) => ({ change, message })))(
    "$message",
    async ({ change, message }) => {
      const dataDir = join(temporaryFolder(), "untouched");
      const options = Object.assign({ dataDir }, change);
      await expect(embed(options)).rejects.toMatchObject({
        code: "invalidArgument",
        message: expect.stringContaining(message),
      });
      expect(existsSync(dataDir)).toBe(false);
    },
  );

  test("ignores members once the node has a cluster", async () => {
    const dataDir = temporaryFolder();
    await (await embed({ dataDir })).close();
    const again = await embed({ dataDir, members: [{ id: 2, address: "127.0.0.1:7002" }] });
    expect(await append(again, "word")).toBe("word");
  });
});

/** The ways to give a running group a member's address. */
const ADDRESS_INPUTS: Readonly<Record<string, (node: RaftNode, address: string) => Promise<unknown>>> = {
  addLearner: (node, address) => node.addLearner(4, address),
  updateAddress: (node, address) => node.updateAddress(1, address),
  changeMembership: (node, address) => node.changeMembership([{ type: "addVoter", id: 4, address }]),
  changeMembershipTo: (node, address) => node.internals.changeMembershipTo([{ id: 1, address }]),
};

test("every membership change requires a dialable address, in any valid form", async () => {
  const refused = {
    code: "invalidArgument",
    message: expect.stringMatching(/write host:port, as in 127.0.0.1:7001|port 0, which cannot be dialled/),
  };
  const { node } = await embed({ dataDir: temporaryFolder() });
  await node.leaderKnown({ deadlineMs: 20_000 });
  await node.readIndex({ deadlineMs: 20_000 });
  const { lastIndex } = node.status();
  for (const address of ["nonsense", "node-4:", "node-4:0", "node-4:70000", "::1:7001", "http://node-4:7001"])
    for (const [method, passAddress] of Object.entries(ADDRESS_INPUTS))
      await expect(passAddress(node, address), `${method} ${address}`).rejects.toMatchObject(refused);
  expect(node.status().lastIndex).toBe(lastIndex);
  // The node updates its own address, so nothing is dialled.
  for (const address of ["127.0.0.1:80", "[::1]:7001", "shop_raft_1:7001", "node-1.example.:65535"])
    expect((await node.updateAddress(1, address)).addresses.get(1n)).toBe(address);

  const blank = await embed({ dataDir: temporaryFolder(), members: [] });
  await expect(blank.node.initialize([{ id: 1, address: "nonsense" }])).rejects.toMatchObject(refused);
  const members = [{ id: 1, address: "127.0.0.1:7001" }];
  expect((await blank.node.initialize(members, { deadlineMs: 20_000 })).voters).toEqual([1n]);
});

describe("start failures", () => {
  test("rejects if any of its ports is in use", async () => {
    const ports = await freePorts(3);
    const addresses = ports.map((port) => ({ host: "127.0.0.1", port }));
    const [listen = "", http, clients] = addresses;
    const dataDir = temporaryFolder();
    for (const port of ports) {
      const other = createServer();
      await new Promise<void>((resolve) => other.listen(port, "127.0.0.1", resolve));
      const refused = embed({ dataDir, listen, http, clients });
      await expect(refused).rejects.toThrow(ListenError);
      await expect(refused).rejects.toThrow(`127.0.0.1:${port} is in use`);
      await new Promise((resolve) => other.close(resolve));
    }
    const embedded = await embed({ dataDir, listen, http, clients });
    expect([embedded.address, embedded.httpAddress, embedded.clientsAddress]).toMatchObject(addresses);
  });

  test.each([
    { shared: "port", code: "addressInUse" },
    { shared: "folder", code: "locked" },
  ])("points to this process if a node that is opened twice finds its $shared in use", async (clash) => {
    const dataDir = temporaryFolder();
    const { address } = await embed({ dataDir });
    const link = join(temporaryFolder(), "link");
    symlinkSync(dataDir, link, "junction");
    const refused = embed({
      dataDir: link,
      listen: `127.0.0.1:${clash.shared === "port" ? address.port : 0}`,
    });
    await expect(refused).rejects.toMatchObject({ code: clash.code });
    await expect(refused).rejects.toThrow(/this process.*hot reload/);
    await expect(refused).rejects.not.toThrow(/(another|that) process/);
  });

  test.each([
    ["another node", { id: 2n, members: [{ id: 2n, address: "127.0.0.1:7002" }] }, /node 1/],
    ["another cluster", { clusterId: "strangers" }, /embedders/],
  ])("rejects the data folder of %s", async (_, change, message) => {
    const dataDir = temporaryFolder();
    await (await embed({ dataDir })).close();
    await expect(embed({ dataDir, ...change })).rejects.toThrow(message);
    const again = await embed({ dataDir });
    expect(await append(again, "still mine")).toBe("still mine");
  });

  test("rejects a data folder that another node has open", async () => {
    const dataDir = temporaryFolder();
    const first = await embed({ dataDir });
    await expect(embed({ dataDir })).rejects.toThrow(/open|use/);
    expect(await append(first, "undisturbed")).toBe("undisturbed");
  });

  test.each([
    ["etcd", "member/wal"],
    ["etcd", "snap/db"],
    ["Consul", "raft/raft.db"],
    ["ZooKeeper", "version-2"],
  ])("rejects a data folder of %s (%s) and leaves it untouched", async (product, marker) => {
    const dataDir = temporaryFolder();
    mkdirSync(join(dataDir, marker), { recursive: true });
    const before = readdirSync(dataDir);
    await expect(embed({ dataDir })).rejects.toMatchObject({
      code: "foreignData",
      message: expect.stringContaining(product),
    });
    expect(readdirSync(dataDir)).toEqual(before);
  });

  test("ignores another product's data in a folder where the node has already run", async () => {
    const dataDir = temporaryFolder();
    await (await embed({ dataDir })).close();
    mkdirSync(join(dataDir, "member/wal"), { recursive: true });
    expect(await append(await embed({ dataDir }), "still mine")).toBe("still mine");
  });

  test("rejects tokens without a peer token if the node may have peers", async () => {
    const dataDir = temporaryFolder();
    const access = { tokensFile: join(dataDir, "tokens.toml") };
    writeFileSync(access.tokensFile, tokenLines(createToken("shop", ["client"])).join("\n"));
    const self = { id: 1n, address: "127.0.0.1:7001" };
    for (const members of [[], [self, { id: 2n, address: "127.0.0.1:7002" }]]) {
      await expect(embed({ dataDir, access, members })).rejects.toThrow(
        "none to authenticate to other nodes",
      );
    }
    expect(await append(await embed({ dataDir, access, members: [self] }), "alone")).toBe("alone");
  });

  test("rejects a plain state object instead of a state machine", async () => {
    const dataDir = temporaryFolder();
    const plain: Readonly<Record<string, unknown>> = { stateMachine: () => new Tally() };
    await expect(embed(Object.assign({ dataDir }, plain))).rejects.toMatchObject({
      code: "invalidArgument",
      message: expect.stringContaining("new MemoryStateMachine(state)"),
    });
    expect(await append(await embed({ dataDir }), "fine")).toBe("fine");
  });

  test("rejects routes that return nothing", async () => {
    const options: object = { routes: () => {} };
    await expect(embed(options)).rejects.toThrow("routes must return a function");
  });

  const fail = (): never => {
    throw new Error("the embedder's error");
  };

  test.each<readonly [string, Partial<EmbedOptions<TextStateMachine>>]>([
    ["a state machine that cannot be opened", { stateMachine: async () => fail() }],
    ["routes that cannot be mounted", { routes: () => fail }],
  ])("rejects %s and releases the folder", async (_, options) => {
    const dataDir = temporaryFolder();
    await expect(embed({ dataDir, ...options })).rejects.toThrow("the embedder's error");
    const embedded = await embed({ dataDir });
    expect(await append(embedded, "fine")).toBe("fine");
  });

  test.each<readonly [RegExp, Partial<EmbedOptions<TextStateMachine>>]>([
    [/electionTick/, { raft: { electionTick: 1 } }],
    [/tickIntervalMs/, { tickIntervalMs: 0 }],
    [/maxProposalBytes/, { nodeLimits: { maxProposalBytes: 0 } }],
    [/keepEntries/, { compaction: { keepEntries: -1 } }],
    [/maxMessageBytes/, { transportLimits: { maxMessageBytes: 0 } }],
    [/quotaBytes/, { log: { space: { quotaBytes: -1 } } }],
  ])("rejects an invalid %s before touching the folder", async (name, options) => {
    const dataDir = join(temporaryFolder(), "data");
    await expect(embed({ dataDir, ...options })).rejects.toThrow(name);
    expect(existsSync(dataDir)).toBe(false);
  });
});
