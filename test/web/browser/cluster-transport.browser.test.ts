// Tests `clusterTransport`, `connectDatabase` and `allowedOrigins` in Chromium, from a page of another origin.

import { join } from "node:path";
import { build } from "esbuild";
import type { Page } from "playwright-core";
import { expect, test } from "vitest";
import type { LeaseRun, RemoteDatabase, View } from "../../../src/browser.js";
import { NODE, oneAddress } from "../../database/client/job-nodes.js";
import { MINE } from "../../database/client/jobs.js";
import { startShop, startShopNode } from "../../database/client/shop.js";
import { machine } from "../../database/leases/workers.js";
import { startWordCluster } from "../../server/services/word-cluster.js";
import { addressesFor, startCluster } from "../../support/nodes.js";
import { PROJECT_ROOT } from "../../support/source-files.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { hasBrowser, useBrowser } from "./support/browser.js";
import { serveEmptyPage } from "./support/empty-page.js";
import type { ShopPage } from "./support/shop-page.js";
import type { TopicsPage } from "./support/topics-page.js";

const open = useBrowser();

async function openPage() {
  const origin = await serveEmptyPage();
  return { origin, page: await open(origin) };
}

async function addBundle(page: Page, script: string): Promise<void> {
  const entryPoints = [join(PROJECT_ROOT, "test/web/browser/support", script)];
  const { outputFiles } = await build({ entryPoints, bundle: true, write: false, tsconfigRaw: {} });
  await page.addScriptTag({ content: outputFiles[0]?.text ?? "" });
}

test.runIf(hasBrowser)(
  "a page calls a database, and follows its feed through the loss of the leader",
  async () => {
    const { origin, page } = await openPage();
    const members = await addressesFor(3);
    const options = { allowedOrigins: [origin], http: "127.0.0.1:0" };
    const replicas = await Promise.all(members.map((at) => startShopNode(at, members, options)));
    await addBundle(page, "shop-page.ts");
    const urls = replicas.map(({ httpAddress }) => `http://127.0.0.1:${httpAddress?.port}`);
    const shop = await page.evaluateHandle<ShopPage>(`connectTo(${JSON.stringify(urls)})`);
    const nextResult = () => shop.evaluate(async ({ feed }) => (await feed.next()).value.result);
    await shop.evaluate(({ db }) => db.commands.note([new Date(5), 7n, Uint8Array.of(1, 255)]));
    expect(await nextResult()).toEqual([new Date(5), 7n, Uint8Array.of(1, 255)]);
    const [leader, survivor] = replicas.toSorted((a, b) => Number(b.node.isLeader) - Number(a.node.isLeader));
    await leader?.close();
    await survivor?.commands.add({ item: "tea", count: 1 });
    await shop.evaluate(({ db }) => db.commands.add({ item: "tea", count: 2 }));
    expect([await nextResult(), await nextResult()]).toEqual([1, 3]);
  },
);

test.runIf(hasBrowser)(
  "a page's view has exact values, and yields only the difference after a restart",
  async () => {
    const { origin, page } = await openPage();
    // The browser reports refused connections on its console.
    page.removeAllListeners("console");
    const [{ start }, { address: http }] = [await oneAddress(), await oneAddress()];
    const options = { allowedOrigins: [origin], http, dataDir: temporaryFolder() };
    const kept = { ...MINE, data: [new Date(5), 7n, Uint8Array.of(1, 255)] };
    const first = await start(options);
    await first.commands.write([
      ["deleted", MINE],
      ["kept", kept],
    ]);
    await addBundle(page, "shop-page.ts");
    const view = await page.evaluateHandle<View>(
      `connectDatabase({ endpoints: ["http://${http}"], deadlineMs: 60000 }).views.ofWorker(7)`,
    );
    const loop = await view.evaluateHandle((own) => own[Symbol.asyncIterator]());
    const nextRows = () => loop.evaluate(async (steps) => (await steps.next()).value.rows);
    expect(await nextRows()).toMatchObject([{ value: MINE }, { value: kept }]);
    await first.close();
    await (await start(options)).commands.write([["deleted"]]);
    await view.evaluate((own) => own.sync());
    expect(await nextRows()).toEqual([{ table: "jobs", key: "deleted", deleted: true, previous: MINE }]);
  },
);

test.runIf(hasBrowser)("a page keeps renewing a lease until it is released or revoked", async () => {
  const { origin, page } = await openPage();
  const { replica } = await startCluster(1, {
    ...NODE,
    machine,
    expose: { commands: ["join"], leases: ["workers"] },
    allowedOrigins: [origin],
    http: "127.0.0.1:0",
  });
  await addBundle(page, "shop-page.ts");
  const db = await page.evaluateHandle<RemoteDatabase<typeof machine>>(
    `connectDatabase({ endpoints: ["http://127.0.0.1:${replica.httpAddress?.port}"], deadlineMs: 60000 })`,
  );
  const hold = (worker: string) =>
    db.evaluateHandle(
      async ({ commands, leases }, name) => leases.workers.hold(name, await commands.join({ name })),
      worker,
    );
  const [kept, revoked] = [await hold("kept"), await hold("revoked")];
  const firstEndMs = await kept.evaluate((lease) => performance.now() + lease.remainingMs);

  await replica.commands.revoke("revoked");
  await page.waitForFunction((lease) => lease.signal.aborted, revoked);
  expect(
    await revoked.evaluate(({ signal, remainingMs }) => [signal.reason.cause.code, remainingMs]),
  ).toEqual(["notFound", 0]);

  await page.waitForFunction(
    ({ lease, endMs }) => lease.remainingMs > Math.max(0, endMs - performance.now()),
    { lease: kept, endMs: firstEndMs + 1_000 },
  );
  await kept.evaluate((lease) => lease.release());
  expect(await kept.evaluate(({ signal }) => signal.reason.message)).toContain("released");
  expect(await replica.queries.ends()).toEqual(["kept released"]);

  const afterWork = await db.evaluate(async ({ commands, leases }) => {
    const runs: LeaseRun[] = [];
    await leases.workers.whileHeld("task", await commands.join({ name: "task" }), (run) => runs.push(run));
    return runs.map(({ signal, remainingMs }) => [signal.aborted, remainingMs]);
  });
  expect(afterWork).toEqual([[true, 0]]);
  expect(await replica.queries.ends()).toEqual(["kept released", "task released"]);
});

test.runIf(hasBrowser)("a call that waits behind six feeds names the browser's limit", async () => {
  const { origin, page } = await openPage();
  const { replica } = await startShop({ allowedOrigins: [origin], http: "127.0.0.1:0" });
  await addBundle(page, "shop-page.ts");
  const connect = `connectTo(["http://127.0.0.1:${replica.httpAddress?.port}"])`;
  const clients = await page.evaluateHandle<ShopPage[]>(`Array.from({ length: 6 }, () => ${connect})`);
  const message = await clients.evaluate(async (all) => {
    for (const { db } of all) await db.queries.note();
    await all[0]?.db.commands.note(1);
    await Promise.all(all.map(({ feed }) => feed.next()));
    return all[0]?.db.commands.note(2, { deadlineMs: 1_500 }).catch(String);
  });
  expect(message).toContain("six feeds");
});

test.runIf(hasBrowser)("a page learns what may keep it from a node", async () => {
  const { origin, page } = await openPage();
  // The browser reports the refusal on its console.
  page.removeAllListeners("console");
  const { replica } = await startShop({ http: "127.0.0.1:0" });
  await addBundle(page, "shop-page.ts");
  const failureAt = (scheme: string): Promise<string> =>
    page.evaluate(
      `connectTo(["${scheme}://127.0.0.1:${replica.httpAddress?.port}"], 1000).feed.next().catch(String)`,
    );
  await expect.poll(() => failureAt("http")).toContain(`allowedOrigins may lack ${origin}`);
  await expect.poll(() => failureAt("https")).toContain("may require a client certificate");
});

test.runIf(hasBrowser).each(["cut", "freeze"] as const)(
  "a page's calls and stream move to another node (%s)",
  async (fault) => {
    const { origin, page } = await openPage();
    const tokens = new Set<string | null>();
    const cluster = await startWordCluster({
      allowedOrigins: [origin],
      afterCommands({ node }, { requestHeader }): void {
        tokens.add(requestHeader.get("authorization"));
        if (cluster.runs.length === 2) cluster.nodes.find(({ id }) => id === node.id)?.link[fault]();
      },
    });
    await addBundle(page, "topics-page.ts");
    const urls = cluster.endpoints.map((address) => `http://${address}`);
    const topics = await page.evaluateHandle<TopicsPage>(`connectTo(${JSON.stringify(urls)})`);
    const seen = await topics.evaluate(async ({ client, words, rejectionOf }) => {
      const nextWord = async (): Promise<string> => (await words.next()).value.value.split(" ")[1];
      await client.create({ value: "a" });
      const first = await nextWord();
      const { value: count } = await client.touch({ value: "b" });
      await client.create({ value: "c" });
      const details = await client.create({ value: "!d" }).catch((error) => rejectionOf(error)?.details);
      return { count, details, words: [first, await nextWord(), await nextWord()] };
    });
    expect(seen).toEqual({ count: "2", details: { word: "!d", since: "7" }, words: ["a", "b", "c"] });
    expect([...tokens]).toEqual(["Bearer secret"]);
  },
);

test.runIf(hasBrowser).each([
  ["an own service by default", () => [], "topics.Topics/Create"],
  ["an own service that allows another origin", () => ["http://127.0.0.1"], "topics.Topics/Create"],
  ["the service for operators", (origin: string) => [origin], "raftnode.v1.TableService/ListTables"],
  ["a built-in service", (origin: string) => [origin], "raftnode.v1.RaftMetricsService/Metrics"],
])("a page cannot call %s", async (_, allowed, path) => {
  const { origin, page } = await openPage();
  // The browser reports the refusal on its console.
  page.removeAllListeners("console");
  const { leader, runs } = await startWordCluster({ allowedOrigins: allowed(origin) });
  const call = page.evaluate(
    (url) => fetch(url, { method: "POST", headers: { "content-type": "application/proto" } }),
    `http://${leader.link.address}/${path}`,
  );
  await expect(call).rejects.toThrow("Failed to fetch");
  expect(runs).toEqual([]);
});

test.each(["*", "null", "https://*.app.example", "https://app.example/"])(
  "%s is not accepted as an origin",
  async (origin) => {
    await expect(startWordCluster({ allowedOrigins: [origin] })).rejects.toThrow("allowedOrigins must be");
  },
);
