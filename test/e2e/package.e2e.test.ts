// Tests the package as users get it: installed into an empty project, by npm, Yarn and pnpm, from a release archive and from git.

import { execFileSync, spawnSync } from "node:child_process";
import {
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join, posix } from "node:path";
import { stripVTControlCharacters } from "node:util";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { lockedVersions, NpmProject, npm } from "../support/npm-project.js";
import { packageManager } from "../support/package-managers.js";
import { freePorts } from "../support/ports.js";
import { PROJECT_ROOT, readText } from "../support/source-files.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import { TestProcess } from "../support/test-process.js";
import { words } from "../support/words.js";
import { blocksOf, freeDecade, runScript, saveFiles } from "./script.js";

/** npm installs the build tools, and builds the package. */
const GIT_TIMEOUT_MS = 450_000;
/** `npm ci` has already installed the other development dependencies, which only the tests and checks use. */
const BUILD_TOOLS = words`@connectrpc/connect-web @opentelemetry/api @types/node esbuild preact typescript`;
const OLDEST_TYPESCRIPT = "typescript@5.7.3";
const COMPILER_SETTINGS = words`--module nodenext --target es2023 --strict --declaration --types node --skipLibCheck false`;

const releases = mkdtempSync(join(tmpdir(), "raft-node-release-"));
const project = new NpmProject("module");
let packed: readonly string[] = [];
let packedBytes = 0;
let archive = "";

beforeAll(() => {
  // dist/ was built before the tests.
  const output = npm(PROJECT_ROOT, "pack", "--json", "--ignore-scripts", "--pack-destination", releases);
  const [tarball]: { filename: string; size: number; files: { path: string }[] }[] = JSON.parse(output);
  packed = tarball?.files.map(({ path }) => path) ?? [];
  packedBytes = tarball?.size ?? 0;
  archive = join(releases, tarball?.filename ?? "");
  project.install(archive);
  linkExamplePackages(project);
});

afterAll(() => {
  project.remove();
  rmSync(releases, { recursive: true, force: true });
});

/** It uses a node and a client. */
const MAIN_JOB = `
import { mkdtempSync, rmSync } from "node:fs";
import { PlacementClient, startPlacementCenter } from "raft-node";

const dataDir = mkdtempSync("try-");
const address = "127.0.0.1:${await freePorts(1)}";
const center = await startPlacementCenter({ clusterId: "try", dataDir, addresses: [address], advertise: address, listen: address });
const client = new PlacementClient({ endpoints: address, clusterId: "try", deadlineMs: 30_000 });
await client.set("greeting", "hello");
console.log((await client.get("greeting"))?.text);
await client.close();
await center.close();
rmSync(dataDir, { recursive: true });
`;

test("the package has the pages that its docs link to, and no build files", () => {
  const missing = packed.flatMap((path) =>
    linksOf(path)
      .filter((target) => !packed.some((file) => file === target || file.startsWith(`${target}/`)))
      .map((target) => `${path} → ${target}`),
  );
  expect(missing).toEqual([]);
  const known =
    /^(dist\/.+\.(js|d\.c?ts|cjs)|dist\/(cli|console|playground)\/.+\.(html|css|svg|txt)|(docs|deploy|proto|examples)\/.+|test\/README\.md|[A-Z]+(\.md)?|package\.json)$/;
  expect(packed.filter((path) => !known.test(path))).toEqual([]);
});

test("the archive is smaller than 5 MB", () => {
  expect(packedBytes).toBeLessThan(5_000_000);
});

test.each([
  { edition: "ES modules", flags: [], name: /chunks\/raft\.core[\w.-]*\.js$/ },
  { edition: "CommonJS", flags: ["--no-experimental-require-module"], name: /commonjs\.cjs$/ },
])("a stack trace of $edition leads to the statement that has thrown", ({ flags, name }) => {
  project.write("trace.cjs", TRACE);
  const trace = project.node(...flags, "trace.cjs");
  const [, file = "", line] = /at .+ \((?:file:\/\/)?(.+):(\d+):\d+\)/.exec(trace) ?? [];
  expect(trace).toContain("at new RawNode (");
  expect(file).toMatch(name);
  expect(readFileSync(file, "utf8").split("\n")[Number(line) - 1]).toMatch(/^ +(if \(.*\) )?throw new/);
});

test("no published file refers to a source map", () => {
  const scripts = packed.filter((path) => /\.c?js$/.test(path));
  expect(scripts.filter((path) => readText(path).includes("//# sourceMappingURL="))).toEqual([]);
});

test("every entry point loads, and has types for ES modules and CommonJS", () => {
  const entries = ["", "/core", "/runtime", "/client", "/advanced", "/sqlite", "/testing"].map(
    (path) => `raft-node${path}`,
  );
  const imports = entries.map((entry, at) => `export * as entry${at} from "${entry}";\n`).join("");
  for (const ending of ["mts", "cts"]) project.write(`entries.${ending}`, imports);
  expect(compile(project, "--lib", "esnext,dom", "entries.mts", "entries.cts")).toBe("");
  project.node("entries.mjs");
  project.node("--no-experimental-require-module", "entries.cjs");
  const web = "node_modules/@connectrpc/connect-web";
  cpSync(join(PROJECT_ROOT, web), join(project.folder, web), { recursive: true });
  const browser = join(project.folder, "node_modules/raft-node/dist/client/cluster/browser.js");
  expect(project.node("--print", `typeof require(${JSON.stringify(browser)}).clusterTransport`)).toBe(
    "function\n",
  );
});

test("the library and the command work when installed from a release archive", async () => {
  project.write("main-job.js", MAIN_JOB);
  expect(project.node("main-job.js")).toBe("hello\n");
  project.write("try.mjs", codeOf("docs/installing.md", "js").replace("7301", String(await freePorts(1))));
  expect([project.node("try.mjs"), project.node("try.mjs")]).toEqual(["1\n", "2\n"]);
  expect(project.command("get", "--help")).toContain("raft-node get");
});

test.each(["yarn", "pnpm"] as const)(
  "the guide's first program and the command work when installed by %s",
  async (name) => {
    const folder = temporaryFolder();
    const versions = lockedVersions();
    // Both tools read `resolutions`, so a new release of a dependency cannot fail this test.
    writeFileSync(join(folder, "package.json"), JSON.stringify({ private: true, resolutions: versions }));
    const run = packageManager(name, folder);
    run("add", `raft-node@file:${archive}`, `zod@${versions["zod"]}`);
    expect(existsSync(join(folder, ".pnp.cjs"))).toBe(name === "yarn");

    const ports = await freePorts(3);
    saveFiles("docs/database/guide.md", folder, (code) =>
      code
        .replaceAll(/(?<=127\.0\.0\.1:)\d+/g, (port) => `${ports[Number(port) % ports.length]}`)
        // On a busy machine, the cluster may take longer to form than the default deadline.
        .replace("embedRaftNode({", "$& callBudget: { defaultDeadlineMs: 60_000 },"),
    );
    expect(stripVTControlCharacters(run("node", "try.mjs"))).toMatch(/'Ada'.*'Ada'.*taken \{ seat: 12 \}/s);
    expect(run("raft-node", "--version")).toContain(JSON.parse(readText("package.json")).version);
  },
);

test.each(["npm", "pnpm"] as const)(
  "the example with its own state machine compiles and runs as its README says when installed by %s",
  async (name) => {
    const [, running] = blocksOf(readText("examples/own-state-machine/README.md"));
    const target = name === "npm" ? project : new NpmProject("module");
    if (name === "pnpm") {
      onTestFinished(() => target.remove());
      // Unlike npm, pnpm lets a project import only the packages that it names.
      const imported = ["lmdb", "@bufbuild/protobuf", "@connectrpc/connect", "@connectrpc/connect-node"];
      target.write(
        "package.json",
        JSON.stringify({ private: true, type: "module", resolutions: lockedVersions() }),
      );
      const specs = [...imported, "@types/node"].map((dependency) => {
        const { version } = JSON.parse(readText(`node_modules/${dependency}/package.json`));
        return `${dependency}@${version}`;
      });
      packageManager(name, target.folder)("add", `raft-node@file:${archive}`, ...specs);
    }

    const compiler = join(PROJECT_ROOT, "node_modules/typescript/bin/tsc");
    const flags =
      "--noEmit --allowImportingTsExtensions --module nodenext --target es2023 --strict --types node --skipLibCheck";
    const script = (running?.commands ?? "")
      .replace(/^cp .*$/m, `$&\nnode '${compiler}' ${flags} own-state-machine/*.ts`)
      .replaceAll("127.0.0.1:700", `127.0.0.1:${await freeDecade()}`);
    const options = { cwd: target.folder, path: dirname(process.execPath), timeoutMs: 300_000 };
    const { status, output } = await runScript(`${script}wait`, options);
    expect(status, output).toBe(0);
    expect(output).toContain("the partitions of orders are on brokers 1, 2, 1\n");
  },
);

test(
  "an installation from git builds a working package from the files that the Dockerfile copies",
  ({ skip }) => {
    skip(spawnSync("git", ["--version"]).status !== 0, "git is not installed");
    const repository = temporaryFolder();
    const other = new NpmProject("module");
    onTestFinished(() => other.remove());
    // Limiting the repository to these files lets one build stand for the image's build too.
    const [building = ""] = readText("deploy/Dockerfile").split("RUN npm run build");
    for (const [, paths = "", target = ""] of building.matchAll(/^COPY (.+) (\S+)$/gm)) {
      for (const path of paths.split(" ")) {
        const to = join(repository, target, target.endsWith("/") ? path : "");
        cpSync(join(PROJECT_ROOT, path), to, { recursive: true });
      }
    }
    const manifest: { devDependencies: Record<string, string> } = JSON.parse(readText("package.json"));
    const tools = Object.entries(manifest.devDependencies).filter(([name]) => BUILD_TOOLS.includes(name));
    const devDependencies = Object.fromEntries(tools);
    writeFileSync(join(repository, "package.json"), JSON.stringify({ ...manifest, devDependencies }));
    // It ignores dist/, which npm must pack anyway.
    cpSync(join(PROJECT_ROOT, ".gitignore"), join(repository, ".gitignore"));
    const git = (...words: string[]) =>
      execFileSync("git", ["-c", "user.name=test", "-c", "user.email=test@localhost", ...words], {
        cwd: repository,
        stdio: "ignore",
      });
    git("init");
    git("add", "--all");
    git("commit", "--message", "All of it");
    other.install(`git+file://${repository}`);
    const pathsOf = (entry: string | object): string[] =>
      typeof entry === "string" ? [entry] : Object.values(entry).flatMap(pathsOf);
    const exported = pathsOf(JSON.parse(readText("package.json")).exports);
    expect(
      exported.filter((path) => !existsSync(join(other.folder, "node_modules/raft-node", path))),
    ).toEqual([]);
    other.write("main-job.js", MAIN_JOB);
    expect(other.node("main-job.js")).toBe("hello\n");
    expect(other.command("get", "--help")).toContain("raft-node get");
    // The other tests of the archive therefore hold for this package too.
    const built = packed.filter((path) => path.startsWith("dist/"));
    const textIn = ({ folder }: NpmProject, path: string): string =>
      readFileSync(join(folder, "node_modules/raft-node", path), "utf8");
    expect(built.filter((path) => textIn(other, path) !== textIn(project, path))).toEqual([]);
  },
  GIT_TIMEOUT_MS,
);

test("a library that does not import raft-node/advanced can export values of inferred types", () => {
  project.write("library.ts", LIBRARY);
  expect(compile(project, "library.ts")).toBe("");
});

test("the oldest TypeScript that the manual names compiles a library, a database and its client", () => {
  const tools = temporaryFolder();
  npm(tools, "install", "--prefix", tools, "--no-audit", "--prefer-offline", OLDEST_TYPESCRIPT);
  const sources = { "library.ts": LIBRARY, "database.mts": DATABASE, "database-client.mts": DATABASE_CLIENT };
  for (const [name, code] of Object.entries(sources)) project.write(name, code);
  const compiler = join(tools, "node_modules/typescript/bin/tsc");
  expect(project.node(compiler, ...COMPILER_SETTINGS, ...Object.keys(sources))).toBe("");
});

test("the documented examples compile with --strict and without skipLibCheck, and run", async () => {
  await runExamples(project);
});

test("a client that imports only the type of a database compiles, and calls it", async () => {
  const address = `127.0.0.1:${await freePorts(1)}`;
  project.write("database.mts", DATABASE);
  project.write("database-client.mts", DATABASE_CLIENT);
  expect(compile(project, "database.mts", "database-client.mts")).toBe("");
  const database = new TestProcess(process.execPath, ["database.mjs", address], { cwd: project.folder });
  onTestFinished(() => database.kill());
  await database.says(/epoch/);
  expect(stripVTControlCharacters(project.node("database-client.mjs", address))).toBe("2\n{ epoch: 2 }\n");
});

test("raft-node/runtime alone runs a node that keeps its state over a restart", async () => {
  const [port] = await freePorts(1);
  project.write("counter.js", codeOf("docs/library/runtime.md", "js").replace("7101", `${port}`));
  expect([project.node("counter.js"), project.node("counter.js")]).toEqual(["1\n", "2\n"]);
});

test("raft-node/runtime loads only the library", () => {
  project.write("sources.js", LOADED_SOURCES);
  const sources: string[] = JSON.parse(project.node("sources.js"));
  expect(sources).toContain("raft/runtime/raft-node.ts");
  const library =
    /^(raft\/|rpc\/|util\/|gen\/(eraftpb|service|records\/raft|raftnode\/(admin|calls|common|metrics))_pb)/;
  expect(sources.filter((path) => !library.test(path))).toEqual([]);
});

test("raft-node/core alone elects a leader and commits over encoded messages", () => {
  project.write("carry.js", CARRY_BYTES);
  expect(project.node("carry.js")).toBe("1:hello,2:hello,3:hello\nvoters 1,2,3,4\n");
});

test("raft-node loads LMDB, but raft-node/core and raft-node/client do not", () => {
  const loaded = (entry: string) =>
    project.node(
      "--input-type=module",
      "--eval",
      `await import("${entry}"); console.log(process.report.getReport().sharedObjects.some((path) => path.includes("lmdb")));`,
    );
  expect([loaded("raft-node/core"), loaded("raft-node/client"), loaded("raft-node")]).toEqual([
    "false\n",
    "false\n",
    "true\n",
  ]);
});

test("import and require return the same classes", () => {
  project.write("both.cjs", BOTH_WAYS);
  expect(project.node("both.cjs")).toBe("true true\n");
});

test("the package works without require(esm), as under Jest", () => {
  const required = MAIN_JOB.replaceAll(/^import (.*) from (.*);$/gm, "const $1 = require($2);");
  project.write("main-job.cjs", `(async () => {${required}})();`);
  const sandbox = join(PROJECT_ROOT, "test/support/sandbox.cjs");
  expect(project.node("--no-experimental-require-module", sandbox, "main-job.cjs")).toBe("hello\n");
});

test("the package finds its own files without require(esm)", () => {
  project.write("own-files.cjs", OWN_FILES);
  const sandbox = join(PROJECT_ROOT, "test/support/sandbox.cjs");
  const { version } = JSON.parse(readText("package.json"));
  expect(project.node("--no-experimental-require-module", sandbox, "own-files.cjs")).toBe(`200 ${version}\n`);
});

function linkExamplePackages(target: NpmProject): void {
  mkdirSync(join(target.folder, "node_modules", "@types"), { recursive: true });
  for (const name of ["@types/node", "undici-types", "zod"]) {
    symlinkSync(join(PROJECT_ROOT, "node_modules", name), join(target.folder, "node_modules", name));
  }
}

/** Compiles and runs the snippets of the README, and of the guides to the core and the store. */
async function runExamples(target: NpmProject): Promise<void> {
  const [storePort, ...ports] = await freePorts(4);
  const store = `127.0.0.1:${storePort}`;
  const start = words`start --id 1 --cluster-id readme --data store --listen ${store} --members 1=${store}`;
  const main = join(target.folder, "node_modules/raft-node/dist/cli/main.js");
  const node = new TestProcess(process.execPath, [main, ...start], { cwd: target.folder });
  onTestFinished(() => node.kill());
  await node.says(/listen/);
  const pages = ["README.md", "docs/library/ready-loop.md", "docs/store/getting-started.md"]
    .map((page) => readText(page))
    .join("\n")
    .replaceAll("127.0.0.1:7001", store)
    .replaceAll(/(?<=127\.0\.0\.1:)710([1-3])/g, (_, node) => `${ports[node - 1]}`);
  const blocks = [...pages.matchAll(/```ts\n([\s\S]*?)```/g)].map(([, code = ""]) => code);
  // Blocks without imports continue one of these programs.
  const [server = "", client = "", ...programs] = blocks.filter((code) => /^import /m.test(code));
  expect(programs.length).toBeGreaterThan(0);
  programs.push('export { ManualClock } from "raft-node/testing";\n');
  const names = programs.map((_, at) => `program-${at}`);
  for (const [at, name] of names.entries()) target.write(`${name}.ts`, programs[at] ?? "");
  target.write("server.mts", server);
  target.write("client.mts", client);
  expect(compile(target, "server.mts", "client.mts", ...names.map((name) => `${name}.ts`))).toBe("");

  const servers = ports.map(
    (port) => new TestProcess(process.execPath, ["server.mjs", `${port}`], { cwd: target.folder }),
  );
  for (const server of servers) onTestFinished(() => server.kill());
  await Promise.any(servers.map((server) => server.says(/broker-\d+/)));
  expect(target.node("client.mjs")).toMatch(/^(broker-\d+,)+broker-new\b/);
  for (const name of names) target.node(`${name}.js`);
}

/** Returns the compiler's complaints. */
function compile(target: NpmProject, ...sources: readonly string[]): string {
  const compiler = join(PROJECT_ROOT, "node_modules/typescript/bin/tsc");
  return target.node(compiler, ...COMPILER_SETTINGS, ...sources);
}

function codeOf(path: string, language: string): string {
  const [, code] = new RegExp(`\`\`\`${language}\\n([\\s\\S]*?)\`\`\``).exec(readText(path)) ?? [];
  if (code === undefined) throw new Error(`${path} has no code in ${language}`);
  return code;
}

function linksOf(path: string): string[] {
  if (!path.endsWith(".md")) return [];
  // Go's generics look like links.
  const prose = readText(path).replaceAll(/^```go$.*?^```$/gms, "");
  const links = [...prose.matchAll(/\]\(([^):#]+)(?:#[^)]*)?\)/g)];
  return links.map(([, link = ""]) => posix.join(posix.dirname(path), link));
}

/** Re-exports values of inferred types, so its declarations must be able to name them. A part of the metrics needs an annotation. */
const LIBRARY = `
import { defineDatabase, type ExposeConfig, table } from "raft-node";
import type { EmbeddedNode, EmbeddedReplica, EmbedMetricsView, EmbedOptions, StateMachine } from "raft-node";
import type { PlacementClient } from "raft-node/client";

type Options = EmbedOptions<StateMachine>;
export const membersOf = ({ members }: Options) => members;
export const addressOf = ({ listen }: Options) => listen;
export const idOf = ({ id }: Options) => id;
export const budgetOf = ({ callBudget }: Options) => callBudget;
export const levelOf = ({ logLevel }: Options) => logLevel;
export const metricsOf = (node: EmbeddedNode<StateMachine>) => node.metrics();
export const logOf = (node: EmbeddedNode<StateMachine>): EmbedMetricsView["log"] => node.metrics().log;
export const expiryOf = (node: EmbeddedNode<StateMachine>): EmbedMetricsView["certificates"] => node.metrics().certificates;
export const filesOf = (node: EmbeddedNode<StateMachine>): EmbedMetricsView["openFiles"] => node.metrics().openFiles;
type Failures = EmbedMetricsView["transport"]["peers"][number]["failures"];
export const failuresOf = (node: EmbeddedNode<StateMachine>): Failures | undefined => node.metrics().transport.peers[0]?.failures;
export const changesOf = (node: EmbeddedNode<StateMachine>) => node.membershipCalls;
export const usageOf = (client: PlacementClient) => client.metrics("127.0.0.1:7001");
export const machine = defineDatabase({ tables: { rows: table<string, number>() }, commands: { reset: { apply() {} } } });
export const scannerOf = ({ scan }: EmbeddedReplica<typeof machine>) => scan;
export const expose = { authorize: (call) => call.kind === "changes" } satisfies ExposeConfig<typeof machine>;
`;

const DATABASE = `
import { defineDatabase, embedRaftNode, runUntilSignal, table } from "raft-node";
import { z } from "zod";

export const machine = defineDatabase({
  tables: { brokers: table<string, { epoch: number }>() },
  commands: {
    register: {
      input: z.string(),
      apply({ brokers }, broker) {
        const epoch = (brokers.get(broker)?.epoch ?? 0) + 1;
        brokers.put(broker, { epoch });
        return epoch;
      },
    },
  },
  views: { all: () => ({ brokers: {} }) },
});
const advertise = process.argv[2];
const node = await embedRaftNode({
  machine, clusterId: "brokers", dataDir: "data/database", advertise, addresses: [advertise],
  expose: { commands: ["register"], views: { all: {} } },
});
console.log("epoch", await node.commands.register("broker-1"));
await runUntilSignal(node);
`;

const DATABASE_CLIENT = `
import { connectDatabase } from "raft-node/client";
import type { machine } from "./database.mjs";

const db = connectDatabase<typeof machine>({ endpoints: [process.argv[2]], clusterId: "brokers" });
console.log(await db.commands.register("broker-1"));
const view = await db.views.all();
console.log(view.tables.brokers.get("broker-1"));
view.close();
db.close();
`;

const CARRY_BYTES = `
import { create } from "@bufbuild/protobuf";
import * as raft from "raft-node/core";

const voters = [1n, 2n, 3n];
const members = voters.map((id, i) => {
  const storage = raft.MemoryStorage.withConfState({ voters });
  return { storage, node: new raft.RawNode({ id, applied: 1n, randomInt: (min) => min + i }, storage) };
});
const wire = [];
const committed = [];
const work = () => {
  for (const { node, storage } of members) {
    while (node.hasReady()) {
      const ready = node.ready();
      storage.append(ready.entries);
      if (ready.hardState !== undefined) storage.setHardState(ready.hardState);
      const light = node.advance(ready);
      wire.push(...[...ready.messages, ...ready.persistedMessages, ...light.messages].map(raft.encodeMessage));
      for (const { entryType, data } of [...ready.committedEntries, ...light.committedEntries]) {
        if (entryType !== raft.EntryType.EntryNormal) {
          storage.setConfState(node.applyConfChange(raft.decodeConfChange(entryType, data)));
        } else if (data.length > 0) committed.push(node.id + ":" + new TextDecoder().decode(data));
      }
      node.advanceApply();
    }
  }
  for (const bytes of wire.splice(0)) {
    const message = raft.decodeMessage(bytes);
    bytes.fill(0);
    members.find(({ node }) => node.id === message.to)?.node.step(message);
  }
};
const leads = () => members[0].node.status().softState.raftState === "leader";
while (!leads()) {
  for (const { node } of members) node.tick();
  for (let round = 0; round < 8; round++) work();
}
members[0].node.propose(new Uint8Array(), new TextEncoder().encode("hello"));
for (let round = 0; round < 8; round++) work();
console.log(committed.join());
const change = create(raft.ConfChangeV2Schema, { changes: [{ type: raft.ConfChangeType.AddNode, nodeId: 4n }] });
members[0].node.proposeConfChange(new Uint8Array(), change);
for (let round = 0; round < 8; round++) work();
console.log("voters", members[2].storage.initialState().confState.voters.join());
`;

/** Fetches the console page and the version in the metrics. */
const OWN_FILES = `
const { startRaftHost } = require("raft-node");
const options = { id: 1, clusterId: "files", dataDir: "own-files", listen: "127.0.0.1:0", http: "127.0.0.1:0" };
startRaftHost({ ...options, group: () => ({}) }).then(async (host) => {
  const get = (path) => fetch("http://127.0.0.1:" + host.httpAddress.port + path);
  const [, version] = /version="([^"]+)"/.exec(await (await get("/metrics")).text());
  console.log((await get("/")).status, version);
  await host.close();
});
`;

/** Lists the files of src/ whose code an import has loaded. */
const LOADED_SOURCES = `
import "raft-node/runtime";
import { readFileSync } from "node:fs";
import { Session } from "node:inspector";

const urls = [];
const session = new Session();
session.connect();
session.on("Debugger.scriptParsed", ({ params }) => urls.push(params.url));
session.post("Debugger.enable");
const code = urls.filter((url) => url.includes("/raft-node/dist/")).map((url) => readFileSync(new URL(url))).join("");
console.log(JSON.stringify(code.match(/(?<=^[/][/] src[/]).+/gm)));
`;

const TRACE = `
const { MemoryStorage, RawNode } = require("raft-node/core");
try {
  new RawNode({ id: 0n, randomInt: (min) => min }, new MemoryStorage());
} catch (error) {
  console.log(error.stack);
}
`;

const BOTH_WAYS = `
const root = require("raft-node");
const entries = ["client", "core", "runtime", "advanced"].map((name) => require("raft-node/" + name));
import("raft-node").then((module) =>
  console.log(
    entries.every((entry) => Object.keys(entry).every((name) => !(name in root) || entry[name] === root[name])),
    Object.keys(module).every((name) => module[name] === root[name]),
  ),
);
`;
