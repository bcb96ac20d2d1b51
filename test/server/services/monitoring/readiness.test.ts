// A node asks its leader whether it has caught up since its start. The node is a fake.

import { expect, test } from "vitest";
import type { NodeStatus } from "../../../../src/raft/runtime/status/status.js";
import { Readiness } from "../../../../src/server/services/monitoring/readiness.js";
import { nodeStatus } from "../../../support/node-status.js";

test("concurrent probes share one check, and checks stop once the node has caught up", async () => {
  let change: Partial<NodeStatus> = { leaderId: undefined };
  const reads: ((error?: Error) => void)[] = [];
  const node = {
    status: () => nodeStatus(change),
    readIndex: () =>
      new Promise<bigint>((resolve, reject) => {
        reads.push((error) => (error === undefined ? resolve(1n) : reject(error)));
      }),
  };
  const readiness = new Readiness({ node, probeDisk: async () => {} });
  const failed = async () => {
    const { checks } = await readiness.check();
    return checks.flatMap(({ name, ok }) => (ok ? [] : name));
  };
  expect(await failed()).toEqual(["leader", "applied"]);
  expect(reads).toHaveLength(0);
  change = {};
  for (const outcome of [new Error("no response"), undefined]) {
    const probes = Promise.all([failed(), failed()]);
    expect(reads).toHaveLength(1);
    reads.pop()?.(outcome);
    const expected = outcome === undefined ? [] : ["applied"];
    expect(await probes).toEqual([expected, expected]);
  }
  expect(await failed()).toEqual([]);
  change = { leaderId: undefined };
  expect(await failed()).toEqual(["leader"]);
  expect(reads).toHaveLength(0);
});

test.each([
  { applyLagMs: 4_999, ready: true },
  { applyLagMs: 5_000, ready: false },
])("a node with few entries to apply is ready unless they wait long: %o", async ({ applyLagMs, ready }) => {
  const node = { status: () => nodeStatus({ commit: 900n, applied: 800n, applyLagMs }) };
  expect(await new Readiness({ node, probeDisk: async () => {} }).check()).toMatchObject({ ready });
});
