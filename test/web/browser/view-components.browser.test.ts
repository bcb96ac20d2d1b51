// The server and the components of docs/database/views.md, as printed, on real processes and in Chromium.

import { mkdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { build, transform } from "esbuild";
import { expect, onTestFinished, test } from "vitest";
import { compileScript, parse } from "vue/compiler-sfc";
import { freePorts } from "../../support/ports.js";
import { PROJECT_ROOT } from "../../support/source-files.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { TestProcess } from "../../support/test-process.js";
import { hasBrowser, useBrowser } from "./support/browser.js";
import { serveEmptyPage } from "./support/empty-page.js";
import { openViewsAt } from "./support/open-views.js";

const open = useBrowser();

const MAIN = `
import { connectDatabase } from "raft-node/client";
import { createElement, StrictMode } from "react";
import { createRoot } from "react-dom/client";
import { createApp, ref } from "vue";
import InReact from "./in-react.tsx";
import InVue from "./in-vue.ts";

document.body.innerHTML = "<main></main><main></main>";
createRoot(document.body.firstChild).render(createElement(StrictMode, {}, createElement(InReact)));
createApp(InVue).mount(document.body.lastChild);
Object.assign(globalThis, { connectDatabase, ref });
`;

function snippetAfter(words: string): string {
  const [, rest = ""] = readFileSync(join(PROJECT_ROOT, "docs/database/views.md"), "utf8").split(words);
  return /```\w+\n(.*?)```/s.exec(rest)?.[1] ?? expect.fail(`the guide has no snippet after ${words}`);
}

function projectFolder(): string {
  const folder = temporaryFolder();
  mkdirSync(join(folder, "node_modules"));
  symlinkSync(PROJECT_ROOT, join(folder, "node_modules/raft-node"));
  for (const name of ["zod", "react", "react-dom", "vue"])
    symlinkSync(join(PROJECT_ROOT, "node_modules", name), join(folder, "node_modules", name));
  return folder;
}

async function startNode(folder: string, options: object): Promise<TestProcess> {
  const server = snippetAfter("`views-server.mts`").replace(
    "expose:",
    `...${JSON.stringify(options)}, expose:`,
  );
  const { code } = await transform(server, { loader: "ts" });
  const node = new TestProcess(process.execPath, ["--input-type=module", "--eval", code], { cwd: folder });
  onTestFinished(() => node.kill());
  return node;
}

async function bundlePage(folder: string, client: object): Promise<string> {
  const { descriptor } = parse(snippetAfter("With Vue:"));
  const files = {
    "store.mts": snippetAfter("`store.mts`").replace("{ endpoints,", `{ ...${JSON.stringify(client)},`),
    "in-react.tsx": snippetAfter("With React:"),
    "in-vue.ts": compileScript(descriptor, { id: "partitions", inlineTemplate: true }).content,
  };
  for (const [name, code] of Object.entries(files)) writeFileSync(join(folder, name), code);
  const stdin = { contents: MAIN, resolveDir: folder };
  const { outputFiles } = await build({
    stdin,
    bundle: true,
    format: "esm",
    jsx: "automatic",
    write: false,
    tsconfigRaw: {},
  });
  return outputFiles[0]?.text ?? "";
}

test.runIf(hasBrowser)(
  "the guide's React and Vue components follow a view through the death of nodes",
  async () => {
    const folder = projectFolder();
    const origin = await serveEmptyPage();
    const listeners = (await freePorts(6)).map((port) => `127.0.0.1:${port}`);
    const addresses = listeners.slice(0, 3);
    const http = listeners.slice(3);
    const start = (at: number): Promise<TestProcess> =>
      startNode(folder, {
        addresses,
        advertise: addresses[at],
        http: http[at],
        dataDir: `data/${at}`,
        allowedOrigins: [origin],
      });
    const nodes = await Promise.all([0, 1, 2].map(start));
    const client = { endpoints: http.map((address) => `http://${address}`), deadlineMs: 60_000 };
    const page = await open(origin);
    const expectBoth = (text: string): Promise<void> =>
      expect.poll(() => page.locator("main").allTextContents(), { timeout: 60_000 }).toEqual([text, text]);
    const assign = (partition: number, owner: number): Promise<void> =>
      page.evaluate(`db.value.commands.assign(${JSON.stringify({ topic: "a", partition, owner })})`);
    await page.addScriptTag({ type: "module", content: await bundlePage(folder, client) });
    await expectBoth("Live");

    // A client and a view also work inside a ref.
    await page.evaluate(`void (db = ref(connectDatabase(${JSON.stringify(client)})))`);
    await assign(0, 7);
    await expectBoth("Livea/0");
    const inRef = `db.value.views.ofBroker(7).then(ref).then(async ({ value: view }) => {
    await view.sync();
    for await (const { rows } of view) return [rows.length, view.tables.partitions.size, view.isConnected, view.close()];
  })`;
    expect(await page.evaluate(inRef)).toEqual([1, 1, true, undefined]);

    const openViews = (): Promise<number[]> => Promise.all(http.map(openViewsAt));
    await expect.poll(async () => (await openViews()).sort()).toEqual([0, 0, 1]);
    await nodes[(await openViews()).indexOf(1)]?.kill();
    await assign(1, 7);
    await expectBoth("Livea/0a/1");

    await Promise.all(nodes.map((node) => node.kill()));
    await expectBoth("Reconnectinga/0a/1");
    await Promise.all([0, 1, 2].map(start));
    await assign(0, 8);
    await expectBoth("Livea/1");
  },
);
