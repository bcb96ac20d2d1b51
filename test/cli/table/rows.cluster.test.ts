// `table list`, `get`, `scan`, `put` and `delete` against real nodes, and the service behind them.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { create } from "@bufbuild/protobuf";
import { createClient } from "@connectrpc/connect";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { z } from "zod";
import { ExitStatus } from "../../../src/cli/exit-status.js";
import { DatabaseEngine } from "../../../src/database/engine/database-engine.js";
import { parseBatch } from "../../../src/database/engine/operator/parse-batch.js";
import { encodeCommand } from "../../../src/database/ledger/entry-format.js";
import { encodeKey, type TableKey } from "../../../src/database/tables/table-keys.js";
import { TableService, WriteRowsRequestSchema } from "../../../src/gen/raftnode/tables_pb.js";
import { defineDatabase, type Machine, type MachineGroup, table } from "../../../src/index.js";
import { DATABASE_VERSION } from "../../../src/protocol/machine-version.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { createToken, tokenLines } from "../../../src/server/services/access/access-tokens.js";
import { first } from "../../database/command-machines/migration/releases.js";
import { runAlone } from "../../e2e/support.js";
import { refusalOf, transportTo } from "../../support/calls.js";
import { addressesFor, startHost, startNode, type TestAddress, TICK_MS } from "../../support/nodes.js";
import { SERVERS } from "../../support/own-servers.js";
import { portOf } from "../../support/ports.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { type Ran, runInProcess } from "../recorded-output.js";

const GROUP = { callBudget: { defaultDeadlineMs: 60_000 }, tickIntervalMs: TICK_MS };

interface Job {
  readonly queue: string;
  readonly due?: Date;
}

const machine = defineDatabase({
  tables: {
    jobs: table<string, Job>().index("byQueue", ["queue"]).index("byDue", ["due"]),
    notes: table<TableKey, unknown>(),
  },
  commands: {
    note: {
      input: z.custom<[TableKey, unknown][]>(),
      apply({ notes }, rows) {
        for (const [key, value] of rows) notes.put(key, value);
      },
    },
  },
  queries: {
    note: ({ notes }, key: TableKey) => notes.get(key),
    inQueue: ({ jobs }, queue: string) =>
      Array.from(jobs.index("byQueue").range({ prefix: [queue] }), ([key]) => key),
  },
});

const withoutIndexes = defineDatabase({ tables: { jobs: table<string, Job>() }, commands: {} });

function embed<M extends Machine>(at: TestAddress, definition: M, options: object) {
  return startNode<M>(at, { clusterId: "rows", machine: definition, logger: SILENT, ...GROUP, ...options });
}

function callsTo({ address }: TestAddress) {
  const run = (...args: string[]): Promise<Ran> =>
    runInProcess(...args, "-e", address, "--deadline-ms", "60000");
  return {
    run,
    service: createClient(TableService, transportTo({ address })),
    /** Runs a `table` command that must succeed without a warning. */
    async lines(...args: string[]): Promise<readonly string[]> {
      const { status, lines, notes } = await run("table", ...args);
      expect({ status, notes }).toEqual({ status: 0, notes: "" });
      return lines;
    },
  };
}

/** One node, which `restart` starts again on the same folder. */
async function single<M extends Machine>(definition: M, options: object = {}) {
  const [at] = await addressesFor(1);
  const own = { members: [at], dataDir: temporaryFolder(), tickIntervalMs: 5, ...options };
  const node = await embed(at, definition, own);
  const restart = <Next extends Machine>(next: Next, more: object = {}) =>
    node.close().then(() => embed(at, next, { ...own, ...more }));
  return { node, address: at.address, dataDir: own.dataDir, restart, ...callsTo(at) };
}

async function three(options: object = {}) {
  const members = await addressesFor(3);
  const nodes = await Promise.all(members.map((at) => embed(at, machine, { members, ...options })));
  await expect.poll(() => nodes.some(({ node }) => node.isLeader)).toBe(true);
  const at = nodes.findIndex(({ node }) => !node.isLeader);
  return { nodes, follower: nodes[at] ?? expect.fail(), ...callsTo(members[at] ?? expect.fail()) };
}

const put = (key: string, value: string) => ({ key, change: { case: "value", value } as const });
const keysIn = (lines: readonly string[]): string[] => lines.map((line) => line.split("\t")[0] ?? "");

test("put and import refuse a row that a unique index does not allow, and name the other row", async () => {
  const tables = { jobs: table<string, Job>().index("byQueue", ["queue"], { unique: true }) };
  const { run, lines } = await single(defineDatabase({ tables, commands: {} }));
  const file = join(temporaryFolder(), "jobs.jsonl");
  const queues = Object.entries({ a: "mail", b: "print", c: "mail", d: "fax" });
  writeFileSync(file, queues.map(([key, queue]) => JSON.stringify({ key, value: { queue } })).join("\n"));
  expect((await run("table", "import", "jobs", file)).notes).toMatch(
    /line 3: the row c .*unique index byQueue \(its key is a\)/,
  );
  expect(await run("table", "put", "jobs", "e", '{"queue":"print"}')).toMatchObject({
    status: ExitStatus.refused,
    notes: expect.stringContaining("unique index byQueue (its key is b)"),
  });
  expect(keysIn(await lines("scan", "jobs"))).toEqual(["a", "b"]);
});

test("a conflict names the other row although the build of the unique index has not reached it", async () => {
  const { run, lines, restart } = await single(machine);
  for (const [key, queue] of Object.entries({ a: "mail", b: "mail", z: "fax" }))
    await lines("put", "jobs", key, JSON.stringify({ queue }));
  const tables = { jobs: table<string, Job>().index("byQueue", ["queue"], { unique: true }) };
  await restart(defineDatabase({ tables, commands: {} }));
  await expect.poll(async () => (await run("status")).lines.join()).toContain("paused");
  expect((await run("table", "put", "jobs", "c", '{"queue":"fax"}')).notes).toContain("(its key is z)");
});

test("an import names the line and the field of a row that the database refuses", async () => {
  const tables = { jobs: table<string, Job>().index("byQueue", ["queue"], { unique: true }) };
  const { run, lines } = await single(defineDatabase({ tables, commands: {} }));
  const file = join(temporaryFolder(), "jobs.jsonl");
  writeFileSync(file, '{"id":"a","queue":"mail"}\n{"id":"b","queue":[]}\n{"id":"c","queue":"fax"}');
  expect((await run("table", "import", "jobs", file, "--key", "id")).notes).toMatch(
    /line 2: .*the field queue/,
  );
  expect(keysIn(await lines("scan", "jobs"))).toEqual(["a"]);
});

test("a request with if_absent is refused if it could also change an existing row", async () => {
  const { service } = await single(machine);
  for (const more of [
    { rows: [put("1", "1")], replace: true },
    { rows: [{ ...put("1", "1"), ifValue: "2" }] },
    { rows: [{ key: "1", change: { case: "delete", value: true } as const }] },
  ])
    await expect(service.writeRows({ table: "notes", ifAbsent: true, ...more })).rejects.toThrow("if_absent");
});

test("a scan of an index with nulls first does not take null for a wrong type", async () => {
  const tables = { jobs: table<string, Job>().index("byDue", ["queue", "due"], { nulls: "first" }) };
  const { run, lines } = await single(defineDatabase({ tables, commands: {} }));
  await lines("put", "jobs", "a", '{"queue":"mail"}');
  const scan = ["scan", "jobs", "--index", "byDue"];
  expect(keysIn(await lines(...scan, '["mail",null]', "--from", "null", "--to", '["mail",5]'))).toEqual([
    "a",
  ]);
  expect((await run("table", ...scan, "5")).notes).toContain('other types than ["mail",null]');
});

test("writes through a follower maintain the indexes, and appear in the feed and in the log", async () => {
  const { nodes, follower, lines } = await three();
  const changes = follower.changes();
  expect(await lines("put", "jobs", "a", '{"queue":"mail"}')).toEqual([
    expect.stringMatching(/^jobs a: created at index \d+$/),
  ]);
  await lines("put", "jobs", "b", '{"queue":"mail"}');
  const [replaced = ""] = await lines("put", "jobs", "a", '{"queue":"print"}', "--json");
  await lines("delete", "jobs", "b");
  for (const { queries } of nodes)
    expect([await queries.inQueue("mail"), await queries.inQueue("print")]).toEqual([[], ["a"]]);

  const seen = [];
  for await (const change of changes) if (seen.push(change) === 4) break;
  expect(JSON.parse(replaced)).toEqual({ key: "a", result: "replaced", index: String(seen[2]?.index) });
  expect(seen.slice(2)).toMatchObject([
    {
      command: "(operator)",
      input: { table: "jobs" },
      rows: [{ table: "jobs", key: "a", value: { queue: "print" } }],
    },
    { command: "(operator)", rows: [{ table: "jobs", key: "b", deleted: true }] },
  ]);
});

test("a batch with an idempotency key takes effect once, also after a change of leader", async () => {
  const { follower, nodes, service, lines } = await three();
  const request = { table: "notes", rows: [put('"n"', "1")], replace: true, idempotencyKey: "once" };
  const response = await service.writeRows(request);
  await follower.commands.note([["n", 2]], { idempotencyKey: "once" });
  await nodes.find(({ node }) => node.isLeader)?.node.transferLeadership();
  expect(await service.writeRows(request)).toEqual(response);
  expect(await lines("get", "notes", "n")).toEqual(["2"]);
  expect(await refusalOf(service.writeRows({ ...request, rows: [put('"n"', "3")] }))).toMatchObject({
    message: expect.stringContaining("was already used"),
  });
});

test("a follower that forwards nothing sends the command to the leader", async () => {
  const { lines } = await three({ forwarding: "refuse" });
  await lines("put", "notes", "n", "1");
  expect(await lines("get", "notes", "n")).toEqual(["1"]);
});

test("a new database lists its tables, accepts a first row, and logs it as an operator's", async () => {
  const { node, dataDir, lines, run } = await single(withoutIndexes);
  expect(await lines("scan", "jobs")).toEqual([]);
  expect(await lines("list", "--json")).toEqual(['{"name":"jobs","declared":true,"indexes":[]}']);
  await lines("put", "jobs", "a", '{"queue":"mail"}');
  expect(await lines("get", "jobs", "a", "--json")).toEqual([
    '{"found":true,"key":"a","value":{"queue":"mail"}}',
  ]);
  for (const command of [["get", "a"], ["range"]])
    expect(await run(...command)).toMatchObject({ status: 1, notes: expect.stringContaining("table get") });
  await node.close();
  const dump = await runInProcess("log", "dump", dataDir);
  expect(dump.lines.at(-2)).toMatch(
    /\(operator\) \{table: "jobs"\} succeeded.*; put jobs "a" = \{queue: "mail"\}$/,
  );
});

test("every kind of key and value survives get and put", async () => {
  const { node, lines } = await single(machine);
  const at = new Date(5);
  const value = {
    at,
    again: at,
    id: 2n ** 63n,
    big: 2 ** 60,
    $: new Map([[1, new Set([Buffer.of(1)])]]),
    no: undefined,
  };
  const keys = {
    "-1.5": -1.5,
    12: 12,
    "12n": 12n,
    '""': "",
    '"\\u001b[2J"': "\u001b[2J",
    '"12"': "12",
    ada: "ada",
    '["eu",7n]': ["eu", 7n],
  };
  await node.commands.note([["original", value]]);
  const [text = ""] = await lines("get", "notes", "original");
  await lines("delete", "notes", "original", "--if-value", text);
  for (const [argument, key] of Object.entries(keys)) {
    await lines(
      "put",
      "notes",
      "--mixed-keys",
      argument,
      JSON.stringify(JSON.parse(text), null, 2).replace(/1152\d+/, "1.152921504606847e18"),
      "--json",
    );
    expect(await node.queries.note(key), argument).toStrictEqual(value);
  }
  expect(keysIn(await lines("scan", "notes")).toSorted()).toEqual(Object.keys(keys).toSorted());
  await lines("put", "notes", "1", '{"$":"undefined"}', "--json");
  expect(await lines("get", "notes", "1")).toEqual(['{"$":"undefined"}']);
});

test("stored text cannot control a terminal", async () => {
  const { node, address } = await single(machine);
  const text = "\u001b[2J\u009b\u007f\u202e\r\n";
  await node.commands.note([[text, { [text]: text }]]);
  const scan = (...flags: string[]) =>
    runAlone(["table", "scan", "notes", "-e", address, "--deadline-ms", "60000", ...flags]);
  const [plain, json] = await Promise.all([scan(), scan("--json")]);
  for (const { stdout } of [plain, json]) expect(stdout).toMatch(/^[ -~\t]+\n?$/);
  expect(JSON.parse(json.stdout)).toEqual({ key: text, value: { [text]: text } });
});

test("a scan selects by prefix, bounds and index, over many pages", async () => {
  const { service, lines, run } = await single(machine);
  const names = Array.from({ length: 1_500 }, (_, at) => `${1_000 + at}`);
  const job = (at: number) =>
    `{"queue":"${at % 2 === 0 ? "even" : "odd"}","due":{"$":"date","v":"${-at - 1}"}}`;
  const rows = names.map((name, at) => put(`"${name}"`, job(at)));
  while (rows.length > 0) await service.writeRows({ table: "jobs", rows: rows.splice(0, 500) });
  await service.writeRows({
    table: "notes",
    rows: ['["eu",1]', '["eu",2]', '["us",1]'].map((key) => put(key, "0")),
  });
  const scan = async (...args: string[]) =>
    (await lines("scan", ...args, "--json")).map((line) => JSON.parse(line).key);

  expect(await scan("jobs")).toEqual(names);
  expect(await scan("jobs", "--reverse", "--limit", "1200")).toEqual(names.toReversed().slice(0, 1_200));
  expect(await scan("jobs", "100", "--from", '"1007"', "--to", '"1009"')).toEqual(["1007", "1008"]);
  expect(await scan("jobs", "--index", "byDue")).toEqual(names.toReversed());
  expect(await scan("jobs", "--index", "byDue", "--from", '{"$":"date","v":"-2"}')).toEqual(["1001", "1000"]);
  expect(await scan("jobs", "odd", "--index", "byQueue", "--limit", "2")).toEqual(["1001", "1003"]);
  expect(await lines("scan", "notes", '["eu"]')).toEqual(['["eu",1]\t0', '["eu",2]\t0']);
  expect(await run("table", "scan", "notes", "eu")).toMatchObject({
    lines: [],
    notes: expect.stringMatching(/^warning: .* type/),
  });
  expect(await run("table", "scan", "jobs", "--index", "byDue", "--from", "2024-01-01")).toMatchObject({
    status: 2,
    notes: expect.stringContaining("where rows have another type"),
  });
  expect(keysIn(await lines("scan", "notes", "--from", '["eu",2]'))).toEqual(['["eu",2]', '["us",1]']);
  await service.writeRows({ table: "notes", rows: [put("7", "0")] });
  expect(keysIn((await run("table", "scan", "notes", "--to", '["eu",2]')).lines)).toEqual(["7", '["eu",1]']);
  expect((await lines("list")).slice(1)).toEqual([
    expect.stringMatching(/^jobs +yes +byQueue\(queue\), byDue\(due\)$/),
    "notes  yes",
  ]);
});

test("put needs a flag for a key of another type, and for a fraction that it would round", async () => {
  const { lines, run } = await single(machine);
  await lines("put", "notes", '"10115"', "1");
  const third = "0.33333333333333333333";
  for (const [key, value, flag] of [
    ["10115", "2", "--mixed-keys"],
    ["third", `{"n":[${third}]}`, "--round"],
    [third, "3", "--round"],
  ] as const) {
    const refused = { status: ExitStatus.usage, notes: expect.stringContaining(flag) };
    expect(await run("table", "put", "notes", key, value, "--json")).toMatchObject({
      status: refused.status,
    });
    expect(await run("table", "put", "notes", key, value)).toMatchObject(refused);
    expect(await lines("put", "notes", key, value, "--mixed-keys", "--round")).toEqual([
      expect.stringContaining("created"),
    ]);
  }
  expect(await lines("put", "notes", "third", "19.989999999999998436")).toEqual([
    expect.stringContaining("replaced"),
  ]);
});

test("a write that is refused says why, and changes nothing", async () => {
  const { lines, run } = await single(machine);
  await lines("put", "jobs", "a", '{"queue":"mail","n":1}');
  const { usage, refused, notFound } = ExitStatus;
  const cases: readonly (readonly [string[], number, string])[] = [
    [["put", "jobs", "a", "{}", "--if-value", '{"queue":"mail","n":2}'], refused, "has another value"],
    [["put", "jobs", "b", "{}", "--if-value", "{}"], refused, "does not exist"],
    [["put", "jobs", "a", '{"queue":"mail","n":1}', "--if-absent"], refused, "the row exists"],
    [["delete", "jobs", "a", "--if-value", "{}"], refused, "has another value"],
    [["delete", "jobs", "b"], notFound, "no such row"],
    [["get", "jobs", "12"], notFound, "12 has another type than a"],
    [["put", "jobs", "a", '{"id":9007199254740993}'], usage, "would round"],
    [["put", "jobs", "9007199254740993", "{}"], usage, "would round"],
    [["put", "jobs", "a", "Ada"], usage, "must be JSON"],
    [["put", "jobs", "[eu,7]", "{}"], usage, "quote it for the shell"],
    [["put", "jobs", "k".repeat(2_000), "{}"], usage, "at most 1024 bytes"],
    [["put", "job", "a", "{}", "--mixed-keys"], usage, "declares no table"],
    [["delete", "jobs\0", "a", "--json"], usage, "the tables are jobs, notes"],
    [["scan", "jobs", "--index", "constructor"], usage, "its indexes are byQueue, byDue"],
    [["scan", "jobs", '["a","b"]', "--index", "byQueue"], usage, "the first values of [queue]"],
  ];
  for (const [args, status, message] of cases)
    expect(await run("table", ...args), args.join(" ")).toEqual({
      status,
      lines: [],
      notes: expect.stringContaining(message),
    });
  expect(await lines("scan", "jobs")).toEqual(['a\t{"queue":"mail","n":1}']);

  const file = join(temporaryFolder(), "row.json");
  writeFileSync(file, '\ufeff{\r\n  "n": 1.0,\r\n  "queue": "mail"\r\n}\r\n');
  await lines("delete", "jobs", "a", "--if-value-file", file);
});

test("a batch is atomic, takes an equal row for done, and names the one that differs", async () => {
  const { service, lines } = await single(machine, { nodeLimits: { maxProposalBytes: 64 * 1024 } });
  const write = (rows: ReturnType<typeof put>[], replace = false) =>
    service.writeRows({ table: "jobs", rows, replace });
  await write([put('"a"', '{"x":1,"y":2}')]);
  expect(await write([put('"b"', "1"), put('"a"', '{"y":2,"x":1}')])).toMatchObject({
    created: 1,
    unchanged: 1,
  });
  expect(await write([put('"c"', "1"), put('"b"', "2")])).toMatchObject({ conflict: 1, created: 0 });
  expect(await write([put('"b"', "2")], true)).toMatchObject({ replaced: 1 });

  const many = (count: number, value: string) =>
    Array.from({ length: count }, (_, at) => put(`"k${at}"`, value));
  const refusals = [
    write(many(501, "1")),
    // Only the records of the index make this one too large.
    write(many(60, `{"queue":"${"q".repeat(800)}"}`)),
    write([put('"c"', "1"), put("null", "1")]),
    service.writeRows({ table: "jobs", rows: [{ key: '"a"' }] }),
    service.scanRows({ table: "jobs", pageToken: "7" }),
  ];
  expect(await Promise.all(refusals.map(refusalOf))).toMatchObject([
    { reason: "tooLarge" },
    { reason: "tooLarge", message: expect.stringContaining("an entry holds") },
    { reason: "invalidArgument", message: expect.stringContaining("rows[1]") },
    { reason: "invalidArgument", message: expect.stringContaining("give it a value") },
    { reason: "invalidArgument" },
  ]);
  expect(keysIn(await lines("scan", "jobs"))).toEqual(["a", "b"]);
});

test("an index that is being built gets the rows that are written meanwhile", async () => {
  const { service, restart } = await single(withoutIndexes);
  const names = Array.from({ length: 5_000 }, (_, at) => `${10_000 + at}`);
  const rows = names.map((name) => put(`"${name}"`, '{"queue":"old"}'));
  while (rows.length > 0) await service.writeRows({ table: "jobs", rows: rows.splice(0, 500) });
  const moved = ["10000", "14999"];
  const changes = moved.map((name) => put(`"${name}"`, '{"queue":"new"}'));
  const batch = parseBatch(create(WriteRowsRequestSchema, { table: "jobs", rows: changes, replace: true }));
  // The write is proposed while the first batch of the build is being applied, so it is ahead of the remaining ones. A call over
  // the network could arrive after the last.
  const connect = vi.spyOn(DatabaseEngine.prototype, "connect");
  onTestFinished(() => connect.mockRestore());
  const writeDuringBuild = (replica: MachineGroup<typeof machine>) =>
    new Promise((resolve) => {
      const database = replica.stateMachine.database ?? expect.fail();
      const sender = connect.mock.results.at(-1)?.value.batches ?? expect.fail();
      const cancel = database.watch(() => {
        if ((database.catalog.indexes[0]?.cursor.rows ?? 0) === 0) return;
        cancel();
        resolve(sender.send(batch, "", {}).then(() => database.catalog.indexes[0]));
      });
    });
  let indexAfterWrite: Promise<unknown> | undefined;
  const node = await restart(machine, {
    onOpen(replica: MachineGroup<typeof machine>) {
      indexAfterWrite = writeDuringBuild(replica);
    },
  });
  // The build has passed one of the rows, and has yet to reach the other.
  expect(await indexAfterWrite).toMatchObject({ fields: ["queue"], state: "building" });
  expect(await node.queries.inQueue("new")).toEqual(moved);
  expect(await node.queries.inQueue("old")).toEqual(names.slice(1, -1));
});

test("the rows of a table that the release has dropped can be read and deleted, but not put", async () => {
  const { node, restart, lines, run } = await single(machine);
  await node.commands.note([["n", 1]]);
  await restart(withoutIndexes);
  expect((await lines("list")).slice(1)).toEqual(["jobs   yes", "notes  no"]);
  expect(await lines("scan", "notes")).toEqual(["n\t1"]);
  expect((await run("table", "put", "notes", "n", "2")).notes).toContain('declares no table "notes"');
  await lines("delete", "notes", "n");
  expect(await lines("list")).toHaveLength(2);
});

test("list --count counts stored and recent rows, also of a table that the release has dropped", async () => {
  const { node, restart, lines } = await single(machine);
  await node.commands.note(Array.from({ length: 5_000 }, (_, at) => [at, 1]));
  await restart(withoutIndexes);
  await lines("delete", "notes", "2048");
  expect(await lines("list", "--count")).toEqual([
    "TABLE  DECLARED  ROWS  INDEXES",
    "jobs   yes       0",
    "notes  no        4999",
  ]);
  expect((await lines("list", "--count", "--json")).map((line) => JSON.parse(line).rows)).toEqual([0, 4_999]);
});

test("a full disk refuses a put, and accepts a delete", async () => {
  let freeBytes = 2 ** 40;
  const log = { freeBytes: async () => freeBytes, space: { reserveBytes: 100_000, minFreeBytes: 300_000 } };
  const { service, lines } = await single(machine, { log });
  await lines("put", "jobs", "a", '{"queue":"mail"}');
  freeBytes = 250_000;
  let count = 0;
  const write = () => service.writeRows({ table: "notes", rows: [put(`${count++}`, "1")] });
  await expect.poll(() => write().catch((error: Error) => error.message)).toContain("running out of space");
  await lines("delete", "jobs", "a");
});

test("a node without a database says that it has no tables", async () => {
  const { run } = await single(first);
  expect(await run("table", "list")).toMatchObject({
    status: 1,
    notes: expect.stringContaining("runs no database"),
  });
});

describe("access", () => {
  test("only administrators reach rows", async () => {
    const tokens = (["admin", "client", "metrics", "peer"] as const).map((role) => createToken(role, [role]));
    const tokensFile = join(temporaryFolder(), "tokens.toml");
    writeFileSync(tokensFile, tokens.flatMap(tokenLines).join("\n"), { mode: 0o600 });
    const { service } = await single(machine, { access: { tokensFile } });
    for (const { name, token } of [...tokens, { name: "nobody", token: "unknown" }]) {
      const options = { headers: { authorization: `Bearer ${token}` } };
      const calls = await Promise.allSettled([
        service.listTables({}, options),
        service.getRow({ table: "notes", key: "1" }, options),
        service.scanRows({ table: "notes" }, options),
        service.writeRows({ table: "notes", rows: [put("1", "1")] }, options),
      ]);
      expect(
        calls.filter(({ status }) => status === "fulfilled"),
        name,
      ).toHaveLength(name === "admin" ? 4 : 0);
    }
  });

  test("proposed bytes cannot pass for an operator's write", async () => {
    const { node } = await single(machine);
    await node.commands.note([]);
    const id = { session: "s".repeat(16), sequence: 1n, finishedBelow: 1n, knownRevision: node.node.commit };
    const batch = JSON.stringify({
      table: "notes",
      replace: true,
      rows: [{ key: encodeKey("n"), value: "1" }],
    });
    const bytes = encodeCommand({ ...id, parsedBy: DATABASE_VERSION }, 0, "", "(operator)", batch);
    await expect(node.node.propose(bytes)).rejects.toThrow("does not define the command");
  });
});

test.each(["its own listener", "a mounted listener"])(
  "a node with many groups and %s serves each group's rows",
  async (kind) => {
    const members = await addressesFor(2);
    const hosts = await Promise.all(
      members.map(async (at) => {
        const isMounted = kind === "a mounted listener";
        const mounted = isMounted && ({ listen: false, advertise: at.address } as const);
        const host = await startHost(at, { ...mounted, machine, group: () => GROUP, logger: SILENT });
        if (isMounted) {
          const server = await SERVERS.connectNodeAdapter(host.adapterOptions(), portOf(at.address));
          onTestFinished(() => server.close());
        }
        return host;
      }),
    );
    await Promise.all(hosts.flatMap((host) => [7, 8].map((id) => host.createGroup({ id, members }))));
    for (const at of members) await callsTo(at).lines("put", "notes", `${at.id}`, "0", "--group", "7");
    const { lines, run } = callsTo(members[0]);
    expect(await lines("scan", "notes", "--group", "7")).toEqual(["1\t0", "2\t0"]);
    expect(await lines("scan", "notes", "--group", "8")).toEqual([]);
    expect((await run("table", "list")).notes).toContain("select a group with --group");
  },
);

test("an import that reaches no node gives its advice once", async () => {
  const [{ address }] = await addressesFor(1);
  const file = join(temporaryFolder(), "rows.jsonl");
  writeFileSync(file, '{"key":1,"value":1}');
  const { notes } = await runInProcess(
    "table",
    "import",
    "notes",
    file,
    "-e",
    address,
    "--deadline-ms",
    "100",
  );
  expect(notes).toContain("Nothing was imported");
  expect(notes.split("start a node there").length).toBeLessThan(3);
});
