// Runs every command once against one real cluster, and checks that none leaves a handle open. The tests fail for a command that
// is missing from the table, or that prints data but has no --json.

import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { allCommands, commandTree } from "../../src/cli/completion/scripts.js";
import { createProgram } from "../../src/cli/program.js";
import { freePorts } from "../support/ports.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import { CommandRunner } from "./command-runner.js";
import { type Finished, runAlone, startListening } from "./support.js";

const CLUSTER = "commands";
const DEADLINE_MS = 60_000;

interface Real {
  /** The five nodes that wait to become members, as `1=host:port`. */
  readonly members: readonly string[];
  readonly addresses: readonly string[];
  /** Contains the data folders `node-1`, `node-2` and so on. */
  readonly folder: string;
}

/** A command's arguments and its expected output. */
type Call = readonly [args: readonly string[], says: RegExp];

/** Run in this order: each command depends on the state that earlier ones leave. */
const CALLS: Readonly<Record<string, (real: Real) => Call>> = {
  "member init": ({ members }) => [members.slice(0, 3), /^ *3 +\S+ +voter$/m],
  put: () => [["k", "v"], /written at revision/],
  get: () => [["k"], /^v$/],
  exists: () => [["k"], /^true$/m],
  range: () => [["k"], /^k\tv$/m],
  txn: () => [["--if", "t missing", "--then", "put t 1"], /revision/],
  watch: () => [["t", "--from-revision", "1", "--count", "1"], /t/],
  delete: () => [["t"], /deleted at revision/],
  "lease grant": () => [["--id", "5"], /^5$/m],
  "lease keep": () => [["5", "--once"], /renewed for/],
  "lease list": () => [[], /^ *5 /m],
  "lease revoke": () => [["5"], /revoked/],
  lock: () => [["jobs", "--", "echo", "locked"], /^locked$/m],
  bench: () => [["--seconds", "20", "--operations", "50"], /^set +\d+/m],
  status: () => [[], / leader /],
  "state diff": () => [[], /^equal at index \d+: nodes 1, 2, 3$/m],
  "state rebuild": () => [["2"], /needs no rebuild/],
  "leader transfer": () => [[], /leads/],
  "member add": ({ addresses }) => [["4", addresses[3] ?? ""], /^ *4 +\S+ +learner$/m],
  "member promote": () => [["4"], /^ *4 +\S+ +voter$/m],
  "member update": ({ addresses }) => [["4", addresses[3] ?? ""], /^ *4 +\S+ +voter$/m],
  "member replace": ({ members }) => [["4", "--with", members[4] ?? ""], /^ *5 +\S+ +voter$/m],
  "member remove": () => [["5"], /^ *3 +\S+ +voter$/m],
  "member set": () => [["1", "2", "--learners", "3"], /^ *3 +\S+ +learner$/m],
  "member list": () => [[], /^ *3 +\S+ +learner$/m],
  "snapshot take": () => [[], /^endpoint +index/m],
  compact: () => [[], /^endpoint +first index/m],
  "snapshot save": ({ folder }) => [[join(folder, "backup")], /backup/],
  "snapshot status": ({ folder }) => [[join(folder, "backup")], new RegExp(CLUSTER)],
  "snapshot verify": ({ folder }) => [[join(folder, "backup")], /^valid/m],
  "snapshot extract": ({ folder }) => [[join(folder, "backup"), join(folder, "state")], /state: \d+ bytes/],
  "snapshot restore": ({ folder, members }) => {
    const own = ["--id", "1", "--data", join(folder, "restored"), "--members", members[0] ?? ""];
    return [[join(folder, "backup"), ...own, "--cluster-id", "another", "--rehearsal"], /another/];
  },
  recover: ({ folder }) => [[join(folder, "restored"), "--confirm", "another"], /node 1/],
  doctor: ({ folder }) => [[join(folder, "node-1")], /./],
  "log dump": ({ folder }) => [[join(folder, "node-1")], /./],
  "log verify": ({ folder }) => [[join(folder, "node-1")], /^valid/m],
  "log stats": ({ folder }) => [[join(folder, "node-1")], /entries/],
  "log-level": ({ folder }) => [[join(folder, "node-1"), "debug"], /debug/],
  "token new": () => [["--name", "me", "--role", "client"], /hash|sha/i],
  completion: () => [["bash"], /snapshot/],
};

/** Commands that run until stopped. This test uses `start`; the others have their own test files. */
const SERVERS = ["start", "cluster", "demo"];
/** These need a store with users, a damaged group, many groups or a database: see test/cli and test/server. */
const ELSEWHERE = [
  "skip-entry",
  "token login",
  "leader balance",
  "group delete",
  "group restore",
  "member drain",
  "member rebalance",
  "member rebuild",
  "call",
  ...["list", "get", "scan", "put", "delete", "export", "import"].map((name) => `table ${name}`),
];

const program = createProgram({ line: () => {}, bytes: () => {}, note: () => {} }, () => {});
const commands = allCommands(commandTree(program)).filter(({ children }) => children.length === 0);

describe("CLI commands", () => {
  test("every command is listed in the table", () => {
    const listed = [...Object.keys(CALLS), ...SERVERS, ...ELSEWHERE];
    expect(listed.toSorted()).toEqual(commands.map(({ path }) => path).toSorted());
  });

  test("every command succeeds and leaves no handle open", async () => {
    const runner = new CommandRunner();
    const folder = temporaryFolder();
    const addresses = (await freePorts(5)).map((port) => `127.0.0.1:${port}`);
    const members = addresses.map((address, at) => `${at + 1}=${address}`);
    const env = { PLACEMENT_ENDPOINTS: addresses.slice(0, 3).join(",") };
    await Promise.all(
      addresses.map(async (address, at) => {
        const own = ["--id", String(at + 1), "--listen", address, "--data", join(folder, `node-${at + 1}`)];
        await startListening(["start", ...own, "--cluster-id", CLUSTER, "--join", "--tick-ms", "50"]);
      }),
    );
    for (const [path, call] of Object.entries(CALLS)) {
      const [args, says] = call({ members, addresses, folder });
      const words = [...path.split(" "), ...args];
      const { status, stdout, stderr } = await untilItWorks(() =>
        path === "lock" ? runAlone(words, env) : runner.run(words, env),
      );
      expect(status, `${path}: ${stderr}`).toBe(0);
      expect(stdout + stderr, path).toMatch(says);
    }
    expect(await runner.end()).toEqual([0]);
  });

  test("every command except completion has --json", () => {
    const without = commands.filter(({ options }) => options.every(({ flag }) => flag !== "--json"));
    expect(without.map(({ path }) => path)).toEqual(["completion"]);
  });

  test("every command and option has a summary", () => {
    for (const { path, summary, options } of commands) {
      expect(summary, path).not.toBe("");
      for (const option of options) expect(option.summary, `${path} ${option.flag}`).not.toBe("");
    }
  });
});

/** Retries, because a lagging member is rejected and a new cluster has no leader yet. */
async function untilItWorks(command: () => Promise<Finished>): Promise<Finished> {
  const untilMs = performance.now() + DEADLINE_MS;
  let last = await command();
  while (last.status !== 0 && performance.now() < untilMs) last = await command();
  return last;
}
