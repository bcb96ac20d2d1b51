// Tests `table export`, `table import` and `snapshot status` on real nodes and their backups.

import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { resolve } from "node:path";
import { PassThrough, Readable } from "node:stream";
import { gzipSync } from "node:zlib";
import { expect, test } from "vitest";
import { z } from "zod";
import { ExitStatus } from "../../../src/cli/exit-status.js";
import { type Output, OutputClosed } from "../../../src/cli/output.js";
import { runProgram } from "../../../src/cli/program.js";
import { defineDatabase, table } from "../../../src/index.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { createToken, tokenLines } from "../../../src/server/services/access/access-tokens.js";
import { newBackup } from "../../admin/backup/backup-files.js";
import { addressesFor, startHost, startNode, TICK_MS } from "../../support/nodes.js";
import { inFolder, temporaryFolder } from "../../support/temporary-folder.js";
import { replace } from "../surroundings.js";

const GROUP = { callBudget: { defaultDeadlineMs: 60_000 }, tickIntervalMs: TICK_MS };
/** The description of a backup includes a look at its first MiB, which checks the checksum of a smaller one. */
const LARGE_ROWS = lines(12, { text: "x".repeat(100_000) });
const SPECIAL = {
  name: "\u001b[2J\u009b\u202e",
  since: new Date(5),
  seen: new Map([[1n, new Set([Uint8Array.of(1, 2)])]]),
  price: { $: "usd" },
};

const rows = table<number | [string, bigint], { name?: string }>().index("byName", ["name"]);
const machine = defineDatabase({
  tables: { users: rows, copies: rows },
  commands: {
    fill: {
      input: z.number(),
      apply({ users }, count) {
        for (let id = 0; id < count; id += 1) users.put(id, { name: `user ${id}`.padEnd(100, ".") });
        users.put(["special", 7n], SPECIAL);
      },
    },
  },
  queries: {
    named: ({ copies }, name: string) => [...copies.index("byName").range({ prefix: [name] })],
    all: ({ users }) => [...users.range()],
    keys: ({ users }) => Array.from(users.range(), ([key]) => key),
  },
});

/** @param drained is called whenever the command waits for its reader */
async function run(line: string, drained?: Output["drained"]) {
  const result = { status: 0, stdout: "", stderr: "" };
  result.status = await runProgram(line.split(" "), {
    line: (text) => {
      result.stdout += `${text}\n`;
    },
    bytes: (bytes) => {
      result.stdout += Buffer.from(bytes).toString();
    },
    note: (text) => {
      result.stderr += text;
    },
    ...(drained && { drained }),
  });
  return result;
}

/** Also changes to a new folder. */
async function nodeOptions() {
  inFolder(temporaryFolder());
  const members = await addressesFor(1);
  const options = { clusterId: "rows", machine, logger: SILENT };
  return { members, options, cluster: `-e ${members[0].address} --deadline-ms 60000` };
}

async function startDatabase(more: object = {}) {
  const { members, options, cluster } = await nodeOptions();
  const node = await startNode(members[0], { ...options, members, ...GROUP, ...more });
  const importRows = (text: string, flags = "--key id") => {
    writeFileSync("input", text);
    return run(`table import users input ${flags} ${cluster}`);
  };
  return { node, cluster, importRows };
}

function ids(count: number): number[] {
  return Array.from({ length: count }, (_, id) => id);
}

function lines(count: number, fields: object = {}): string {
  return ids(count)
    .map((id) => `${JSON.stringify({ id, ...fields })}\n`)
    .join("");
}

test("rows survive an export and an import, and a backup gives the same export", async () => {
  const { node, cluster } = await startDatabase();
  await node.commands.fill(3_000);
  expect((await run(`table export users -o first ${cluster}`)).stdout).toBe("first: 3001 rows of users\n");
  const first = readFileSync("first", "utf8");
  expect(JSON.parse(first.slice(0, first.indexOf("\n")))).toEqual({
    key: 0,
    value: { name: "user 0".padEnd(100, ".") },
  });
  expect(first).not.toMatch(/[^\P{Cc}\n]|\u202e/u);

  const imported = async () => JSON.parse((await run(`table import copies first --json ${cluster}`)).stdout);
  expect(await imported()).toEqual({
    table: "copies",
    rows: 3_001,
    created: 3_001,
    replaced: 0,
    unchanged: 0,
  });
  expect(await imported()).toMatchObject({ created: 0, unchanged: 3_001 });
  expect(await node.queries.named(SPECIAL.name)).toEqual([[["special", 7n], SPECIAL]]);
  expect(await run(`table export copies ${cluster}`)).toEqual({ status: 0, stdout: first, stderr: "" });

  await run(`snapshot save backup ${cluster}`);
  await node.close();
  replace(process, "stdin", Readable.from([gzipSync(readFileSync("backup"))]));
  expect(await run("table export copies --backup -")).toEqual({ status: 0, stdout: first, stderr: "" });
  expect((await run("snapshot status backup")).stdout).toMatch(
    /\ntime +\d{4}-\S+Z, .*\ntable +copies: 3001 rows\ntable +users: 3001 rows\n$/,
  );
  expect(JSON.parse((await run("snapshot status backup --json")).stdout).database).toEqual({
    time: expect.stringMatching(/Z$/),
    tables: ["copies", "users"].map((name) => ({ name, rows: 3_001 })),
  });
});

test("an export ignores later writes, and no part of it looks complete", async () => {
  const { node, cluster, importRows } = await startDatabase();
  await node.commands.fill(3_000);
  const { stdout: whole } = await run(`table export users ${cluster}`);
  const meanwhile = await run(
    `table export users ${cluster}`,
    async () => void (await importRows('{"id":2999}', "--key id --replace")),
  );
  expect(meanwhile.stdout).toBe(whole);

  const cut = await run(`table export users ${cluster}`, () => Promise.reject(new OutputClosed()));
  expect([cut.status, cut.stderr, whole.startsWith(cut.stdout)]).toEqual([0, "", true]);
  expect((await importRows(cut.stdout, "--replace")).stderr).toMatch(/the file is truncated/);
});

test("an export refuses a damaged backup, another kind of state, an unknown table and an existing file", async () => {
  const { node, cluster } = await startDatabase();
  await node.commands.fill(3_000);
  await run(`snapshot save backup ${cluster}`);
  const backup = readFileSync("backup");
  writeFileSync("truncated", backup.subarray(0, -100));
  writeFileSync("damaged", backup.fill("X", backup.length - 1_000, backup.length - 999));
  const [store, other] = await Promise.all([newBackup(), newBackup({}, Buffer.alloc(99))]);
  for (const [line, status, message] of [
    ["table export users --backup truncated", ExitStatus.failed, /incomplete/],
    ["table export users --backup damaged", ExitStatus.failed, /checksum does not match/],
    ["table export users --backup damaged -o out", ExitStatus.failed, /checksum does not match/],
    [`table export users --backup ${store.file}`, ExitStatus.failed, /holds no database/],
    [`table export users --backup ${other.file} -o out`, ExitStatus.failed, /holds no database/],
    ["table export user --backup backup -o out", ExitStatus.notFound, /Tables with rows: users$/],
    [`table export user ${cluster}`, ExitStatus.notFound, /Tables with rows: users$/],
    ["table export users --backup backup -o damaged", ExitStatus.failed, /--overwrite/],
    [`table export copies ${cluster}`, ExitStatus.ok, /^$/],
  ] as const)
    expect(await run(line), line).toEqual({ status, stdout: "", stderr: expect.stringMatching(message) });
  expect(readdirSync(".").sort()).toEqual(["backup", "damaged", "truncated"]);
});

test("an export of a database that has had no command names that cause", async () => {
  // The leader would send a command of its own to build an index.
  const { cluster } = await startDatabase({
    machine: defineDatabase({ tables: { users: table() }, commands: {} }),
  });
  expect(await run(`table export users ${cluster}`)).toMatchObject({
    status: ExitStatus.failed,
    stderr: expect.stringMatching(/holds no database, or one that has had no command yet/),
  });
});

test("the status of a backup with a damaged body fails", async () => {
  const { cluster, importRows } = await startDatabase();
  await importRows(LARGE_ROWS);
  await run(`snapshot save backup ${cluster}`);
  const damaged = readFileSync("backup").fill("X", 5_000, 5_001);
  writeFileSync("damaged", damaged);
  writeFileSync("damaged.gz", gzipSync(damaged));
  for (const file of ["damaged", "damaged.gz"]) {
    const stderr = expect.stringMatching(`^error: .*${file}: its checksum does not match`);
    expect(await run(`snapshot status ${file}`)).toEqual({ status: ExitStatus.failed, stdout: "", stderr });
  }
});

test("an import stops at a bad or conflicting row, with all rows before it imported", async () => {
  const { node, cluster, importRows } = await startDatabase();
  expect(await importRows(`${lines(700)}{"id":9007199254740993}\n{"id":-1}`)).toMatchObject({
    status: ExitStatus.failed,
    stderr: expect.stringMatching(/line 701: JavaScript would round .* 700 rows imported: 700 created/),
  });
  expect(await node.queries.keys()).toEqual(ids(700));
  const repeated = `${lines(702)}{"id":701,"name":"other"}\n`;
  expect(await importRows(repeated)).toMatchObject({
    status: ExitStatus.failed,
    stderr: expect.stringMatching(/line 703: the key 701 .*--replace.* 2 created, 0 replaced, 700 unchanged/),
  });
  const beforeConflict = ids(702).map((id) => [id, { id }]);
  expect(await node.queries.all()).toEqual(beforeConflict);
  expect((await importRows(`${repeated}{"id":702}`)).status).toBe(ExitStatus.refused);
  expect(await node.queries.all()).toEqual(beforeConflict);
  expect((await importRows(repeated, "--key id --replace")).stdout).toMatch(
    /0 created, 1 replaced, 702 unch/,
  );
  expect((await node.queries.all()).at(-1)).toEqual([701, { id: 701, name: "other" }]);
  expect(await importRows('{"id":7}\n{"id":"7"}')).toMatchObject({
    status: ExitStatus.failed,
    stderr: expect.stringMatching(/line 2: "7" has another type.*--mixed-keys/),
  });
  expect((await importRows('{"id":"7"}', "--key id --mixed-keys")).stdout).toMatch(/1 created/);
  expect((await importRows('{"id":"7"}\n{"id":"8"}')).stdout).toMatch(/1 created, 0 replaced, 1 unchanged/);
  expect((await importRows("")).stderr).toMatch(/^warning: the input has no rows/);
  writeFileSync("input", lines(1));
  expect((await run(`table import user input --key id ${cluster}`)).stderr).toMatch(
    /no table "user".*Nothing was imported/,
  );
});

test("an import with --if-absent adds the missing rows, and keeps all others", async () => {
  const { node, importRows } = await startDatabase();
  await importRows('{"id":0,"name":"newer"}{"id":600,"name":"newer"}');
  const text = `${lines(700)}{"id":699,"name":"repeated"}`;
  expect((await importRows(text)).stderr).toContain("--if-absent");
  expect((await importRows(text, "--key id --if-absent --replace")).status).toBe(ExitStatus.usage);
  expect(await importRows(text, "--key id --if-absent")).toMatchObject({
    status: ExitStatus.ok,
    stdout: expect.stringContaining("698 created, 0 replaced, 3 unchanged"),
  });
  expect(await node.queries.all()).toEqual(
    ids(700).map((id) => [id, id % 600 === 0 ? { id, name: "newer" } : { id }]),
  );
});

test("an import is not called safe to repeat if the correction changes the type of its keys", async () => {
  const { importRows } = await startDatabase();
  const large = "675127116845989889";
  const mustDelete = /^(?!.*safe to repeat).* 2 rows imported.*delete them/;
  for (const [text, flags, message] of [
    [`${lines(2)}{"id":${large}}`, "--key id", mustDelete],
    [`${lines(2, { a: 1 })}{"a":1,"id":${large}}`, "--key a,id --mixed-keys", mustDelete],
    [`{"key":5,"value":0}{"key":6,"value":0}{"key":${large},"value":0}`, "--replace", mustDelete],
    [`${lines(2)}{"id":2,"n":${large}}`, "--key id", /safe to repeat the import$/],
    [`{"id":${large}}`, "--key id", /Nothing was imported$/],
  ] as const)
    expect((await importRows(text, flags)).stderr).toMatch(message);
});

test("an import fits its batches into small entries, and names a row that is too large", async () => {
  const { node, importRows } = await startDatabase({ nodeLimits: { maxProposalBytes: 16_384 } });
  const { stderr } = await importRows(
    `${lines(300, { name: "n".repeat(50) })}{"id":-1,"name":"${"n".repeat(20_000)}"}`,
  );
  expect(stderr).toMatch(/^error: line 301: .* 300 created/);
  expect(await node.queries.keys()).toEqual(ids(300));
});

test("Ctrl-C ends an import that waits for input, which reports its rows", async () => {
  const { node, cluster } = await startDatabase();
  const stdin = new PassThrough();
  replace(process, "stdin", stdin);
  const others = process.listeners("SIGINT");
  const running = run(`table import users - --key id ${cluster}`);
  stdin.write(lines(501));
  await expect.poll(() => node.queries.keys()).toHaveLength(500);
  for (const listener of process.listeners("SIGINT")) if (!others.includes(listener)) listener("SIGINT");
  expect(await running).toMatchObject({
    status: ExitStatus.failed,
    stderr: expect.stringMatching(/interrupted.* 500 created/),
  });
});

test("with many groups, an export needs --group, and the status of a backup adds up the rows", async () => {
  const { members, options, cluster } = await nodeOptions();
  const host = await startHost(members[0], { ...options, peers: members, group: () => GROUP });
  for (const id of [1, 2]) await (await host.createGroup({ id, members })).commands.fill(id);
  await run(`snapshot save backup ${cluster}`);
  expect((await run("snapshot status backup")).stdout).toMatch(/\ntable +users: 5 rows\n$/);
  for (const source of [cluster, "--backup backup"]) {
    expect((await run(`table export users ${source}`)).stderr).toMatch(/choose one with --group/);
    expect((await run(`table export users --group 2 ${source}`)).stdout.match(/\n/g)).toHaveLength(3);
  }
  writeFileSync("input", LARGE_ROWS);
  await run(`table import copies input --key id --group 2 ${cluster}`);
  await run(`snapshot save large ${cluster}`);
  writeFileSync("large/group-2.backup", readFileSync("large/group-2.backup").fill("X", 5_000, 5_001));
  expect(await run("snapshot status large")).toEqual({
    status: ExitStatus.failed,
    stdout: "",
    stderr: expect.stringMatching(/group-2.backup: its checksum does not match/),
  });
});

test.each(["one group", "many groups"])(
  "a refused export names the role that may export, with %s",
  async (kind) => {
    const { members, options, cluster } = await nodeOptions();
    const tokens = (["admin", "client", "metrics", "peer"] as const).map((role) => createToken(role, [role]));
    writeFileSync("tokens.toml", tokens.flatMap(tokenLines).join("\n"), { mode: 0o600 });
    for (const { name, token } of tokens) writeFileSync(name, token, { mode: 0o600 });
    const secured = {
      ...options,
      access: { tokensFile: resolve("tokens.toml"), peerTokenFile: resolve("peer") },
    };
    if (kind === "one group") await startNode(members[0], { ...secured, members, ...GROUP });
    else {
      const host = await startHost(members[0], { ...secured, peers: members, group: () => GROUP });
      await host.createGroup({ id: 1, members });
    }
    const exportAs = (role: string, flags = "") =>
      run(`table export users --token-file ${role} ${cluster}${flags}`);
    const group = kind === "one group" ? "" : " --group 1";
    for (const role of ["client", "metrics"]) {
      const { status, stderr } = await exportAs(role, `${group} --json`);
      expect([status, JSON.parse(stderr).error]).toMatchObject([
        ExitStatus.failed,
        { reason: "permissionDenied", message: expect.stringContaining(" needs admin: ") },
      ]);
    }
    expect((await exportAs("client")).stderr).toContain(" needs admin: ");
    expect(await exportAs("admin", group)).toEqual({ status: ExitStatus.ok, stdout: "", stderr: "" });
  },
);
