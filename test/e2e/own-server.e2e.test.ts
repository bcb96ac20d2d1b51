// Three processes whose nodes are mounted into stock servers. The leader is killed while clients write.

import { join } from "node:path";
import { createClient } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { RaftClientService } from "../../src/gen/raftnode/client_pb.js";
import { RaftMetricsService } from "../../src/gen/raftnode/metrics_pb.js";
import { transportTo } from "../support/calls.js";
import { addressesFor, type TestAddress } from "../support/nodes.js";
import { startProcess } from "../support/processes.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import type { TestProcess } from "../support/test-process.js";

const PATIENT = { timeoutMs: 30_000 };

test.each(["connectNodeAdapter", "fastify"])("on %s, killing the leader loses no write", async (server) => {
  const members = await addressesFor(3);
  const folder = temporaryFolder();
  const peers = members.map(({ id, address }) => `${id}=${address}`).join(",");
  const start = async ({ id }: TestAddress): Promise<TestProcess> => {
    const args = ["test/e2e/own-server.mjs", server, `${id}`, peers, join(folder, `${id}`)];
    const running = startProcess(args);
    await running.says(/listening/);
    return running;
  };
  const clientOf = (at: TestAddress) => createClient(RaftClientService, transportTo(at));
  const processes = await Promise.all(members.map(start));
  for (const at of members) await clientOf(at).read({}, PATIENT);
  const roles = await Promise.all(
    members.map((at) => createClient(RaftMetricsService, transportTo(at)).leader({}, PATIENT)),
  );
  const leader = members.find(({ id }) => roles.some(({ leaderId }) => leaderId === id));
  if (leader === undefined) throw new Error("expected a leader after a successful read");

  const acknowledged: string[] = [];
  let wanted = Number.POSITIVE_INFINITY;
  const writers = members
    .filter((at) => at !== leader)
    .map(async (at) => {
      const client = clientOf(at);
      for (let count = 0; acknowledged.length < wanted; count += 1) {
        const item = `${at.id}-${count}`;
        // A write that was in flight during the kill has an unknown outcome.
        const [result] = await Promise.allSettled([client.write({ command: Buffer.from(item) }, PATIENT)]);
        if (result.status === "fulfilled") acknowledged.push(item);
      }
    });
  await expect.poll(() => acknowledged.length).toBeGreaterThan(10);
  await processes[members.indexOf(leader)]?.kill();
  wanted = acknowledged.length + 20;
  await Promise.all(writers);

  await start(leader);
  for (const at of members) {
    const { result } = await clientOf(at).read({}, PATIENT);
    const items: string[] = JSON.parse(Buffer.from(result).toString());
    expect(items).toEqual(expect.arrayContaining(acknowledged));
    expect(new Set(items).size).toBe(items.length);
  }
});
