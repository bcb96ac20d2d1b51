// Runs the system's Chromium for browser tests.

import { existsSync } from "node:fs";
import { type Browser, type BrowserContextOptions, chromium, type Page } from "playwright-core";
import { afterAll, beforeAll, expect, onTestFinished } from "vitest";

const PLACES = [
  // It has the same engine, but no user interface, and needs half the CPU time.
  "/usr/bin/chromium-headless-shell",
  "/usr/bin/chromium",
  "/usr/bin/chromium-browser",
  "/usr/bin/google-chrome",
  "/Applications/Google Chrome.app/Contents/MacOS/Google Chrome",
];

/** If CHROMIUM is set and the browser is missing, the tests fail instead of being skipped. */
const path = process.env["CHROMIUM"] ?? PLACES.find((place) => existsSync(place));

/** The condition to pass to `test.runIf`. */
export const hasBrowser = path !== undefined;

/** The headless shell has no back/forward cache. */
const fullPath = path?.replace(/-headless-shell$/, "") ?? "";
export const hasFullBrowser = existsSync(fullPath);

const PHONE = { viewport: { width: 390, height: 844 }, isMobile: true, hasTouch: true };
const DEADLINE_MS = 60_000;

export interface PageOptions extends BrowserContextOptions {
  readonly phone?: boolean;
}

/** Launches one browser per test file. Returns a function that opens a page in a new session. */
export function useBrowser({
  hasPageCache = false,
} = {}): (url: string, options?: PageOptions) => Promise<Page> {
  let browser: Browser | undefined;
  beforeAll(async () => {
    if (path === undefined) {
      console.warn("no Chromium is installed: browser tests are skipped (set CHROMIUM to a browser's path)");
      return;
    }
    // Playwright turns the back/forward cache off.
    const ignoreDefaultArgs = hasPageCache ? ["--disable-back-forward-cache"] : [];
    const executablePath = hasPageCache ? fullPath : path;
    // The sandbox needs privileges that containers lack, and only our own pages are loaded.
    browser = await chromium.launch({ executablePath, ignoreDefaultArgs, args: ["--no-sandbox"] });
  });
  afterAll(() => browser?.close());
  return async (url, { phone = false, ...options } = {}) => {
    if (browser === undefined) throw new Error("there is no browser");
    const context = await browser.newContext({ ...(phone ? PHONE : {}), ...options });
    context.setDefaultTimeout(DEADLINE_MS);
    onTestFinished(() => context.close());
    const page = await context.newPage();
    const problems: string[] = [];
    page.on("pageerror", (error) => problems.push(error.message));
    // Console errors include violations of the content security policy.
    page.on("console", (message) => {
      if (message.type() === "error" && !message.text().startsWith("Failed to load resource"))
        problems.push(message.text());
    });
    page.on("dialog", (dialog) => {
      problems.push(`an injected script ran: ${dialog.message()}`);
      void dialog.dismiss();
    });
    onTestFinished(() => expect(problems).toEqual([]));
    await page.goto(url);
    return page;
  };
}
