// A write whose response is lost is retried through another node and takes effect once. Uses a real cluster and a proxy that
// drops the response to an applied write.

import { connect, createServer, type Socket } from "node:net";
import { expect, onTestFinished, test } from "vitest";
import { PlacementClient } from "../../../src/client/store/client.js";
import { freePorts, TestCluster } from "../../store/cluster.js";

/** Starts a proxy that forwards everything until it is told to drop responses. */
async function responseDropper(target: string) {
  const [port = 0] = await freePorts(1);
  const [host, targetPort] = target.split(":");
  let swallowing = false;
  const sockets = new Set<Socket>();
  const server = createServer((client) => {
    const upstream = connect({ host: host ?? "", port: Number(targetPort) });
    for (const socket of [client, upstream]) {
      sockets.add(socket);
      socket.on("error", () => undefined);
      socket.on("close", () => sockets.delete(socket));
    }
    client.on("data", (chunk) => upstream.write(chunk));
    upstream.on("data", (chunk) => {
      if (!swallowing) client.write(chunk);
    });
    client.on("close", () => upstream.destroy());
    upstream.on("close", () => client.destroy());
  });
  await new Promise<void>((resolve) => {
    server.listen(port, "127.0.0.1", resolve);
  });
  const cut = () => {
    for (const socket of sockets) socket.destroy();
  };
  onTestFinished(async () => {
    const closed = new Promise((resolve) => server.close(resolve));
    cut();
    await closed;
  });
  return {
    address: `127.0.0.1:${port}`,
    swallow: () => {
      swallowing = true;
    },
    cut,
  };
}

/** Writes "mine" to `k` and drops the response. Another client writes "theirs" before the first one notices. */
async function loseResponse(retryUnknown: boolean) {
  const cluster = await TestCluster.start(onTestFinished, 3);
  const [first = "", second = ""] = cluster.endpoints;
  const proxy = await responseDropper(first);
  const client = new PlacementClient({
    endpoints: [proxy.address, second],
    random: () => 0,
    deadlineMs: 20_000,
    retryUnknown,
  });
  const other = new PlacementClient({ endpoints: cluster.endpoints, deadlineMs: 20_000 });
  onTestFinished(() => Promise.all([client.close(), other.close()]).then(() => undefined));
  await client.set("k", "start");
  proxy.swallow();
  const writing = client.set("k", "mine").catch((error: unknown) => error);
  await expect.poll(async () => (await other.get("k"))?.version).toBe(2n);
  const theirs = await other.set("k", "theirs");
  proxy.cut();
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
