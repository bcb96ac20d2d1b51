// Tests recovery from lost quorum with real processes. Two of three nodes are lost with their folders, and the third is recovered
// as a single-node cluster. Also covers the cases that `recover` rejects.

import { readdirSync, readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { freePorts } from "../support/ports.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import type { TestProcess } from "../support/test-process.js";
import { retryUntilOk, run, startListening } from "./support.js";

interface Node {
  readonly data: string;
  readonly address: string;
  readonly args: readonly string[];
}

async function newNodes(count: number): Promise<Node[]> {
  const folder = temporaryFolder();
  const addresses = (await freePorts(count + 1)).map((port) => `127.0.0.1:${port}`);
  const members = addresses.slice(0, count).map((address, at) => `${at + 1}=${address}`);
  return addresses.map((address, at) => {
    const data = join(folder, `node-${at + 1}`);
    const own = ["--id", String(at + 1), "--cluster-id", "lost", "--data", data, "--listen", address];
    const origin = at < count ? ["--members", members.join(",")] : ["--join"];
    return { data, address, args: ["start", ...own, "--tick-ms", "50", ...origin] };
  });
}

const startNode = ({ args }: Node) => startListening(args);
const untilItWorks = (...args: readonly string[]) => retryUntilOk(args);

async function lose(node: TestProcess, { data }: Node): Promise<void> {
  node.signal("SIGKILL");
  await node.finished;
  rmSync(data, { recursive: true, maxRetries: 10 });
}

test("recover turns the surviving node into a cluster that keeps its data and can grow", async () => {
  const nodes = await newNodes(3);
  const [first, second, third, fourth] = nodes;
  if (!first || !second || !third || !fourth) throw new Error("expected four nodes");
  const running = [await startNode(first), await startNode(second), await startNode(third)];
  const [survivor, ...lost] = running;
  if (survivor === undefined) throw new Error("expected three running nodes");
  const everywhere = nodes.map(({ address }) => address).join(",");
  for (let at = 0; at < 5; at += 1) await untilItWorks("put", `key-${at}`, `value-${at}`, "-e", everywhere);
  // Makes sure that the survivor has every entry: any that it lacks would be lost with the other nodes.
  await untilItWorks("leader", "transfer", "1", "-e", everywhere);
  for (const [at, node] of lost.entries()) await lose(node, nodes[at + 1] ?? third);

  const noQuorum = await run(["put", "k", "v", "-e", first.address, "--deadline-ms", "1000"]);
  expect([4, 5]).toContain(noQuorum.status);
  const doctor = await run(["doctor", "-e", first.address]);
  expect(doctor).toMatchObject({
    status: 1,
    stdout: expect.stringMatching(/^problem +quorum .*1 of 3 voters/m),
  });

  const locked = await run(["recover", first.data, "--confirm", "lost"]);
  expect(locked).toMatchObject({
    status: 1,
    stderr: expect.stringMatching(/in use by process .*stop it first/),
  });
  survivor.signal("SIGTERM");
  await survivor.finished;
  expect(await run(["recover", first.data, "--reuse-cluster-id"])).toMatchObject({
    status: 2,
    stderr: expect.stringContaining("--confirm lost"),
  });
  expect(await run(["recover", first.data, "--confirm", "other", "--reuse-cluster-id"])).toMatchObject({
    status: 2,
    stderr: expect.stringContaining("nothing was changed"),
  });
  const listFolder = (): string[] => readdirSync(first.data).filter((name) => name.startsWith("recovery-"));
  expect(listFolder()).toEqual([]);

  const recovered = await run(["recover", first.data, "--confirm", "lost", "--reuse-cluster-id", "--json"]);
  expect(recovered.status, recovered.stderr).toBe(0);
  const { auditFile, members }: { auditFile: string; members: unknown } = JSON.parse(recovered.stdout);
  expect(members).toEqual([{ id: "1", address: first.address, role: "voter" }]);
  expect(listFolder()).toHaveLength(1);
  expect(JSON.parse(readFileSync(auditFile, "utf8"))).toMatchObject({
    state: "done",
    confirmation: "flag",
    nodeId: "1",
    before: { membership: { members: [{ id: "1" }, { id: "2" }, { id: "3" }] } },
    after: { membership: { members: [{ id: "1" }] } },
  });

  // The same arguments still work, because --members only applies to a new cluster.
  await startNode(first);
  for (let at = 0; at < 5; at += 1) {
    expect(await run(["get", `key-${at}`, "-e", first.address])).toMatchObject({
      status: 0,
      stdout: `value-${at}`,
    });
  }
  await untilItWorks("put", "after", "recovery", "-e", first.address);
  await startNode(fourth);
  await untilItWorks("member", "add", "4", fourth.address, "-e", first.address);
  await untilItWorks("member", "promote", "4", "-e", first.address);
  expect(await run(["get", "key-3", "-e", fourth.address])).toMatchObject({ status: 0, stdout: "value-3" });
  const list = JSON.parse((await run(["member", "list", "--json", "-e", fourth.address])).stdout);
  expect(list).toMatchObject({
    members: [
      { id: "1", learner: false },
      { id: "4", learner: false },
    ],
  });
});
