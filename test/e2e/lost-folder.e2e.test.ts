// An operator empties a voter's data folder by mistake and starts the node as usual. The node exits with instructions, and
// following them restores a healthy three-node cluster without data loss.

import { rmSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { freePorts } from "../support/ports.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import { run, start } from "./support.js";

test("a voter that lost its data folder prints instructions that repair the cluster", async () => {
  const folder = temporaryFolder();
  const ports = await freePorts(3);
  const addresses = ports.map((port) => `127.0.0.1:${port}`);
  const endpoints = ["-e", addresses.join(",")];
  const members = addresses.map((address, at) => `${at + 1}=${address}`).join(",");
  const startNode = (id: number, address: string, ...origin: string[]) => {
    const own = [
      "--id",
      `${id}`,
      "--cluster-id",
      "e2e",
      "--data",
      join(folder, `${id}`),
      "--listen",
      address,
    ];
    return start(["start", ...own, "--tick-ms", "50", ...origin]);
  };
  const nodes = addresses.map((address, at) => startNode(at + 1, address, "--members", members));
  await Promise.all(nodes.map((node) => node.says(/"msg":"listening"/)));
  expect((await run(["doctor", "--wait-ms", "30000", ...endpoints])).status).toBe(0);
  expect((await run(["put", "greeting", "hello", ...endpoints])).status).toBe(0);

  const [, lost] = nodes;
  const [, address = ""] = addresses;
  lost?.signal("SIGKILL");
  await lost?.finished;
  rmSync(join(folder, "2"), { recursive: true, maxRetries: 10 });
  const ended = await startNode(2, address, "--members", members).finished;
  expect(ended.status).toBe(1);
  const [, advice = ""] =
    /node 2 has lost data[\s\S]*start a new node \(--join\).*`raft-node (.*)`/.exec(ended.stderr) ?? [];
  expect(advice, ended.stderr).toMatch(/^member replace 2 /);

  await startNode(4, address, "--join").says(/"msg":"listening"/);
  const replaced = await run([
    ...advice.replace("NEW-ID=HOST:PORT", `4=${address}`).split(" "),
    ...endpoints,
  ]);
  expect(replaced.status, replaced.stderr).toBe(0);
  const doctor = await run(["doctor", "--wait-ms", "30000", ...endpoints]);
  expect(doctor.stdout).toMatch(/3 of 3 voters respond[\s\S]*healthy, 0 warnings/);
  expect(await run(["get", "greeting", "-e", address])).toMatchObject({ status: 0, stdout: "hello" });
});
