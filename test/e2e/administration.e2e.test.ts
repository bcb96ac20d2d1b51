// Runs the commands for membership and status against real processes.

import { join } from "node:path";
import { expect, test } from "vitest";
import { freePorts } from "../support/ports.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import type { TestProcess } from "../support/test-process.js";
import { jsonLines, retryUntilOk, run, runOk, start, startListening } from "./support.js";

interface Node {
  readonly id: number;
  readonly address: string;
  readonly data: string;
}

async function newNodes(count: number): Promise<Node[]> {
  const folder = temporaryFolder();
  const ports = await freePorts(count);
  return ports.map((port, at) => {
    const id = at + 1;
    return { id, address: `127.0.0.1:${port}`, data: join(folder, `node-${id}`) };
  });
}

async function startNode(node: Node, members: readonly Node[], address = node.address): Promise<TestProcess> {
  const list = members.map((member) => `${member.id}=${member.address}`).join(",");
  const origin = members.length === 0 ? ["--join"] : ["--members", list];
  const own = ["--id", String(node.id), "--data", node.data, "--listen", address];
  return startListening(["start", ...own, "--cluster-id", "admin", "--tick-ms", "50", ...origin]);
}

async function ok(nodes: readonly Node[], ...args: readonly string[]): Promise<string> {
  const endpoints = nodes.map(({ address }) => address).join(",");
  return runOk([...args, "-e", endpoints, "--deadline-ms", "30000"]);
}

function untilItWorks(nodes: readonly Node[], ...args: readonly string[]): Promise<string> {
  const endpoints = nodes.map(({ address }) => address).join(",");
  return retryUntilOk([...args, "-e", endpoints, "--deadline-ms", "5000"]);
}

test("a member moves to a new address, and several voters are replaced in one step", async () => {
  const nodes = await newNodes(6);
  const [first, second, third, fourth, fifth, spare] = nodes;
  if (!first || !second || !third || !fourth || !fifth || !spare) throw new Error("expected six nodes");
  const founders = [first, second, third];
  const running = new Map<Node, TestProcess>();
  for (const node of founders) running.set(node, await startNode(node, founders));
  await ok(founders, "put", "k", "v");

  running.get(third)?.signal("SIGTERM");
  await running.get(third)?.finished;
  const away = await run(["member", "update", "3", spare.address, "-e", first.address]);
  expect(away).toMatchObject({ status: 1, stderr: expect.stringContaining(spare.address) });
  const moved = await startNode(third, founders, spare.address);
  const updated = await untilItWorks([first, second], "member", "update", "3", spare.address, "--json");
  expect(JSON.parse(updated)).toMatchObject({
    members: [{ id: "1" }, { id: "2" }, { id: "3", address: spare.address }],
  });
  expect(await ok([spare], "get", "k")).toBe("v");

  // Nodes 4 and 5 replace 2 and 3. More than one voter changes, so this needs joint consensus.
  for (const node of [fourth, fifth]) {
    running.set(node, await startNode(node, []));
    await untilItWorks([first, second], "member", "add", String(node.id), node.address);
  }
  const change = ["member", "set", "1", "4", `5=${fifth.address}`];
  const table = await untilItWorks([first, second], ...change);
  expect(table).toMatch(new RegExp(`^ *5 +${fifth.address} +voter$`, "m"));
  const list = JSON.parse(await ok([fourth], "member", "list", "--json"));
  expect(list).toMatchObject({ members: [{ id: "1" }, { id: "4" }, { id: "5" }], joint: false });
  await ok([first, fourth, fifth], "put", "after", "change");
  expect(await ok([fifth], "get", "after")).toBe("change");
  expect(await run(["member", "set", "9", "-e", first.address])).toMatchObject({
    status: 2,
    stderr: expect.stringMatching(/address/),
  });
  expect((await run(["member", "set", "x", "-e", first.address])).status).toBe(2);
  moved.signal("SIGKILL");
  await moved.finished;
});

test("status discovers the other members, and --watch runs until Ctrl-C", async () => {
  const nodes = await newNodes(2);
  const [first, second] = nodes;
  if (first === undefined || second === undefined) throw new Error("expected two nodes");
  for (const node of nodes) await startNode(node, nodes);
  await ok(nodes, "put", "k", "v");
  const found = jsonLines(await ok([first], "status", "--json"));
  expect(found).toMatchObject([
    { endpoint: first.address, id: "1" },
    { endpoint: second.address, id: "2" },
  ]);
  const watching = start(["status", "--watch", "--interval-ms", "100", "-e", first.address]);
  await watching.says(new RegExp(`${first.address} .*node 1 `));
  await watching.says(new RegExp(`${second.address} .*node 2 .*commit (\\d+)`));
  await ok(nodes, "put", "k", "w");
  const commit = Number(jsonLines(await ok([first], "status", "--json"))[0]?.["commit"]);
  await watching.says(new RegExp(`node 1 .*commit ${commit} `));
  watching.signal("SIGINT");
  expect(await watching.finished).toMatchObject({ status: 0, stderr: "" });
});
