// The manual's configuration for a web page, in Chromium: what a visitor can do with the page's public token.

import { readFileSync } from "node:fs";
import { join } from "node:path";
import { build } from "esbuild";
import type { Page } from "playwright-core";
import { expect, test } from "vitest";
import { SECRET, startManualServer } from "../../database/client/manual-setup.js";
import { ownMethods } from "../../support/every-method.js";
import { hasBrowser, useBrowser } from "./support/browser.js";
import { serveEmptyPage } from "./support/empty-page.js";

const open = useBrowser();

/** Besides the list, a token of the role `client` may only find the cluster and ask who it is. */
const ALLOWED = /^(DatabaseService|AccessService)\/|^RaftMetricsService\/(Leader|Members)$/;
const METHODS = (await ownMethods())
  .filter(({ parent, name }) => !ALLOWED.test(`${parent.name}/${name}`))
  .map(({ parent, name, methodKind }) => ({
    path: `/${parent.typeName}/${name}`,
    isUnary: methodKind === "unary",
  }));

/** Calls every other built-in method from a page. Returns the distinct error codes, and `blocked` if CORS has stopped a call. */
async function callEverything(page: Page, baseUrl: string, token: string | undefined): Promise<string[]> {
  const results = await page.evaluate(
    async ({ baseUrl, methods, credentials }) => {
      const results: string[] = [];
      for (const { path, isUnary } of methods) {
        const headers = {
          ...credentials,
          "content-type": isUnary ? "application/json" : "application/connect+json",
        };
        const body = isUnary ? "{}" : "\0\0\0\0\x02{}";
        const response = await fetch(baseUrl + path, { method: "POST", headers, body }).catch(
          () => undefined,
        );
        const text = await response?.text();
        if (text === undefined) results.push("blocked");
        else if (response?.status === 404) results.push("unimplemented");
        else results.push(/"code":"(\w+)"/.exec(text)?.[1] ?? `${path}: ${text}`);
      }
      return results;
    },
    {
      baseUrl,
      methods: METHODS,
      credentials: token === undefined ? {} : { authorization: `Bearer ${token}` },
    },
  );
  return [...new Set(results)].filter((result) => result !== "unimplemented");
}

test.runIf(hasBrowser)(
  "a page that is set up by the manual runs its query but no command, and can reach no unlisted row, also through the console",
  async () => {
    const origin = await serveEmptyPage();
    const { folder, server, http, run } = await startManualServer(origin);
    const nodeUrl = `https://${http}`;
    const tokenOf = (name: string): string => readFileSync(join(folder, `${name}.token`), "utf8").trim();
    const token = tokenOf("page");
    const book = (caller: string) => run(caller, "call", "book", '{"seat":12,"name":"Ada"}');
    expect((await book("page")).notes).toContain("may not run the command book");
    expect((await book("worker")).status).toBe(0);
    // The test's CA is not installed in the browser.
    const page = await open(origin, { ignoreHTTPSErrors: true });
    const contents = readFileSync(join(folder, "page.mjs"), "utf8").replace("PAGE_TOKEN", token);
    const stdin = { contents, resolveDir: folder };
    const { outputFiles } = await build({
      stdin,
      bundle: true,
      format: "esm",
      write: false,
      tsconfigRaw: {},
    });
    const printed = page.waitForEvent("console", (message) => message.type() === "log");
    await page.addScriptTag({ type: "module", content: outputFiles[0]?.text ?? "" });
    expect((await printed).text()).toContain("Ada");

    // The browser reports each refusal on its console.
    page.removeAllListeners("console");
    expect(await callEverything(page, nodeUrl, token)).toEqual(["blocked"]);

    // A visitor can open the node's own address, where CORS does not apply.
    await page.goto(`${nodeUrl}/#/state/passwords`);
    await page.getByText("This node requires an access token.").waitFor();
    expect(await callEverything(page, nodeUrl, undefined)).toEqual(["unauthenticated"]);
    expect(await callEverything(page, nodeUrl, token)).toEqual(["permission_denied"]);
    const logIn = async (presented: string): Promise<void> => {
      await page.getByLabel("Token").fill(presented);
      await page.getByRole("button", { name: "Log in" }).click();
    };
    await logIn(token);
    await page.getByText("This token has no access here").waitFor();
    expect(await page.content()).not.toContain(SECRET);

    await page.getByRole("button", { name: "Log out" }).click();
    await logIn(tokenOf("me"));
    await page.getByText(SECRET).waitFor();
    expect(server.stderr).toBe("");
  },
);
