// Cuts streams from a node to a client at arbitrary bytes. A watch must resume without gaps, and a truncated backup must never
// pass as complete.

import { expect, onTestFinished, test } from "vitest";
import { clientOf } from "../../support/client.js";
import { freePorts } from "../../support/ports.js";
import { relayTo } from "../../support/relay.js";
import { TestCluster } from "../cluster.js";

const VALUE_BYTES = 20_000;

/**
 * Starts a node behind a relay, whose address is the only one that clients discover. Each connection is reset after the node has
 * sent the next number of bytes in `cuts`. When the cuts run out, connections stay open.
 */
async function behindRelay(cuts: readonly number[]) {
  const [port = 0] = await freePorts(1);
  const left = [...cuts];
  const { address } = await relayTo(port, {
    onConnection({ near, far }) {
      let bytes = left.shift() ?? Number.POSITIVE_INFINITY;
      far.unpipe(near).resume();
      far.on("data", (piece: Buffer) => {
        near.write(piece.subarray(0, bytes));
        bytes -= piece.length;
        if (bytes <= 0) near.resetAndDestroy();
      });
    },
  });
  await TestCluster.start(onTestFinished, 1, {
    overrides: { listen: `127.0.0.1:${port}`, members: new Map([[1n, address]]) },
  });
  return { left, relayed: clientOf(address), direct: clientOf(`127.0.0.1:${port}`), address };
}

test("a watch that is cut at any byte delivers every change once, in order", async () => {
  const cuts = [1, 40, 100, 300, 1_000, 17_000, 20_050, 40_100, 90_001, 150_000];
  const { left, relayed, direct } = await behindRelay(cuts);
  const last = 60n;
  for (let number = 1n; number <= last; number += 1n) {
    await direct.set(`k${number % 7n}`, Buffer.alloc(VALUE_BYTES, Number(number)));
  }
  const received: bigint[] = [];
  for await (const { changes } of relayed.watch({ prefix: "k" }, { fromRevision: 1n })) {
    for (const change of changes) {
      if (change.kind !== "set") throw new Error(`${change.key} was deleted`);
      const { modRevision, value } = change.entry;
      expect(
        Buffer.from(value).equals(Buffer.alloc(VALUE_BYTES, Number(modRevision))),
        `${modRevision}`,
      ).toBe(true);
      received.push(modRevision);
    }
    if (received.at(-1) === last) break;
  }
  expect(received).toEqual(Array.from({ length: Number(last) }, (_, at) => BigInt(at) + 1n));
  expect(left.length, "unused cuts").toBeLessThan(cuts.length / 2);
});

test("a backup that is cut at any byte is never accepted as complete", async () => {
  const cuts = [500, 5_000, 100_000, 190_000];
  const { left, relayed, direct, address } = await behindRelay(cuts);
  for (let number = 0; number < 10; number += 1) await direct.set(`k${number}`, Buffer.alloc(VALUE_BYTES));
  const sizes: number[] = [];
  const download = async () => {
    let bytes = 0;
    for await (const part of relayed.downloadSnapshot(address, { take: true })) {
      if (part.kind !== "info") bytes += part.data.length;
    }
    sizes.push(bytes);
  };
  // After each cut, the client waits briefly before it reconnects.
  const attempt = () => download().catch(() => undefined);
  await expect.poll(() => attempt().then(() => sizes.length), { interval: 50 }).toBe(1);
  expect(left, "unused cuts").toEqual([]);
  expect(sizes[0]).toBeGreaterThan(10 * VALUE_BYTES);
});
