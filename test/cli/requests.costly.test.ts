// The requests that each command sends, in a table where every new option needs a row. Also covers what all commands share: the
// group, the deadline, and the exit status when they are rejected or no node is reachable.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync, rmSync, truncateSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { create } from "@bufbuild/protobuf";
import { Code, ConnectError, createRouterTransport, type Transport } from "@connectrpc/connect";
import { afterEach, beforeEach, expect, onTestFinished, test, vi } from "vitest";
import { allCommands, commandTree } from "../../src/cli/completion/scripts.js";
import { ExitStatus } from "../../src/cli/exit-status.js";
import { STOP_SIGNALS } from "../../src/cli/processes/stop-signals.js";
import { createProgram } from "../../src/cli/program.js";
import { RaftAdminService } from "../../src/gen/raftnode/admin_pb.js";
import { KvService, WatchEvent_Kind } from "../../src/gen/raftnode/kv_pb.js";
import { RaftMetricsService, Role } from "../../src/gen/raftnode/metrics_pb.js";
import { ConnectDialer } from "../../src/protocol/connect-dialer.js";
import { toConnectError } from "../../src/protocol/connect-errors.js";
import { ServiceError } from "../../src/raft/routing/errors.js";
import { refused } from "../../src/raft/runtime/membership/membership-change.js";
import { createToken } from "../../src/server/services/access/access-tokens.js";
import { MAX_VALUE_BYTES } from "../../src/store/kv/kv-limits.js";
import { createAuthority } from "../raft/transport/support/certificates.js";
import { turnsUntil } from "../store/memory-node.js";
import { inTime, SIMULATED_TIMERS } from "../support/simulated-time.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import { callInMemory, type Question } from "./called-nodes.js";
import { runInProcess } from "./recorded-output.js";

const V = Buffer.from("v").toString("base64");
const STALE = { consistency: "READ_CONSISTENCY_SERIALIZABLE" };
const INTERVAL = { interval: { start: "a", end: "b" } };

/** Arguments with spaces are quoted. Each command's first row is its simplest form. */
const CALLS: Readonly<Record<string, readonly object[]>> = {
  "put k v": [{ Set: { key: "k", value: V } }],
  "put k v --lease 7 --if-mod-revision 5": [
    { Set: { key: "k", value: V, leaseId: "7", ifModRevision: "5" } },
  ],
  "put k --if-absent --file package.json": [
    { Set: { key: "k", value: readFileSync("package.json", "base64"), ifModRevision: "0" } },
  ],
  "put k v --if-mod-revision 0": [{ Set: { key: "k", value: V, ifModRevision: "0" } }],
  "get k": [{ Get: { key: "k" } }],
  "get k --serializable": [{ Get: { key: "k", ...STALE } }],
  "exists k": [{ Exists: { key: "k" } }],
  "delete k": [{ Delete: { key: "k" } }],
  "delete k --if-mod-revision 5": [{ Delete: { key: "k", ifModRevision: "5" } }],
  "delete k --if-mod-revision 0": [{ Delete: { key: "k", ifModRevision: "0" } }],
  "delete --prefix k --if-unchanged-since 0": [
    { DeleteRange: { range: { prefix: "k" }, ifUnchangedSince: "0" } },
  ],
  "delete --all": [{ DeleteRange: { range: { prefix: "" } } }],
  "delete --prefix k": [{ DeleteRange: { range: { prefix: "k" } } }],
  "delete --prefix k --if-unchanged-since 5": [
    { DeleteRange: { range: { prefix: "k" }, ifUnchangedSince: "5" } },
  ],
  "delete --from a --to b --if-unchanged-since 5": [
    { DeleteRange: { range: INTERVAL, ifUnchangedSince: "5" } },
  ],
  "delete --from a": [{ DeleteRange: { range: { interval: { start: "a" } } } }],
  "delete --to b": [{ DeleteRange: { range: { interval: { end: "b" } } } }],
  "delete --from a --to b --in-parts": [{ DeleteRange: { range: INTERVAL, limit: 10_000 } }],
  range: [{ Range: { range: { prefix: "" }, limit: 1_000 } }],
  "range k --limit 3000 --keys-only --revision 7 --serializable": [
    { Range: { range: { prefix: "k" }, limit: 1_000, keysOnly: true, revision: "7", ...STALE } },
  ],
  "range --from a --to b --limit 3": [{ Range: { range: INTERVAL, limit: 3 } }],
  "range --from -a --to --b": [{ Range: { range: { interval: { start: "-a", end: "--b" } }, limit: 1_000 } }],
  "range --from a": [{ Range: { range: { interval: { start: "a" } }, limit: 1_000 } }],
  "range --to b": [{ Range: { range: { interval: { end: "b" } }, limit: 1_000 } }],
  "txn --then 'put k v'": [{ Txn: { success: [{ set: { key: "k", value: V } }] } }],
  "txn --else 'get a'": [{ Txn: { failure: [{ get: { key: "a" } }] } }],
  "txn --if 'a exists' --if 'b mod = 7' --then 'get a' --then 'get b' --else 'delete c' --else 'get d'": [
    {
      Txn: {
        compare: [
          { key: "a", exists: true },
          { key: "b", modRevision: "7" },
        ],
        success: [{ get: { key: "a" } }, { get: { key: "b" } }],
        failure: [{ delete: { key: "c" } }, { get: { key: "d" } }],
      },
    },
  ],
  "txn --if 'a value != v' --if 'b version > 2' --if 'c created < 9' --then 'get a'": [
    {
      Txn: {
        compare: [
          { key: "a", relation: "RELATION_NOT_EQUAL", value: V },
          { key: "b", relation: "RELATION_GREATER", version: "2" },
          { key: "c", relation: "RELATION_LESS", createRevision: "9" },
        ],
        success: [{ get: { key: "a" } }],
      },
    },
  ],
  "txn --if 'a mod = 0' --if 'b version = 0' --if 'c created = 0' --if 'd missing' --then 'get a'": [
    {
      Txn: {
        compare: [
          { key: "a", modRevision: "0" },
          { key: "b", version: "0" },
          { key: "c", createRevision: "0" },
          { key: "d", exists: false },
        ],
        success: [{ get: { key: "a" } }],
      },
    },
  ],
  "watch k --count 1": [{ Watch: { range: { prefix: "k" } } }],
  "watch --key k --from-revision 5 --previous --count 1": [
    { Watch: { range: { key: "k" }, fromRevision: "5", previousValues: true } },
  ],
  "watch --from a --to b --count 1": [{ Watch: { range: INTERVAL } }],
  "lease grant": [{ GrantLease: { ttlMs: 60_000 } }],
  "lease grant --id 5 --ttl-ms 2000": [{ GrantLease: { leaseId: "5", ttlMs: 2_000 } }],
  "lease keep 5 --once": [{ KeepLease: { leaseId: "5" } }],
  "lease revoke 5": [{ RevokeLease: { leaseId: "5" } }],
  "lease list": [{ Leases: { limit: 10_000 } }],
  status: [],
  "leader transfer": [{ TransferLeader: {} }],
  "leader transfer 3": [{ TransferLeader: { nodeId: "3" } }],
  "member list": [],
  "member add 4 h:4": [{ AddLearner: { nodeId: "4", address: "h:4" } }],
  "member add 4 h:4 --force": [{ AddLearner: { nodeId: "4", address: "h:4", force: true } }],
  "member promote 4": [{ PromoteLearner: { nodeId: "4" } }],
  "member promote 4 --force": [{ PromoteLearner: { nodeId: "4", force: true } }],
  "member remove 4": [{ RemoveNode: { nodeId: "4" } }],
  "member remove 4 --force": [{ RemoveNode: { nodeId: "4", force: true } }],
  "member update 4 h:5": [{ UpdateAddress: { nodeId: "4", address: "h:5" } }],
  "member update 4 h:5 --force": [{ UpdateAddress: { nodeId: "4", address: "h:5", force: true } }],
  "member set 1": [{ ChangeMembership: { members: [{ id: "1" }] } }],
  "member set 1,2=h:2 3 --learners 4=h:4,5 --force": [
    {
      ChangeMembership: {
        members: [
          { id: "1" },
          { id: "2", address: "h:2" },
          { id: "3" },
          { id: "4", address: "h:4", learner: true },
          { id: "5", learner: true },
        ],
        force: true,
      },
    },
  ],
  "member set 1 --learners 2 --learners 3": [
    { ChangeMembership: { members: [{ id: "1" }, { id: "2", learner: true }, { id: "3", learner: true }] } },
  ],
  "member init 1=h:1 2=h:2": [
    {
      Initialize: {
        members: [
          { id: "1", address: "h:1" },
          { id: "2", address: "h:2" },
        ],
      },
    },
  ],
  "member replace 3 --with 4=h:4 --wait-ms 0": [
    { AddLearner: { nodeId: "4", address: "h:4" } },
    { PromoteLearner: { nodeId: "4" } },
    { RemoveNode: { nodeId: "3" } },
  ],
  compact: [{ Compact: {} }],
  "compact --up-to 7 --file": [{ Compact: { upToIndex: "7", file: true } }],
  "snapshot take": [{ TakeSnapshot: {} }],
};

/** Commands and options that need several responses or a file, and have their own tests. */
const ELSEWHERE: readonly string[] = Object.entries({
  lock: "",
  bench: "",
  doctor: "",
  "leader balance": "",
  "snapshot save": "",
  "token login": "",
  "skip-entry": "",
  "state diff": "",
  "state rebuild": "",
  "group delete": "",
  "group restore": "",
  "member drain": "",
  "member rebalance": "",
  "member rebuild": "",
  call: "",
  "table list": "",
  "table get": "",
  "table scan": "",
  "table put": "",
  "table delete": "",
  "table export": "",
  "table import": "",
  status: "--watch --interval-ms",
  compact: "--all-groups",
  "leader transfer": "--all-groups --from --dry-run",
  "member list": "--all-groups",
  "member add": "--all-groups --dry-run",
  "member promote": "--all-groups --dry-run --parallel",
  "member remove": "--dry-run --parallel --shrink --wait-ms",
  "member replace": "--dry-run --parallel",
  "member update": "--dry-run --parallel",
  "member set": "--all-groups --dry-run --parallel --shrink --wait-ms",
  "member init": "--all-groups --dry-run --parallel",
}).flatMap(([path, flags]) => flags.split(" ").map((flag) => `${path} ${flag}`.trim()));

const MEMBERSHIP = {
  membership: {
    members: [
      { id: 1n, address: "h:1" },
      { id: 3n, address: "h:3" },
    ],
  },
};

/** Returns a leader that accepts every request. */
function acceptingNode(): Transport {
  const revision = 9n;
  const member = () => MEMBERSHIP;
  return createRouterTransport((router) => {
    router.service(KvService, {
      set: () => ({ revision }),
      get: () => ({ found: true }),
      exists: () => ({ exists: true, revision }),
      delete: () => ({ deleted: true, revision }),
      deleteRange: () => ({ deleted: 3n, revision }),
      range: () => ({ revision }),
      txn: () => ({ succeeded: true, revision }),
      grantLease: () => ({ leaseId: 5n, revision }),
      keepLease: () => ({ ttlMs: 5_000 }),
      revokeLease: () => ({ revoked: true, revision }),
      leases: () => ({}),
      watch: async function* () {
        yield { revision, events: [{ kind: WatchEvent_Kind.SET, entry: { key: "k" } }] };
      },
    });
    router.service(RaftMetricsService, {
      metrics: () => ({ id: 1n, role: Role.LEADER, ...MEMBERSHIP }),
      members: member,
    });
    router.service(RaftAdminService, {
      initialize: member,
      addLearner: member,
      promoteLearner: member,
      removeNode: member,
      changeMembership: member,
      updateAddress: member,
      transferLeader: () => ({ leaderId: 3n }),
      takeSnapshot: () => ({}),
      compact: () => ({}),
    });
  });
}

/** Returns a node that rejects every request. */
function refusingNode(refusal: Error = new ServiceError("permissionDenied", "access denied")): Transport {
  const refuse = () => {
    throw toConnectError(refusal, "write", { leaderId: undefined, leaderAddress: undefined });
  };
  return { unary: refuse, stream: refuse };
}

beforeEach(() => {
  vi.useFakeTimers(SIMULATED_TIMERS);
});
afterEach(() => {
  vi.useRealTimers();
  vi.restoreAllMocks();
  vi.unstubAllEnvs();
});

/** Returns the requests that do a command's work. How it finds out about the cluster first is up to the command. */
function workOf(asked: readonly Question[]): object[] {
  const lookups = ["Processes", "Metrics", "Members"];
  if (asked.some(({ method }) => method === "Watch")) lookups.push("Range");
  return asked
    .filter(
      ({ method, request }) => !lookups.includes(method) && !JSON.stringify(request).includes("revisionOnly"),
    )
    .map(({ method, request }) => ({ [method]: request }));
}

async function run(line: string, node: Transport | undefined, ...options: readonly string[]) {
  const asked = callInMemory(() => node);
  const words = line.match(/'[^']*'|\S+/g) ?? [];
  const args = [...words.map((word) => word.replaceAll("'", "")), "-e", "h:1", ...options];
  const ran = await leavesNothing(() => inTime(runInProcess(...args)), line);
  return { ...ran, asked };
}

const ERASED_LINE = "\r\u001b[K";

/** Runs a command and asserts that it leaves no connection, timer, signal listener or progress line, however it ends. */
async function leavesNothing<T>(command: () => Promise<T>, name: string): Promise<T> {
  const listeners = () => STOP_SIGNALS.map((signal) => process.listenerCount(signal));
  const before = listeners();
  const closed = vi.spyOn(ConnectDialer.prototype, "close");
  const { isTTY } = process.stderr;
  const drawn = vi.spyOn(process.stderr, "write").mockReturnValue(true);
  Reflect.set(process.stderr, "isTTY", true);
  const result = await command().finally(() => Reflect.set(process.stderr, "isTTY", isTTY));
  const [last = ERASED_LINE] = drawn.mock.lastCall ?? [];
  drawn.mockRestore();
  expect(last, name).toBe(ERASED_LINE);
  const open = new Set<unknown>(vi.mocked(ConnectDialer.prototype.dial).mock.contexts);
  for (const dialer of closed.mock.contexts) open.delete(dialer);
  await turnsUntil(() => vi.getTimerCount() === 0);
  const left = { connections: open.size, timers: vi.getTimerCount(), listeners: listeners() };
  expect(left, name).toEqual({ connections: 0, timers: 0, listeners: before });
  return result;
}

const program = createProgram({ line: () => {}, bytes: () => {}, note: () => {} }, () => {});
/** The commands that call a cluster, by path. */
const COMMANDS = new Map(
  allCommands(commandTree(program)).flatMap(({ path, options }) => {
    const flags = options.map(({ flag }) => flag);
    return flags.includes("--endpoints") ? [[path, flags] as const] : [];
  }),
);
const isCommon = (flag: string) =>
  flag === "--group" || [...COMMANDS.values()].every((flags) => flags.includes(flag));

const linesOf = (path: string) => Object.keys(CALLS).filter((line) => `${line} `.startsWith(`${path} `));
const SIMPLEST = [...COMMANDS.keys()].flatMap((path) => linesOf(path).slice(0, 1));

test("the table covers every command that calls a cluster, and all its options", () => {
  const missing = [...COMMANDS].flatMap(([path, flags]) => {
    if (ELSEWHERE.includes(path)) return [];
    const words = linesOf(path).flatMap((line) => line.split(" "));
    if (words.length === 0) return [path];
    const own = flags.filter((flag) => !isCommon(flag) && !words.includes(flag));
    return own.map((flag) => `${path} ${flag}`).filter((option) => !ELSEWHERE.includes(option));
  });
  expect(missing).toEqual([]);
});

test.each(Object.entries(CALLS))("%s", async (line, expected) => {
  const { status, notes, asked } = await run(line, acceptingNode());
  expect(status, notes).toBe(ExitStatus.ok);
  expect(workOf(asked)).toEqual(expected);
  expect(new Set(asked.map(({ group }) => group))).toEqual(new Set(["0"]));
});

/** Too large for a number to hold exactly. */
const LARGE = String(2n ** 53n + 1n);

test("large revisions, indexes and ids are sent exactly", async () => {
  const lines = Object.entries(CALLS).filter(([, expected]) => /"[57]"/.test(JSON.stringify(expected)));
  expect(lines.length).toBeGreaterThan(10);
  for (const [line, expected] of lines) {
    const { asked } = await run(line.replaceAll(/(?<=[ ,])[57]\b/g, LARGE), acceptingNode());
    expect(workOf(asked), line).toEqual(
      JSON.parse(JSON.stringify(expected).replaceAll(/"[57]"/g, `"${LARGE}"`)),
    );
  }
});

/** Responds to every call with an empty message, so nothing is found, deleted or revoked, and no condition holds. */
function emptyNode(): Transport {
  return {
    ...refusingNode(),
    unary: async (method) => ({
      service: method.parent,
      header: new Headers(),
      trailer: new Headers(),
      stream: false,
      method,
      message: create(method.output),
    }),
  };
}

test("--json keeps the exit status and prints only JSON to standard output", async () => {
  const statuses = new Set<number>();
  // These two commands would keep waiting on such a node.
  for (const line of Object.keys(CALLS).filter((each) => !/^(watch|member replace)/.test(each))) {
    for (const node of [acceptingNode, emptyNode]) {
      const { status } = await run(line, node());
      const asJson = await run(line, node(), "--json");
      expect(asJson.status, `${line}, at ${node.name}`).toBe(status);
      for (const text of asJson.lines) expect(JSON.parse(text), line).toBeTypeOf("object");
      statuses.add(status);
    }
  }
  expect([...statuses]).toEqual(expect.arrayContaining([ExitStatus.notFound, ExitStatus.refused]));
});

test("member init checks the listed members and calls the first, regardless of --endpoints", async () => {
  const { status, asked } = await run("member init 5=h:5 6=h:6", acceptingNode());
  expect([status, new Set(asked.map(({ endpoint }) => endpoint))]).toEqual([
    ExitStatus.ok,
    new Set(["h:5", "h:6"]),
  ]);
  expect(asked.filter(({ method }) => method === "Initialize")).toMatchObject([{ endpoint: "h:5" }]);
});

test.each([
  { refusals: 2, options: [], status: ExitStatus.ok },
  { refusals: 2, options: ["--wait-ms", "0"], status: ExitStatus.failed },
  { refusals: 20, options: ["--deadline-ms", "1000"], status: ExitStatus.failed },
])(
  "member set with $options ends with $status if the leader calls a learner behind $refusals times",
  async ({ refusals, options, status }) => {
    const accepting = acceptingNode();
    const behind = refusingNode(refused("learner 3 has not caught up", { condition: "learnerBehind" }));
    let attempts = 0;
    const unary: Transport["unary"] = (method, ...rest) => {
      if (method.name !== "ChangeMembership") return accepting.unary(method, ...rest);
      attempts += 1;
      return (attempts <= refusals ? behind : accepting).unary(method, ...rest);
    };
    expect(await run("member set 2 3", { ...accepting, unary }, ...options)).toMatchObject({
      status,
      notes: expect.stringMatching(status === ExitStatus.ok ? /^$/ : /learner 3 has not caught up/),
    });
  },
);

test("--group is sent with every group request", async () => {
  const lines = SIMPLEST.filter((line) =>
    [...COMMANDS].some(([path, flags]) => linesOf(path).includes(line) && flags.includes("--group")),
  );
  expect(lines.length).toBeGreaterThan(8);
  for (const line of lines) {
    const { asked } = await run(line, acceptingNode(), "--group", "7");
    // The command asks the process, not a group, whether it has many groups. Only those queries wait for three seconds.
    const groupRequests = asked.filter(
      ({ method, timeoutMs }) => method !== "Processes" && !(method === "Metrics" && timeoutMs === 3_000),
    );
    expect(new Set(groupRequests.map(({ group }) => group)), line).toEqual(new Set(["7"]));
  }
});

test("calls respect --deadline-ms, and long operations have a longer default", async () => {
  const longest = async (line: string, ...options: readonly string[]) => {
    const { asked } = await run(line, acceptingNode(), ...options);
    // The client refreshes its members in the background, with a timeout of its own.
    const own = asked.filter(({ method, timeoutMs }) => method !== "Members" || timeoutMs !== 2_000);
    return Math.max(...own.map(({ timeoutMs = 0 }) => timeoutMs));
  };
  for (const line of SIMPLEST) {
    expect(await longest(line, "--deadline-ms", "1800"), line).toBeLessThanOrEqual(1_800);
    // Nodes report their status at once or not at all.
    if (line !== "status")
      expect(await longest(line, "--deadline-ms", "50000"), line).toBeGreaterThan(20_000);
  }
  // The reachability check has a short timeout, however long the operation may take.
  for (const line of ["status", "compact", "snapshot take"]) {
    const { asked } = await run(line, acceptingNode(), "--deadline-ms", "50000");
    const polls = asked.filter(({ method }) => method === "Metrics" || method === "Processes");
    expect(Math.max(...polls.map(({ timeoutMs = 0 }) => timeoutMs)), line).toBeLessThanOrEqual(3_000);
  }
  for (const isSet of [false, true]) {
    if (isSet) vi.stubEnv("PLACEMENT_DEADLINE_MS", "50000");
    for (const line of ["compact", "snapshot take"])
      expect(await longest(line), line).toBeGreaterThan(100_000);
  }
  expect(await longest("get k")).toBeGreaterThan(20_000);
  expect(await longest("get k", "--deadline-ms", "1800")).toBeLessThanOrEqual(1_800);
});

const ENDING = [
  ...SIMPLEST,
  "leader balance",
  "lock jobs -- true",
  "bench --keys 5",
  "snapshot save no/backup",
  "token login me --password-file package.json",
];

test("a rejected command exits with 1 and the reason", async () => {
  for (const line of ENDING) {
    const [words = "", command = ""] = line.split(" -- ");
    const options = command === "" ? ["--json"] : ["--json", "--", command];
    const { status, notes } = await run(words, refusingNode(), ...options);
    expect([status, JSON.parse(notes)], line).toEqual([
      ExitStatus.failed,
      { error: { reason: "permissionDenied", message: expect.stringContaining("access denied") } },
    ]);
  }
});

test("a command that reaches no node exits with 4", async () => {
  // watch waits for the cluster, and member replace has its own test.
  for (const line of ENDING.filter((each) => !/^(watch|member replace)/.test(each))) {
    const [words = "", command = ""] = line.split(" -- ");
    const options = ["--deadline-ms", "300", ...(command === "" ? [] : ["--", command])];
    const { status, notes } = await run(words, undefined, ...options);
    expect([status, notes], line).toEqual([ExitStatus.unavailable, expect.stringContaining("ECONNREFUSED")]);
  }
});

/** Returns credentials keyed by the option that names their file. */
function credentials(): Readonly<Record<string, string>> {
  const { ca, cert, key } = createAuthority("authority").issue("me");
  const { token } = createToken("me", ["admin"]);
  return { "--token-file": token, "--tls-ca": ca, "--tls-cert": cert, "--tls-key": key };
}

/**
 * Serves the texts through pipes that can be read only once, like a shell's `<(…)`.
 * @returns each option followed by the path of its pipe
 */
async function throughPipes(texts: Readonly<Record<string, string>>): Promise<string[]> {
  const pipes = Object.keys(texts).map((_, at) => `${at + 3}< <(echo "$${at}")`);
  const shell = spawn("bash", ["-c", `exec ${pipes.join(" ")}; echo; read`, ...Object.values(texts)]);
  onTestFinished(() => void shell.kill("SIGKILL"));
  await once(shell.stdout, "data");
  return Object.keys(texts).flatMap((option, at) => [option, `/proc/${shell.pid}/fd/${at + 3}`]);
}

test.runIf(process.platform === "linux")("tokens and certificates may come from pipes", async () => {
  const texts = credentials();
  for (const line of [...ENDING, "doctor"]) {
    const [words = "", command = ""] = line.split(" -- ");
    const last = command === "" ? [] : ["--", command];
    const { status, lines, notes } = await run(
      words,
      refusingNode(),
      ...(await throughPipes(texts)),
      ...last,
    );
    expect([status, [...lines, notes].join()], line).toEqual([
      ExitStatus.failed,
      expect.stringContaining("access denied"),
    ]);
  }
});

test.each([rmSync, truncateSync])(
  "a certificate rotation does not hide the outcome of a write: %o",
  async (spoil) => {
    const folder = temporaryFolder();
    const files = Object.entries(credentials()).flatMap(([option, text]) => {
      writeFileSync(join(folder, option), text);
      return [option, join(folder, option)];
    });
    const addLearner = () => {
      spoil(join(folder, "--tls-cert"));
      throw new ConnectError("the connection broke", Code.Unavailable);
    };
    const node = createRouterTransport(({ service }) => {
      service(RaftAdminService, { addLearner });
      service(RaftMetricsService, { metrics: () => ({}) });
    });
    expect(await run("member add 4 h:4", node, ...files)).toMatchObject({
      status: ExitStatus.outcomeUnknown,
      notes: expect.stringContaining("the connection broke"),
    });
  },
);

test("an oversized value is neither read in full nor sent", async () => {
  const file = join(temporaryFolder(), "value");
  writeFileSync(file, "");
  truncateSync(file, MAX_VALUE_BYTES);
  expect((await run("put k", acceptingNode(), "--file", file)).status).toBe(ExitStatus.ok);
  truncateSync(file, MAX_VALUE_BYTES + 1);
  for (const source of [file, ...(process.platform === "win32" ? [] : ["/dev/zero"])]) {
    const { status, notes, asked } = await run("put k", acceptingNode(), "--file", source, "--json");
    expect([status, asked.length], source).toEqual([ExitStatus.failed, 0]);
    expect(JSON.parse(notes)).toMatchObject({ error: { reason: "tooLarge" } });
  }
});

test("doctor clears its progress line when its options are invalid", async () => {
  const { status, notes } = await run("doctor --tls-cert package.json", acceptingNode());
  expect([status, notes]).toEqual([ExitStatus.usage, expect.stringContaining("certificate")]);
});

/** Commands that wait for the cluster or for other clients, with their exit status when cancelled. */
const WAITING: Readonly<Record<string, number>> = {
  "snapshot save no/backup": ExitStatus.failed,
  "lease keep 5": ExitStatus.unavailable,
  "lock jobs": 128 + 1,
  watch: ExitStatus.ok,
};

test.each(Object.entries(WAITING))(
  "%s exits promptly on a signal, even if no node responds",
  async (line, expected) => {
    // Measured from the first call, because simulated time advances for as long as the command's code is loading.
    let cancelledAtMs = Number.NaN;
    callInMemory(() => {
      if (Number.isNaN(cancelledAtMs)) cancelledAtMs = performance.now();
      process.emit("SIGHUP", "SIGHUP");
      return undefined;
    });
    const args = [...line.split(" "), "-e", "h:1", "--deadline-ms", "3600000"];
    const command = line.startsWith("lock") ? ["--", "true"] : [];
    const { status, notes } = await leavesNothing(() => inTime(runInProcess(...args, ...command)), line);
    expect(status, notes).toBe(expected);
    expect(performance.now() - cancelledAtMs).toBeLessThan(2_000);
  },
);
