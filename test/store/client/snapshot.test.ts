// A snapshot download either completes intact or fails with an error that names the problem.

import type { MessageInitShape } from "@bufbuild/protobuf";
import { createRouterTransport } from "@connectrpc/connect";
import { expect, onTestFinished, test, vi } from "vitest";
import { type DownloadSnapshotResponseSchema, RaftAdminService } from "../../../src/gen/raftnode/admin_pb.js";
import { PlacementClient } from "../../../src/store/client/client.js";
import { crc32 } from "../../../src/util/checksum.js";
import { endOf, scriptedClient } from "../../client/scripted-nodes.js";
import { SIMULATED_TIMERS } from "../../support/simulated-time.js";
import { turnsUntil } from "../memory-node.js";
import { FaultyNetwork } from "./faulty-network.js";

type Part = MessageInitShape<typeof DownloadSnapshotResponseSchema>;

const BODY = Buffer.from("a snapshot");
const info = (change = {}): Part => ({
  part: {
    case: "snapshot",
    value: { index: 5n, sizeBytes: BigInt(BODY.length), checksum: crc32(BODY), ...change },
  },
});
const chunk = (from: number, to: number, offset = from): Part => ({
  part: { case: "chunk", value: { offset: BigInt(offset), data: BODY.subarray(from, to) } },
});

const OUT_OF_ORDER = "the node sent the parts of its snapshot out of order";
const STREAMS: Readonly<Record<string, readonly [parts: readonly Part[], problem: string | undefined]>> = {
  "in one chunk": [[info(), chunk(0, 10)], undefined],
  "in three chunks": [[info(), chunk(0, 3), chunk(3, 4), chunk(4, 10)], undefined],
  "without a header": [[chunk(0, 10)], OUT_OF_ORDER],
  "with two headers": [[info(), info(), chunk(0, 10)], OUT_OF_ORDER],
  "with a gap": [[info(), chunk(0, 3), chunk(4, 10)], OUT_OF_ORDER],
  "with a duplicate chunk": [[info(), chunk(0, 3), chunk(0, 3), chunk(3, 10)], OUT_OF_ORDER],
  "that is truncated": [[info(), chunk(0, 3)], "the node sent 3 bytes of 10"],
  "that is longer than announced": [[info({ sizeBytes: 9n }), chunk(0, 10)], "the node sent 10 bytes of 9"],
  "with an empty message": [[info(), {}, chunk(0, 10)], OUT_OF_ORDER],
  "with a wrong checksum": [[info(), chunk(0, 5), chunk(0, 5, 5)], "the snapshot was damaged in transit"],
  "whose stream is empty": [[], "the node sent no snapshot"],
};

test.each(Object.entries(STREAMS))("validates a snapshot %s", async (_, [parts, problem]) => {
  const node = createRouterTransport((router) =>
    router.service(RaftAdminService, {
      downloadSnapshot: async function* () {
        yield* parts;
      },
    }),
  );
  const client = new PlacementClient({ endpoints: "node:1", dialer: new FaultyNetwork(node) });
  onTestFinished(() => client.close());
  const body: Uint8Array[] = [];
  const download = async () => {
    for await (const part of client.downloadSnapshot("node:1")) {
      if (part.kind === "body") body.push(part.data);
      else expect(part.info.index).toBe(5n);
    }
    return "whole";
  };
  const outcome = await download().catch((error: unknown) => error);
  if (problem === undefined)
    expect([outcome, Buffer.concat(body).toString()]).toEqual(["whole", "a snapshot"]);
  else expect(outcome).toMatchObject({ reason: "snapshotDamaged", message: problem, endpoint: "node:1" });
});

/** Creates a node that sends half of the body and then stalls. */
function stallingNode() {
  return createRouterTransport((router) =>
    router.service(RaftAdminService, {
      downloadSnapshot: async function* (_, { signal }) {
        yield info();
        yield chunk(0, 5);
        await new Promise((resolve) => signal.addEventListener("abort", resolve));
      },
    }),
  );
}

test("a download times out after ten minutes of silence, but not for a slow consumer", async () => {
  vi.useFakeTimers(SIMULATED_TIMERS);
  onTestFinished(() => void vi.useRealTimers());
  const network = new FaultyNetwork(stallingNode());
  const client = new PlacementClient({ endpoints: "node:1", dialer: network });
  const parts = client.downloadSnapshot("node:1");
  for (const kind of ["info", "body"]) {
    expect((await parts.next()).value).toMatchObject({ kind });
    await vi.advanceTimersByTimeAsync(3_600_000);
  }
  const next = parts.next().catch((error: unknown) => error);
  await vi.advanceTimersByTimeAsync(599_000);
  expect(network.open).toBe(1);
  await vi.advanceTimersByTimeAsync(1_000);
  expect(await next).toMatchObject({
    reason: "deadlineExceeded",
    message: "node:1: no snapshot data was received for 10 minutes",
    outcome: "notApplied",
    endpoint: "node:1",
  });
  await turnsUntil(() => network.open === 0);
  expect([network.open, vi.getTimerCount()]).toEqual([0, 0]);
  await client.close();
});

test("a download cancelled by the caller is reported as aborted", async () => {
  const client = new PlacementClient({ endpoints: "node:1", dialer: new FaultyNetwork(stallingNode()) });
  onTestFinished(() => client.close());
  const leaving = new AbortController();
  const parts = client.downloadSnapshot("node:1", { signal: leaving.signal });
  for (const kind of ["info", "body"]) expect((await parts.next()).value).toMatchObject({ kind });
  const next = parts.next();
  leaving.abort();
  await expect(next).rejects.toMatchObject({ reason: "aborted", outcome: "notApplied" });
});

test("a download that never starts times out after ten minutes", async () => {
  const { client, nowMs } = scriptedClient(() => "silence");
  expect(await endOf(client.downloadSnapshot("a:1").next())).toMatchObject({ reason: "deadlineExceeded" });
  expect(nowMs()).toBe(600_000);
});

test("a completed download leaves no timer behind", async () => {
  const { client } = scriptedClient(() => ({ snapshot: {} }));
  for await (const { kind } of client.downloadSnapshot("a:1")) expect(kind).toBe("info");
  expect(vi.getTimerCount()).toBe(0);
});
