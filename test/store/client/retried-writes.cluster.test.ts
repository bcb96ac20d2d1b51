// A write whose response is lost is retried through another node and takes effect once. Uses a real cluster and a proxy that
// drops the response to an applied write.

import { expect, onTestFinished, test } from "vitest";
import { PlacementClient } from "../../../src/store/client/client.js";
import { relayTo } from "../../support/relay.js";
import { TestCluster } from "../cluster.js";

/** Writes "mine" to `k` and drops the response. Another client writes "theirs" before the first one notices. */
async function loseResponse(retryUnknown: boolean) {
  const cluster = await TestCluster.start(onTestFinished, 3);
  const [first = "", second = ""] = cluster.endpoints;
  const proxy = await relayTo(first);
  const client = new PlacementClient({
    endpoints: [proxy.address, second],
    random: () => 0,
    deadlineMs: 20_000,
    retryUnknown,
  });
  const other = new PlacementClient({ endpoints: cluster.endpoints, deadlineMs: 20_000 });
  onTestFinished(() => Promise.all([client.close(), other.close()]).then(() => undefined));
  await client.set("k", "start");
  for (const { near, far } of proxy.connections) far.unpipe(near);
  const writing = client.set("k", "mine").catch((error: unknown) => error);
  await expect.poll(async () => (await other.get("k"))?.version).toBe(2n);
  const theirs = await other.set("k", "theirs");
  await proxy.close();
  const outcome = await writing;
  const now = await other.get("k");
  expect(Buffer.from(now?.value ?? []).toString()).toBe("theirs");
  expect([now?.version, now?.modRevision]).toEqual([3n, theirs.revision]);
  return { outcome, before: theirs.revision - 1n };
}

test("a retried write returns its first result and does not undo a later write", async () => {
  const { outcome, before } = await loseResponse(true);
  expect(outcome).toMatchObject({ revision: before, refused: false });
});
