// Tests `raft-node cluster`, which `npm start` runs: three real processes with LMDB on disk.

import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { temporaryFolder } from "../support/temporary-folder.js";
import { clusterPorts, jsonLines, paste, pidOfNode, processGone, run, runAlone, start } from "./support.js";

interface Cluster {
  readonly folder: string;
  readonly args: readonly string[];
  readonly endpoints: readonly string[];
}

async function newCluster(): Promise<Cluster> {
  const folder = join(temporaryFolder(), "data");
  const { port, httpPort } = await clusterPorts();
  const args = ["cluster", "--data", folder, "--port", String(port), "--http-port", String(httpPort)];
  return { folder, args, endpoints: [0, 1, 2].map((more) => `127.0.0.1:${port + more}`) };
}

describe("a local cluster", () => {
  test("runs the commands it prints, stops on Ctrl-C and keeps its data across a restart", async () => {
    const { args, endpoints, folder } = await newCluster();
    const first = start(args, { NODE_OPTIONS: `--import ${new URL("open-timers.mjs", import.meta.url)}` });
    await first.says(/node 1 \w+ term \d+ commit \d+ applied \d+ \| node 2 .* \| node 3 /);
    await first.says(/ leader term /);
    await first.says(/Ctrl-C stops/);
    const lines = /another terminal:\n((?: {2}.*\n)+)/.exec(first.stdout)?.[1]?.trim().split("\n") ?? [];
    expect(lines.length).toBeGreaterThanOrEqual(5);
    for (const line of lines) {
      const { status, stdout, stderr } = await paste(line);
      expect(status, `${line}\n${stdout}${stderr}`).toBe(0);
    }
    for (const endpoint of endpoints) {
      const own = await run(["put", `from-${endpoint}`, "written here", "--endpoints", endpoint]);
      expect(own.status, own.stderr).toBe(0);
    }
    first.signal("SIGINT");
    expect(await first.finished).toMatchObject({ status: 0, stderr: "" });

    const second = start([...args, "--json"]);
    await second.says(/"event":"ready"/);
    for (const endpoint of endpoints) {
      const greeting = await run(["get", "greeting", "--endpoints", endpoint]);
      expect(greeting).toMatchObject({ status: 0, stdout: "hello" });
      const own = await run(["get", `from-${endpoint}`, "-e", endpoints.join(",")]);
      expect(own).toMatchObject({ status: 0, stdout: "written here" });
    }
    second.signal("SIGTERM");
    const { status, stdout, stderr } = await second.finished;
    expect({ status, stderr }).toEqual({ status: 0, stderr: "" });
    const events = jsonLines(stdout);
    expect(events).toContainEqual({ event: "stopped" });
    expect(events).toContainEqual({
      event: "nodes",
      nodes: expect.arrayContaining([
        expect.objectContaining({ role: "leader", term: expect.stringMatching(/^\d+$/) }),
      ]),
    });

    const file = join(folder, "cluster.json");
    const changed = readFileSync(file, "utf8").replace(/"clusterId": "[^"]*"/, '"clusterId": "another"');
    writeFileSync(file, changed);
    const refused = await runAlone(args);
    expect(refused.status).toBe(1);
    expect(refused.stderr).toMatch(/^error: node \d could not start: .*cluster.*\n$/);
  });

  test("reports a dead node with its restart command, and fails when all nodes die", async () => {
    const { args, folder, endpoints } = await newCluster();
    const cluster = start(args);
    await cluster.says(/Ctrl-C stops/);
    process.kill(pidOfNode(folder, 3), "SIGKILL");
    await cluster.says(/node 3 was killed by SIGKILL unexpectedly/);
    expect(readFileSync((await cluster.says(/its log: +(\S+)/))[1] ?? "", "utf8")).toContain('"msg"');
    await cluster.says(/\| node 3 was killed by SIGKILL\n/);

    const restart = (await cluster.says(/start it again: (.*)/))[1] ?? "";
    const restarted = start(restart.split(" ").slice(2));
    await restarted.says(/"msg":"listening"/);
    const written = await run(["put", "after", "all", "--endpoints", endpoints[2] ?? ""]);
    expect(written.status, written.stderr).toBe(0);
    await cluster.says(/\| node 3 was killed by SIGKILL\n.*\| node 3 (follower|leader)/s);
    restarted.signal("SIGTERM");
    expect((await restarted.finished).status).toBe(0);

    for (const id of [1, 2]) process.kill(pidOfNode(folder, id), "SIGKILL");
    const { status, stderr } = await cluster.finished;
    expect(status).toBe(1);
    expect(stderr).toContain("all nodes have exited");
  });

  test("leaves no process behind when it is killed", async () => {
    const { args, folder } = await newCluster();
    const cluster = start(args);
    await cluster.says(/Ctrl-C stops/);
    const pids = [1, 2, 3].map((id) => pidOfNode(folder, id));
    cluster.signal("SIGKILL");
    await Promise.all(pids.map(processGone));
  });
});

describe("startup errors", () => {
  test("rejects a folder that contains unrelated files", async () => {
    const { args, folder } = await newCluster();
    const parent = join(folder, "..");
    writeFileSync(join(parent, "letter.txt"), "dear");
    const { status, stderr } = await run(args.map((arg) => (arg === folder ? parent : arg)));
    expect(status).toBe(1);
    expect(stderr).toMatch(/^error: .* is not empty .* choose another folder .*\n$/);
    expect(readdirSync(parent)).toEqual(["letter.txt"]);
  });
});
