// A node of the store whose data differs from the others', from its detection to its repair, as operators and clients see it.

import { existsSync } from "node:fs";
import { join } from "node:path";
import { create, toBinary } from "@bufbuild/protobuf";
import { createClient } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { expect, onTestFinished, test } from "vitest";
import { ReadConsistency } from "../../src/gen/raftnode/common_pb.js";
import { KvService } from "../../src/gen/raftnode/kv_pb.js";
import { KvCommandSchema } from "../../src/gen/records/store_pb.js";
import { runInProcess } from "../cli/recorded-output.js";
import { clientOf } from "../support/client.js";
import { TestCluster } from "./cluster.js";

const PATIENT = { deadlineMs: 60_000 };

test("a node whose data differs is reported, stays out of service across a restart, and is rebuilt", async () => {
  const cluster = await TestCluster.start(onTestFinished, 3, {
    perNode: (id) => ({ tickIntervalMs: 100, limits: { historyRevisions: Number(id) } }),
  });
  const command = async (...args: string[]) => {
    const { status, lines } = await runInProcess(
      ...args,
      "--endpoints",
      cluster.address(1n),
      "--deadline-ms",
      "60000",
    );
    return { status, text: lines.join("\n") };
  };
  const client = clientOf(cluster.endpoints, PATIENT);
  for (const key of ["a", "b", "c", "a"]) await client.set(key, "right");
  await expect.poll(() => command("state", "diff")).toMatchObject({ status: 0 });

  const { node, store } = await cluster.follower();
  const apply = store.apply.bind(store);
  const set = { key: "b", value: Buffer.from("wrong") };
  const data = toBinary(KvCommandSchema, create(KvCommandSchema, { command: { case: "set", value: set } }));
  store.apply = (commands, index) =>
    apply(
      commands.map((each) => (Buffer.from(each.data).includes("misread") ? { ...each, data } : each)),
      index,
    );
  await client.set("b", "misread");

  const finding = new RegExp(
    `node ${node.id}.*differs from that of the majority: it diverged between index \\d+ and \\d+`,
  );
  await expect
    .poll(() => command("doctor"))
    .toMatchObject({ status: 1, text: expect.stringMatching(finding) });
  await expect
    .poll(() => command("state", "diff"))
    .toMatchObject({
      status: 1,
      text: expect.stringMatching(
        /different: node \d\n\nkey b\n(?=.*nodes \d, \d: [^\n]*misread)(?=.*node \d: [^\n]*wrong)/s,
      ),
    });

  await cluster.stopNode(node.id);
  const restarted = await cluster.startNode(node.id);
  expect(restarted.node.isQuarantined).toBe(true);
  const reading = createClient(
    KvService,
    createGrpcTransport({ baseUrl: `http://${cluster.address(node.id)}` }),
  );
  for (const consistency of [ReadConsistency.LINEARIZABLE, ReadConsistency.SERIALIZABLE])
    await expect(reading.get({ key: "b", consistency })).rejects.toThrow("differs from that of the majority");

  await expect.poll(() => command("state", "rebuild", String(node.id))).toMatchObject({ status: 0 });
  expect(Buffer.from(restarted.store.get("b")?.value ?? []).toString()).toBe("misread");
  await expect.poll(() => existsSync(join(cluster.dataDir(node.id), "diverged"))).toBe(false);
  await expect
    .poll(() => command("doctor"))
    .toMatchObject({ status: 0, text: expect.stringContaining("3 replicas agreed") });
});
