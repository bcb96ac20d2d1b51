import type { Page } from "playwright-core";
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { PlacementClient } from "../../../src/store/client/client.js";
import { clientOf } from "../../support/client.js";
import { hasBrowser, useBrowser } from "./support/browser.js";
import { type ConsoleCluster, startConsoles } from "./support/console-cluster.js";

const open = useBrowser();

const link = (page: Page, name: string) => page.getByRole("link", { name, exact: true });
const button = (page: Page, name: string) => page.getByRole("button", { name, exact: true });

describe.runIf(hasBrowser)("the keys page", () => {
  let client: PlacementClient;
  let url: ConsoleCluster["url"];
  let cluster: ConsoleCluster["cluster"];

  /** The tests share one cluster and tolerate each other's keys. */
  beforeAll(async () => {
    ({ url, cluster } = await startConsoles(afterAll));
    client = new PlacementClient({ endpoints: cluster.endpoints, deadlineMs: 15_000 });
  });
  afterAll(() => client.close());

  test("creates, edits and deletes a key by keyboard, and detects a conflicting edit", async () => {
    const page = await open(url(1n, "keys"));
    // The list of recent changes also shows values once it has loaded.
    const value = (text: string) => page.locator("pre").getByText(text);
    await page.getByText("The store is empty.").waitFor();
    await button(page, "New").press("Enter");
    await page.keyboard.type("config/shop");
    await page.keyboard.press("Tab");
    await page.keyboard.type('{"vat":19}');
    await button(page, "Save").press("Enter");
    await value('"vat": 19').waitFor();
    expect((await client.get("config/shop"))?.text).toBe('{"vat":19}');

    await button(page, "Edit").press("Enter");
    await client.set("config/shop", "from another client\r\n");
    await page.keyboard.type("mine");
    await button(page, "Save").press("Enter");
    await page.getByText("Another client has changed this key").waitFor();
    expect((await client.get("config/shop"))?.text).toBe("from another client\r\n");
    await button(page, "Cancel").press("Enter");
    await value("from another client").waitFor();
    await button(page, "Edit").press("Enter");
    await page.keyboard.press("Control+Home");
    await page.keyboard.type("Now ");
    await button(page, "Save").press("Enter");
    await value("Now from another client").waitFor();
    expect((await client.get("config/shop"))?.text).toBe("Now from another client\r\n");
    await page.getByText("Recent changes").press("Enter");
    await page.getByText('{"vat":19}').waitFor();

    await button(page, "Delete").press("Enter");
    await page.getByRole("dialog").getByRole("button", { name: "Cancel" }).press("Enter");
    // The browser tells the page of the closing only in its next frame, and a key press before that opens nothing.
    await page.locator("dialog").waitFor({ state: "detached" });
    // Focus returns to the button that opened the dialog.
    await page.locator("button:focus", { hasText: "Delete" }).press("Enter");
    await page.getByRole("dialog").getByRole("button", { name: "Delete" }).press("Enter");
    await page.getByText("The store is empty.").waitFor();
    expect(await client.get("config/shop")).toBeUndefined();
  });

  test("drops a deleted key from the search and the view, and blames no client for a lease that has ended", async () => {
    await client.set("fleeting/plain", "one");
    const lease = await client.grantLease({ ttlMs: 600_000 });
    await client.set("fleeting/leased", "two", { leaseId: lease.id });
    const page = await open(url(1n, "keys"));
    await page.getByLabel("Search keys").fill("fleeting");
    await link(page, "fleeting/plain").click();
    await page.locator("pre").getByText("one").waitFor();
    await client.set("fleeting/plain", "newer");
    await page.getByText("This key has been written again.").waitFor();
    await client.delete("fleeting/plain");
    await page.getByText("There is no such key.").waitFor();
    await page.getByText("1 key found").waitFor();
    expect([await link(page, "fleeting/plain").count(), await button(page, "Edit").count()]).toEqual([0, 0]);

    await link(page, "fleeting/leased").click();
    await button(page, "Edit").click();
    await page.getByRole("textbox", { name: "Value" }).fill("mine");
    await lease.revoke();
    await button(page, "Save").click();
    await page.getByText("The lease of this key has ended").waitFor();
    await button(page, "Cancel").click();
  });

  test("a search shows a key that another client creates afterwards", async () => {
    const page = await open(url(1n, "keys"));
    await page.getByText("listening").waitFor();
    await page.getByLabel("Search keys").fill("latecomer");
    await page.getByText(/^0 keys found( in \d+)?$/).waitFor();
    await client.set("the/latecomer", "here");
    await page.getByText(/^1 key found( in \d+)?$/).waitFor();
    expect(await page.locator("aside").getByRole("link").allTextContents()).toEqual(["the/latecomer"]);
  });

  test("renders markup in keys and values as text", async () => {
    const markup = `<img src=x onerror="alert('key')">`;
    await client.set(markup, `<script>alert("value")</script>${markup}`);
    await client.set("turned\u202egnp.exe", new Uint8Array([0, 255]));
    await client.set(" ", "blank key");
    const page = await open(url(2n, "keys"));
    await link(page, markup).click();
    await page.getByText(`<script>alert("value")</script>`).waitFor();
    await link(page, "turned\\u{202e}gnp.exe").click();
    await page.getByText("00000000  00 ff").waitFor();
    await link(page, "\\u{20}").click();
    await page.locator("pre").getByText("blank key").waitFor();
    expect(await page.locator("#page img[src=x]").count()).toBe(0);
  });

  test("shows changes live", async () => {
    const page = await open(url(1n, "keys"));
    await page.getByText("listening").waitFor();
    await client.set("a/b", "here it is");
    await page.getByText("here it is").waitFor();
    await client.delete("a/b");
    await page.getByText("deleted").waitFor();
  });

  test("resumes the watch after the node ends the stream", async () => {
    const page = await open(url(1n, "cluster"));
    // A node that shuts down ends its streams without an error.
    const ended = { contentType: "application/connect+proto", body: Buffer.from("\x02\0\0\0\x02{}") };
    await page.route("**/*KvService/Watch", (route) => route.fulfill(ended), { times: 1 });
    let watches = 0;
    page.on("request", (request) => {
      if (request.url().endsWith("KvService/Watch")) watches += 1;
    });
    await link(page, "Keys").click();
    await page.getByText("listening").waitFor();
    await client.set("a/b", "after that");
    await page.getByText("after that").waitFor();
    await expect.poll(() => watches).toBeGreaterThan(1);
  });

  test("retries loading keys after a failed request", async () => {
    await client.set("one", "there again");
    const page = await open(url(1n, "cluster"));
    const failed: string[] = [];
    for (const call of ["Range", "Get"]) {
      await page.route(
        `**/*KvService/${call}`,
        (route) => {
          failed.push(call);
          return route.abort();
        },
        { times: 1 },
      );
    }
    await link(page, "Keys").click();
    await link(page, "one").click();
    await page.locator("pre").getByText("there again").waitFor();
    expect(failed).toEqual(["Range", "Get"]);
  });

  test("keeps unsaved edits while another key is viewed", async () => {
    await client.set("one", "first");
    await client.set("two", "second");
    const page = await open(url(1n, "keys"));
    const value = page.getByRole("textbox", { name: "Value" });
    await link(page, "one").click();
    await button(page, "Edit").click();
    await value.fill("first of all");
    await link(page, "two").click();
    await page.locator("pre").getByText("second").waitFor();
    await link(page, "one").click();
    await expect.poll(() => value.inputValue()).toBe("first of all");
    await button(page, "Save").click();
    await page.locator("pre").getByText("first of all").waitFor();

    await button(page, "New").click();
    await page.getByRole("textbox", { name: "Key" }).fill("three");
    await value.fill("third");
    await link(page, "one").click();
    await page.locator("pre").getByText("first of all").waitFor();
    await button(page, "New").click();
    await button(page, "Save").click();
    await page.locator("pre").getByText("third").waitFor();
    expect((await client.get("three"))?.text).toBe("third");
  });

  test("a save or delete can be retried after its response was lost", async () => {
    await client.set("doubt", "old");
    const page = await open(url(1n, "keys/doubt"));
    const loseResponse = (call: string) =>
      page.route(
        `**/*KvService/${call}`,
        async (route) => {
          await route.fetch();
          await route.abort();
        },
        { times: 1 },
      );
    const lost = page.getByText("The node does not respond. The outcome is unknown");
    await loseResponse("Set");
    await button(page, "Edit").click();
    await page.getByRole("textbox", { name: "Value" }).fill("new");
    await button(page, "Save").click();
    await lost.waitFor();
    expect((await client.get("doubt"))?.text).toBe("new");
    await page.getByRole("textbox", { name: "Value" }).fill("newer");
    await button(page, "Save").click();
    await page.locator("pre").getByText("newer").waitFor();

    await loseResponse("Delete");
    await button(page, "Delete").click();
    const sure = page.getByRole("dialog").getByRole("button", { name: "Delete" });
    await sure.click();
    await lost.waitFor();
    await page.getByText("There is no such key.").waitFor();
    expect(await client.get("doubt")).toBeUndefined();
  });

  test("the warning about stale data ends when a leader responds again", async () => {
    await client.set("outage", "as it was");
    const page = await open(url(1n, "keys"));
    await link(page, "outage").waitFor();
    await Promise.all([cluster.stopNode(2n), cluster.stopNode(3n)]);
    await link(page, "outage").click();
    await page.locator("pre").getByText("as it was").waitFor();
    const warning = page.getByText("this data may be stale");
    await warning.waitFor();
    await Promise.all([cluster.startNode(2n), cluster.startNode(3n)]);
    await warning.waitFor({ state: "detached" });
    expect(await button(page, "Edit").isEnabled()).toBe(true);
  });

  test("paginates a large store and searches keys by substring", async () => {
    const { cluster, url } = await startConsoles(onTestFinished, { nodes: 1 });
    const client = clientOf(cluster.endpoints);
    const folders = Array.from({ length: 300 }, (_, at) => `users/${String(at).padStart(4, "0")}`);
    const fill = async () => {
      for (let folder = folders.pop(); folder !== undefined; folder = folders.pop()) {
        const keys = Array.from({ length: 100 }, (_, at) => `${folder}/${at}`);
        await client.txn({ success: keys.map((key) => ({ kind: "set", key, value: "" })) });
      }
    };
    await Promise.all(Array.from({ length: 16 }, fill));
    const page = await open(url(1n, "keys"), { phone: true });
    let requests = 0;
    page.on("request", (request) => {
      if (request.url().endsWith("KvService/Range")) requests += 1;
    });
    await button(page, "users/").click();
    await button(page, "0099/").waitFor();
    expect(await button(page, "0100/").count()).toBe(0);
    await button(page, "Show more").click();
    await button(page, "0100/").click();
    await link(page, "42").click();
    await page.getByText("The value is empty.").waitFor();
    await link(page, "← All keys").click();
    const isOnScreen = () =>
      link(page, "42").evaluate((element) => {
        const { top, bottom } = element.getBoundingClientRect();
        return top > 0 && bottom <= innerHeight;
      });
    await expect.poll(isOnScreen).toBe(true);
    // Each request returns at most 200 keys.
    expect(requests).toBeLessThan(150);
    await page.getByRole("searchbox").fill("users");
    await page.getByText("There may be more").waitFor();
    await page.getByRole("searchbox").fill("0277/55");
    await link(page, "users/0277/55").click();
    await page.getByText("The value is empty.").waitFor();
  });
});

test.runIf(hasBrowser)(
  "the tree keeps its place, and follows its own and other clients' changes",
  async () => {
    const { cluster, url } = await startConsoles(onTestFinished, { nodes: 1 });
    const client = clientOf(cluster.endpoints);
    await Promise.all(Array.from({ length: 250 }, (_, at) => client.set(`key-${100 + at}`, "value")));
    const page = await open(url(1n, "keys"));
    const tree = page.locator("aside");
    const row = (name: string) => tree.getByRole("link", { name, exact: true });
    await button(page, "Show more").click();
    await row("key-280").click();
    const scrolled = await tree.evaluate(({ scrollTop }) => scrollTop);
    await button(page, "Delete").click();
    await page.getByRole("dialog").getByRole("button", { name: "Delete" }).click();
    await row("key-280").waitFor({ state: "detached" });
    expect([await tree.getByRole("link").count(), await tree.evaluate(({ scrollTop }) => scrollTop)]).toEqual(
      [200, scrolled],
    );

    await client.set("key-281a", "value");
    await client.delete("key-282");
    await page.getByLabel("Live changes").getByText("key-282").waitFor();
    await row("key-281a").waitFor();
    await row("key-282").waitFor({ state: "detached" });

    await button(page, "New").click();
    await page.getByLabel("Key", { exact: true }).fill("zone/last");
    await button(page, "Save").click();
    await row("last").waitFor();
    expect(await tree.getByRole("link").count()).toBe(201);
  },
);
