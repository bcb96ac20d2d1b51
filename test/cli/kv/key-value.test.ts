// Ranges, transactions, watches and conditions from the command line, against one real node.

import { expect, onTestFinished, test } from "vitest";
import { runProgram } from "../../../src/cli/program.js";
import { TestCluster } from "../../placement/cluster.js";
import { type Ran, runInProcess } from "../recorded-output.js";

type Command = (...args: readonly string[]) => Promise<Ran>;

async function newStore(): Promise<Command> {
  const cluster = await TestCluster.start(onTestFinished, 1);
  const endpoints = ["-e", cluster.endpoints.join(","), "--deadline-ms", "20000"];
  const command: Command = (...args) => runInProcess(...args, ...endpoints);
  for (const [key, value] of [
    ["a", "1"],
    ["b/1", "x"],
    ["b/2", "y\nz"],
    ["c", "3"],
  ] as const) {
    expect((await command("put", key, value)).status).toBe(0);
  }
  return command;
}

test("range lists a prefix, an interval or all keys, in order and up to the limit", async () => {
  const command = await newStore();
  expect((await command("range")).lines).toEqual(["a\t1", "b/1\tx", 'b/2\t"y\\nz"', "c\t3"]);
  expect((await command("range", "b/", "--keys-only")).lines).toEqual(["b/1", "b/2"]);
  expect((await command("range", "--from", "b", "--to", "c")).lines).toHaveLength(2);
  expect((await command("range", "--limit", "3")).lines).toHaveLength(3);
  expect((await command("range", "x", "--from", "b")).status).toBe(2);
  const [line = ""] = (await command("range", "a", "--json")).lines;
  expect(JSON.parse(line)).toMatchObject({ key: "a", text: "1", value: "MQ==", version: "1" });
  const { modRevision }: { modRevision: string } = JSON.parse(line);
  await command("put", "a", "2");
  expect((await command("range", "a", "--revision", modRevision)).lines).toEqual(["a\t1"]);
});

test("put and delete exit with 6 and change nothing if their condition fails", async () => {
  const command = await newStore();
  expect(await command("put", "a", "9", "--if-absent")).toMatchObject({
    status: 6,
    notes: expect.stringMatching(/^a: not written: it was last written at revision \d+$/),
  });
  expect((await command("put", "new", "9", "--if-absent")).status).toBe(0);
  const { modRevision }: { modRevision: string } = JSON.parse(
    (await command("get", "a", "--json")).lines[0] ?? "",
  );
  expect((await command("put", "a", "9", "--if-mod-revision", modRevision)).status).toBe(0);
  expect((await command("put", "a", "10", "--if-mod-revision", modRevision, "--json")).status).toBe(6);
  expect((await command("delete", "a", "--if-mod-revision", modRevision)).status).toBe(6);
  expect((await command("get", "a")).lines).toEqual(["9"]);
});

test("txn runs either the --then or the --else steps", async () => {
  const command = await newStore();
  const held = await command(
    "txn",
    "--if",
    "a exists",
    "--if",
    "c value = 3",
    "--then",
    "put a 5",
    "--then",
    "get c",
    "--then",
    "delete nothing",
  );
  expect(held).toMatchObject({
    status: 0,
    lines: [
      expect.stringMatching(/^every condition held; revision \d+$/),
      "a: written",
      "c\t3",
      "nothing: no such key",
    ],
  });
  const failed = await command(
    "txn",
    "--if",
    "a missing",
    "--then",
    "put a 6",
    "--else",
    "range b/",
    "--json",
  );
  expect(failed.status).toBe(6);
  expect(JSON.parse(failed.lines[0] ?? "")).toMatchObject({
    succeeded: false,
    results: [{ kind: "range", entries: [{ key: "b/1" }, { key: "b/2" }], more: false }],
  });
  expect((await command("get", "a")).lines).toEqual(["5"]);
  expect((await command("txn", "--if", "a exists")).notes).toMatch(/--then, --else or both/);
  expect((await command("txn", "--then", "burn a")).notes).toMatch(/put KEY VALUE/);
});

test("txn distinguishes an empty value from a missing key", async () => {
  const command = await newStore();
  await command("put", "empty", "");
  const { lines } = await command("txn", "--then", "get empty", "--then", "get missing");
  expect(lines.slice(1)).toEqual(["empty\t", "missing: no such key"]);
});

test("watch prints each change since a revision once and stops at --count", async () => {
  const command = await newStore();
  await command("put", "b/1", "X");
  await command("delete", "b/2");
  const watched = await command("watch", "b/", "--from-revision", "1", "--previous", "--count", "4");
  expect(watched.status).toBe(0);
  expect(watched.lines.map((line) => line.replace(/^\d+/, "N"))).toEqual([
    "N\tset\tb/1\tx",
    'N\tset\tb/2\t"y\\nz"',
    "N\tset\tb/1\tX\tbefore: x",
    'N\tdelete\tb/2\tbefore: "y\\nz"',
  ]);
  const one = await command("watch", "--key", "c", "--from-revision", "1", "--count", "1", "--json");
  expect(JSON.parse(one.lines[0] ?? "")).toMatchObject({ kind: "set", key: "c", text: "3" });
  const interval = ["--from", "b", "--to", "b/3", "--from-revision", "1", "--previous", "--count", "4"];
  const asJson = (await command("watch", ...interval, "--json")).lines.map((line): unknown =>
    JSON.parse(line),
  );
  expect(asJson).toMatchObject([
    { kind: "set", key: "b/1", text: "x" },
    { kind: "set", key: "b/2" },
    { kind: "set", key: "b/1", text: "X", previous: { key: "b/1", text: "x" } },
    { kind: "delete", key: "b/2", previous: { text: "y\nz" } },
  ]);
  // A transaction's changes arrive in one response.
  await command("txn", "--then", "put d/1 x", "--then", "put d/2 x", "--then", "put d/3 x");
  for (const count of [1, 2, 3]) {
    const some = await command("watch", "d/", "--from-revision", "1", "--count", `${count}`);
    expect(some.lines).toHaveLength(count);
  }
});

test("watch warns that no node is reachable and keeps waiting", async () => {
  const cluster = await TestCluster.start(onTestFinished, 1);
  const [endpoint = ""] = cluster.endpoints;
  await runInProcess("put", "k", "v", "-e", endpoint, "--deadline-ms", "20000");
  await cluster.stopNode(1n);
  const lines: string[] = [];
  const notes: string[] = [];
  let restarted: Promise<unknown> | undefined;
  const status = await runProgram(
    ["watch", "k", "--from-revision", "1", "--count", "1", "-e", endpoint, "--deadline-ms", "100"],
    {
      line: (text) => void lines.push(text),
      bytes: () => {},
      note: (text) => {
        notes.push(text);
        restarted ??= cluster.startNode(1n);
      },
    },
  );
  await restarted;
  expect(notes[0]).toMatch(/^warning: .*still trying$/);
  expect({ status, lines }).toEqual({ status: 0, lines: [expect.stringMatching(/\tset\tk\tv$/)] });
});
