// Tests a placement center that runs out of space, with one real node, real LMDB and HTTP/2. The log is compacted in time. If
// that is not enough, writes are rejected with ResourceExhausted until space is free, while other calls keep working.

import { Code, ConnectError } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { PlacementError } from "../../src/client/error.js";
import { formatAddress } from "../../src/rpc/dialing/address.js";
import type { EmbeddedNode } from "../../src/server/embedded-node.js";
import { KvStateMachine } from "../../src/store/kv/kv-state-machine.js";
import { kvRoutes } from "../../src/store/kv/service/kv-service.js";
import { clientOf } from "../support/client.js";
import { failureOf } from "../support/failure.js";
import { addressesFor, startNode } from "../support/nodes.js";

const VALUE = "v".repeat(500_000);
/** Shorter than the retry delay that a full node advises, so that its rejection ends a call at once. */
const BEFORE_RETRY_MS = 4_900;
const QUOTA_BYTES = 16 * 1024 * 1024;
const DEADLINE_MS = 15_000;

/** Starts a node whose free disk space is `disk.free`. */
async function started(disk: { free: number }): Promise<EmbeddedNode<KvStateMachine>> {
  const [at] = await addressesFor(1);
  const center = await startNode(at, {
    members: [at],
    stateMachine: (dir) => KvStateMachine.open({ dir }),
    routes: ({ node, stateMachine, calls }) => kvRoutes({ node, calls, machine: stateMachine }),
    tickIntervalMs: 20,
    log: { space: { quotaBytes: QUOTA_BYTES }, freeBytes: async () => disk.free },
  });
  await center.node.leaderKnown({ deadlineMs: DEADLINE_MS });
  return center;
}

test("with a full disk, writes are rejected while reads and deletes still work", async () => {
  const disk = { free: 1024 ** 4 };
  const center = await started(disk);
  const client = clientOf([formatAddress(center.address)]);
  for (const key of ["a", "b", "c"]) await client.set(key, "1");
  disk.free = 200 * 1024 * 1024;
  await expect.poll(() => center.node.status().space).toBe("full");
  const refusal = await failureOf(client.set("d", "1", { deadlineMs: BEFORE_RETRY_MS }), PlacementError);
  expect([refusal.reason, refusal.outcome]).toEqual(["noSpace", "notApplied"]);
  expect(refusal.cause instanceof ConnectError && refusal.cause.code).toBe(Code.ResourceExhausted);
  expect(await client.get("a")).toBeDefined();
  await client.delete("a");
  expect(await client.get("a")).toBeUndefined();
  await client.txn({ success: [{ kind: "delete", key: "b" }] });
  expect(await client.get("b")).toBeUndefined();
  const kept = await failureOf(
    client.txn(
      {
        success: [
          { kind: "set", key: "b", value: "1" },
          { kind: "delete", key: "c" },
        ],
      },
      { deadlineMs: BEFORE_RETRY_MS },
    ),
    PlacementError,
  );
  expect(kept.reason).toBe("noSpace");
  disk.free = 1024 ** 4;
  await client.set("d", "1");
  expect(await client.get("d")).toBeDefined();
});

test("a full disk cuts the history and shrinks the file, although no write is applied", async () => {
  const disk = { free: 1024 ** 4 };
  const center = await started(disk);
  const client = clientOf([formatAddress(center.address)]);
  for (let nth = 0; nth < 120; nth += 1) await client.set("hot", VALUE);
  await center.stateMachine.flush();
  const before = center.stateMachine.fileBytes;
  disk.free = 200 * 1024 * 1024;
  await expect.poll(() => center.stateMachine.fileBytes).toBeLessThan(0.7 * before);
});

test("a log of large values is compacted before it reaches its quota", async () => {
  const center = await started({ free: 1024 ** 4 });
  const client = clientOf([formatAddress(center.address)]);
  const states: string[] = [];
  center.node.on("space", ({ state }) => states.push(state));
  for (let nth = 0; nth < 100; nth += 1) await client.set(`k${nth % 10}`, VALUE);
  const { firstIndex, applied } = center.node.status();
  expect(Number(applied - firstIndex) * VALUE.length).toBeLessThan(QUOTA_BYTES);
  expect(states).toEqual([]);
});
