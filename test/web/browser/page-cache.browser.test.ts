// The streams of pages in Chromium's back/forward cache.

import { join } from "node:path";
import { build } from "esbuild";
import { expect, test } from "vitest";
import { oneAddress } from "../../database/client/job-nodes.js";
import { expose, MINE } from "../../database/client/jobs.js";
import { PROJECT_ROOT } from "../../support/source-files.js";
import { hasFullBrowser, useBrowser } from "./support/browser.js";
import { serveEmptyPage } from "./support/empty-page.js";
import { openViewsAt } from "./support/open-views.js";

const open = useBrowser({ hasPageCache: true });

test.runIf(hasFullBrowser)(
  "pages that were left hold no stream, and their views and feeds continue on each return",
  async () => {
    const origin = await serveEmptyPage();
    const { start } = await oneAddress();
    const { address: http } = await oneAddress();
    const { commands } = await start({
      allowedOrigins: [origin],
      http,
      expose: { ...expose, changes: { tables: ["jobs"], rowsOnly: true } },
    });
    const entryPoints = [join(PROJECT_ROOT, "test/web/browser/support/shop-page.ts")];
    const { outputFiles } = await build({ entryPoints, bundle: true, write: false, tsconfigRaw: {} });
    const page = await open(origin);
    // Playwright loses track of a page that returns from the cache.
    const session = await page.context().newCDPSession(page);
    const evaluate = async (expression: string): Promise<unknown> =>
      (await session.send("Runtime.evaluate", { expression, returnByValue: true })).result.value;
    const counts = (): Promise<unknown> => evaluate("[view.tables.jobs.size, changes]");

    for (let visit = 1; visit <= 6; visit += 1) {
      await page.addScriptTag({ content: outputFiles[0]?.text ?? "" });
      await page.evaluate(`(async () => {
      const db = connectDatabase({ endpoints: ["http://${http}"], deadlineMs: 60000 });
      view = await db.views.ofWorker(7);
      changes = 0;
      (async () => { for await (const _ of db.changes({ after: view.index })) changes += 1; })();
      await db.commands.write([["visit ${visit}", { worker: 7 }]]);
    })()`);
      await expect.poll(counts).toEqual([visit, 1]);
      await page.goto(`${origin}/${visit}`);
    }
    for (const returns of [1, 2]) {
      await expect.poll(() => openViewsAt(http)).toBe(0);
      await commands.write([[`return ${returns}`, MINE]]);
      await evaluate("history.back()");
      await expect.poll(counts).toEqual([6 + returns, 1 + returns]);
      await evaluate("history.forward()");
    }
  },
);
