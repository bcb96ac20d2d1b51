// Every command is run once, on one real cluster, and leaves nothing open that would keep its process. A table names all of them: a command that is
// added without a line here fails, and so does one that prints data and knows no --json.

import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { allCommands, commandTree } from "../../src/cli/completion/command-tree.js";
import { createProgram } from "../../src/cli/program.js";
import { freePorts } from "../support/ports.js";
import { CommandRunner } from "./command-runner.js";
import { type Finished, runAlone, start, temporaryFolder } from "./support.js";

const CLUSTER = "commands";
const DEADLINE_MS = 60_000;

interface Real {
  /** `1=host:port`, of five nodes that wait to be members. */
  readonly members: readonly string[];
  readonly addresses: readonly string[];
  /** With `node-1` and so on. */
  readonly folder: string;
}

/** What stands behind the command, and what it must say. */
type Call = readonly [args: readonly string[], says: RegExp];

/** In the order in which they are run: each finds what those before it have left. */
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
  "lease keep": () => [["5", "--once"], /kept for/],
  "lease list": () => [[], /^ *5 /m],
  "lease revoke": () => [["5"], /revoked/],
  lock: () => [["jobs", "--", "echo", "locked"], /^locked$/m],
  bench: () => [["--seconds", "20", "--operations", "50"], /^set +\d+/m],
  status: () => [[], / leader /],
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
  "snapshot restore": ({ folder, members }) => {
    const own = ["--id", "1", "--data", join(folder, "restored"), "--members", members[0] ?? ""];
    return [[join(folder, "backup"), ...own, "--cluster-id", "another"], /another/];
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

/** They serve until they are stopped: this test needs the first, the others have files of their own. */
const SERVERS = ["start", "cluster", "demo"];
/** These need a store with users, or nodes with many groups: see test/cli/token.test.ts and test/embed/running. */
const ELSEWHERE = ["token login", "leader balance", "member rebuild"];

const program = createProgram({ line: () => {}, bytes: () => {}, note: () => {} }, () => {});
const commands = allCommands(commandTree(program)).filter(({ children }) => children.length === 0);

describe("every command", () => {
  test("is in the table", () => {
    const listed = [...Object.keys(CALLS), ...SERVERS, ...ELSEWHERE];
    expect(listed.toSorted()).toEqual(commands.map(({ path }) => path).toSorted());
  });

  test("does its work, and leaves nothing open that would keep its process", async () => {
    const runner = new CommandRunner();
    const folder = temporaryFolder();
    const addresses = (await freePorts(5)).map((port) => `127.0.0.1:${port}`);
    const members = addresses.map((address, at) => `${at + 1}=${address}`);
    const env = { PLACEMENT_ENDPOINTS: addresses.slice(0, 3).join(",") };
    await Promise.all(
      addresses.map(async (address, at) => {
        const own = ["--id", String(at + 1), "--listen", address, "--data", join(folder, `node-${at + 1}`)];
        const node = start(["start", ...own, "--cluster-id", CLUSTER, "--join", "--tick-ms", "50"]);
        await node.says(/"msg":"listening"/);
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

  test("has --json, but for the one whose output is a script", () => {
    const without = commands.filter(({ options }) => options.every(({ flag }) => flag !== "--json"));
    expect(without.map(({ path }) => path)).toEqual(["completion"]);
  });

  test("says in a sentence what it does, and so does every option", () => {
    for (const { path, summary, options } of commands) {
      expect(summary, path).not.toBe("");
      for (const option of options) expect(option.summary, `${path} ${option.flag}`).not.toBe("");
    }
  });
});

/** A member is refused as long as it lags, and a new cluster has no leader yet. */
async function untilItWorks(command: () => Promise<Finished>): Promise<Finished> {
  const untilMs = performance.now() + DEADLINE_MS;
  let last = await command();
  while (last.status !== 0 && performance.now() < untilMs) last = await command();
  return last;
}
