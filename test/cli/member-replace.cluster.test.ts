// `raft-node member replace` on three real nodes and a new one. The old member may be the leader, a rerun completes an
// interrupted replacement, and invalid requests are rejected before any change.

import { expect, onTestFinished, test } from "vitest";
import { TestCluster } from "../store/cluster.js";
import { onceAllRespond } from "../support/nodes.js";
import { runInProcess } from "./recorded-output.js";

test("replaces the leader with a new node, and a rerun changes nothing", async () => {
  const cluster = await TestCluster.start(onTestFinished, 3, { spare: 1 });
  const endpoints = ["-e", cluster.endpoints.join(","), "--deadline-ms", "20000"];
  await runInProcess("put", "k", "v", ...endpoints);
  await cluster.startNode(4n, { join: true });
  const { leaderId = "" } = JSON.parse(
    (await runInProcess("leader", "transfer", "--json", ...endpoints)).lines[0] ?? "",
  );
  const address = cluster.address(4n);

  const taken = await runInProcess(
    "member",
    "replace",
    leaderId,
    "--with",
    `4=${cluster.address(1n)}`,
    ...endpoints,
  );
  expect([taken.status, taken.notes]).toEqual([1, expect.stringContaining("node 1 responds there")]);
  const stranger = await runInProcess("member", "replace", "9", "--with", `4=${address}`, ...endpoints);
  expect([stranger.status, stranger.notes]).toEqual([1, expect.stringContaining("node 9 is not a member")]);
  expect((await runInProcess("member", "replace", leaderId, ...endpoints)).status).toBe(2);

  const replace = ["member", "replace", leaderId, "--with", `4=${address}`, "--json", ...endpoints];
  let notes = "";
  const done = await onceAllRespond(async () => {
    const ran = await runInProcess(...replace);
    notes += `${ran.notes}\n`;
    if (ran.status !== 0) throw new Error(ran.notes);
    return ran;
  });
  expect(notes).toMatch(
    /node 4 is added[\s\S]*node 4 has caught up[\s\S]*leadership was transferred[\s\S]*is removed/,
  );
  const { members }: { members: { id: string; learner: boolean }[] } = JSON.parse(done.lines[0] ?? "");
  const expected = ["1", "2", "3", "4"].filter((id) => id !== leaderId);
  expect(members.map(({ id, learner }) => [id, learner])).toEqual(expected.map((id) => [id, false]));

  const again = await runInProcess(...replace);
  expect([again.status, again.notes]).toEqual([0, expect.stringContaining("it was removed before")]);
  expect((await runInProcess("get", "k", "-e", address, "--deadline-ms", "20000")).lines).toEqual(["v"]);
});
