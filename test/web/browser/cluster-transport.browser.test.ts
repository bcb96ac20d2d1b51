// Tests `clusterTransport` and `allowedOrigins` in Chromium, from a page of another origin.

import { once } from "node:events";
import { createServer } from "node:http";
import { join } from "node:path";
import { build } from "esbuild";
import { expect, onTestFinished, test } from "vitest";
import { startWordCluster } from "../../server/services/word-cluster.js";
import { freePorts } from "../../support/ports.js";
import { PROJECT_ROOT } from "../../support/source-files.js";
import { hasBrowser, useBrowser } from "./support/browser.js";
import type { TopicsPage } from "./support/topics-page.js";

const open = useBrowser();

async function openPage() {
  const [port] = await freePorts(1);
  const server = createServer((_, response) => response.setHeader("content-type", "text/html").end("<p>"));
  await once(server.listen(port, "127.0.0.1"), "listening");
  onTestFinished(() => server.close().closeAllConnections());
  const origin = `http://127.0.0.1:${port}`;
  return { origin, page: await open(origin) };
}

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
    const entryPoints = [join(PROJECT_ROOT, "test/web/browser/support/topics-page.ts")];
    const { outputFiles } = await build({ entryPoints, bundle: true, write: false, tsconfigRaw: {} });
    await page.addScriptTag({ content: outputFiles[0]?.text ?? "" });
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
