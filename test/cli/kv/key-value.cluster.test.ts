// Empty values in `txn` and unreachable nodes in `watch`, from the command line.

import { expect, onTestFinished, test } from "vitest";
import { runProgram } from "../../../src/cli/program.js";
import { TestCluster } from "../../store/cluster.js";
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

test("txn distinguishes an empty value from a missing key", async () => {
  const command = await newStore();
  await command("put", "empty", "");
  const { lines } = await command("txn", "--then", "get empty", "--then", "get missing");
  expect(lines.slice(1)).toEqual(["empty\t", "missing: no such key"]);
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
