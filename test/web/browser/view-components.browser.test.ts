// The server and the components of docs/database/views.md, as printed: rendered by Node.js, hydrated in Chromium, on real processes.

import { execFile } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { build, transform } from "esbuild";
import type { Page, Request } from "playwright-core";
import { expect, test } from "vitest";
import { compileScript, parse } from "vue/compiler-sfc";
import { freePorts } from "../../support/ports.js";
import { startProcess } from "../../support/processes.js";
import { PROJECT_ROOT } from "../../support/source-files.js";
import type { TestProcess } from "../../support/test-process.js";
import { userProject } from "../../support/user-project.js";
import { hasBrowser, useBrowser } from "./support/browser.js";
import { serveEmptyPage } from "./support/empty-page.js";
import { openViewsAt } from "./support/open-views.js";

const open = useBrowser();

const COMPONENTS = `
import { createElement, StrictMode } from "react";
import { createSSRApp, h, ref, shallowRef } from "vue";
import InReact from "./in-react.tsx";
import InVue from "./in-vue.ts";

const reactPage = (props) => createElement(StrictMode, {}, props && createElement(InReact, props));
const vueProps = shallowRef(PROPS);
const vuePage = createSSRApp(() => vueProps.value && h(InVue, vueProps.value));
`;

const ON_SERVER = `
import { renderToString as renderReact } from "react-dom/server";
import { renderToString as renderVue } from "vue/server-renderer";

console.log("<main>" + renderReact(reactPage(PROPS)) + "</main><main>" + (await renderVue(vuePage)) + "</main>");
`;

/** `render` gives both components new props, or unmounts them. */
const IN_BROWSER = `
import { connectDatabase } from "raft-node/client";
import { hydrateRoot } from "react-dom/client";

const root = hydrateRoot(document.body.firstChild, reactPage(PROPS));
vuePage.mount(document.body.lastChild);
function render(props) {
  root.render(reactPage(props));
  vueProps.value = props;
}
Object.assign(globalThis, { connectDatabase, ref, render });
`;

interface Props {
  readonly endpoints: string;
  readonly id: number;
}

function snippetAfter(words: string): string {
  const [, rest = ""] = readFileSync(join(PROJECT_ROOT, "docs/database/views.md"), "utf8").split(words);
  return /```\w+\n(.*?)```/s.exec(rest)?.[1] ?? expect.fail(`the guide has no snippet after ${words}`);
}

async function startNode(folder: string, options: object): Promise<TestProcess> {
  const server = snippetAfter("`views-server.mts`").replace(
    "expose:",
    `...${JSON.stringify(options)}, expose:`,
  );
  const { code } = await transform(server, { loader: "ts" });
  return startProcess(["--input-type=module", "--eval", code], { cwd: folder });
}

async function bundle(folder: string, platform: "node" | "browser", props: Props): Promise<string> {
  const { descriptor } = parse(snippetAfter("With Vue:"));
  const isServer = platform === "node";
  const vue = { id: "broker", inlineTemplate: true, templateOptions: { ssr: isServer, ssrCssVars: [] } };
  const files = {
    "follow-broker.ts": snippetAfter("`follow-broker.ts`"),
    "in-react.tsx": snippetAfter("With React:"),
    "in-vue.ts": compileScript(descriptor, vue).content,
  };
  for (const [name, code] of Object.entries(files)) writeFileSync(join(folder, name), code);
  const { outputFiles } = await build({
    stdin: { contents: COMPONENTS + (isServer ? ON_SERVER : IN_BROWSER), resolveDir: folder },
    define: { PROPS: JSON.stringify(props) },
    platform,
    packages: isServer ? "external" : "bundle",
    bundle: true,
    format: "esm",
    jsx: "automatic",
    write: false,
    tsconfigRaw: {},
  });
  return outputFiles[0]?.text ?? "";
}

/** The client for Node.js refuses the page's URLs, so this fails if a component creates one. */
async function renderOnServer(folder: string, props: Props): Promise<string> {
  const args = ["--input-type=module", "--eval", await bundle(folder, "node", props)];
  const { stdout, stderr } = await promisify(execFile)(process.execPath, args, { cwd: folder });
  expect(stderr).toBe("");
  return stdout.trim();
}

/** Opens a page with both components for broker 7. Its nodes have not been started. */
async function openPage(nodeCount: number) {
  const folder = userProject("zod", "react", "react-dom", "vue");
  const origin = await serveEmptyPage();
  const listeners = (await freePorts(2 * nodeCount)).map((port) => `127.0.0.1:${port}`);
  const addresses = listeners.slice(0, nodeCount);
  const http = listeners.slice(nodeCount);
  const endpoints = http.map((address) => `http://${address}`).join();
  const html = await renderOnServer(folder, { endpoints, id: 7 });
  const page = await open(origin);
  await page.evaluate(`document.body.innerHTML = ${JSON.stringify(html)}`);
  await expectBoth(page, "Connecting");
  await page.addScriptTag({ type: "module", content: await bundle(folder, "browser", { endpoints, id: 7 }) });
  await page.waitForFunction("globalThis.render !== undefined");
  await page.evaluate(
    `void (db = ref(connectDatabase(${JSON.stringify({ endpoints, deadlineMs: 60_000 })})))`,
  );
  const start = (advertise: string, at: number): Promise<TestProcess> =>
    startNode(folder, {
      addresses,
      advertise,
      http: http[at],
      dataDir: `data/${at}`,
      allowedOrigins: [origin],
    });
  return {
    page,
    startNodes: (): Promise<TestProcess[]> => Promise.all(addresses.map(start)),
    openViews: (): Promise<number[]> => Promise.all(http.map(openViewsAt)),
    render: (id: number | undefined): Promise<void> =>
      page.evaluate(`render(${id === undefined ? undefined : JSON.stringify({ endpoints, id })})`),
    assign: (partition: number, owner: number): Promise<void> =>
      page.evaluate(`db.value.commands.assign(${JSON.stringify({ topic: "a", partition, owner })})`),
  };
}

function expectBoth(page: Page, text: string): Promise<void> {
  return expect.poll(() => page.locator("main").allTextContents()).toEqual([text, text]);
}

test.runIf(hasBrowser)(
  "the guide's React and Vue components follow a view through the death of nodes",
  async () => {
    const { page, startNodes, openViews, assign } = await openPage(3);
    const nodes = await startNodes();
    await expectBoth(page, "Live");

    // A client and a view also work inside a ref.
    await assign(0, 7);
    await expectBoth(page, "Livea/0");
    const inRef = `db.value.views.ofBroker(7).then(ref).then(async ({ value: view }) => {
    await view.sync();
    for await (const { rows } of view) return [rows.length, view.tables.partitions.size, view.isConnected, view.close()];
  })`;
    expect(await page.evaluate(inRef)).toEqual([1, 1, true, undefined]);

    await expect.poll(async () => (await openViews()).reduce((sum, count) => sum + count)).toBe(2);
    await nodes[(await openViews()).findIndex((count) => count > 0)]?.kill();
    await assign(1, 7);
    await expectBoth(page, "Livea/0a/1");

    await Promise.all(nodes.map((node) => node.kill()));
    await expectBoth(page, "Connectinga/0a/1");
    await startNodes();
    await assign(0, 8);
    await expectBoth(page, "Livea/1");
  },
);

test.runIf(hasBrowser)(
  "the guide's components close their views when they unmount or get new props, even while they open",
  async () => {
    const { page, startNodes, openViews, render, assign } = await openPage(1);
    await startNodes();
    await assign(0, 7);
    await assign(1, 8);
    await expectBoth(page, "Livea/0");

    await render(8);
    await expectBoth(page, "Livea/1");
    await expect.poll(openViews).toEqual([2]);

    // The requests get no response, so these views are still opening when their components unmount.
    const opening = new Set<Request>();
    page.on("requestfailed", (request) => opening.delete(request));
    await page.route("**/View", (route) => void opening.add(route.request()));
    await render(7);
    await expectBoth(page, "Connecting");
    await expect.poll(() => opening.size).toBe(2);
    await render(undefined);
    await expectBoth(page, "");
    await expect.poll(() => opening.size).toBe(0);
    await expect.poll(openViews).toEqual([0]);

    await page.unroute("**/View");
    await render(7);
    await expectBoth(page, "Livea/0");
    await expect.poll(openViews).toEqual([2]);
  },
);
