import type { ConnectRouter } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { AccessService } from "../../../../src/gen/raftnode/access_pb.js";
import { type ConsolePage, openConsole } from "../support/console-page.js";
import { startStore } from "../support/console-store.js";
import { all, fire, nameOf, textOf } from "../support/dom.js";

/** Selects the format in which a value is shown. */
async function choose(page: ConsolePage, form: string): Promise<void> {
  const label = await page.until(() => all("label").find((element) => textOf(element) === form));
  all("input", label)[0]?.click();
}

test("shows a value as JSON, text or bytes", async () => {
  const { routes } = await startStore({ one: '{"a":1}' });
  const page = await openConsole(routes, "#/keys/one");
  const shown = (text: string) => page.until(() => all("pre").find((pre) => pre.textContent === text));
  await shown('{\n  "a": 1\n}');
  await choose(page, "Text");
  await shown('{"a":1}');
  await choose(page, "Bytes");
  await page.says("00000000  7b 22 61 22 3a 31 7d");
});

test("expands the tree to the key in the URL, and toggles folders on click", async () => {
  const { routes } = await startStore({ "a/b/deep": "1", "a/top": "2", "c/other": "3" });
  const page = await openConsole(routes, "#/keys/a%2Fb%2Fdeep");
  const links = () => all("aside").flatMap((aside) => all("a", aside).map(nameOf));
  await page.until(() => links().length === 2 || undefined);
  expect(links()).toEqual(["deep", "top"]);
  const isCurrent = (name: string) =>
    all("a").some((link) => nameOf(link) === name && link.getAttribute("aria-current") === "true");
  expect(["deep", "top"].filter(isCurrent), "the current links").toEqual(["deep"]);
  await page.press("c/");
  await page.until(() => links().includes("other") || undefined);
  await page.press("a/");
  await page.until(() => !links().includes("top") || undefined);
  expect(links()).toEqual(["other"]);
});

test("shows the history of a key and why it ends", async () => {
  const { routes, write, others } = await startStore({ often: "0" });
  for (let time = 1; time <= 10; time += 1) await write("often", `${time}`);
  await write("again", "old");
  await others.delete({ key: "again" });
  await write("again", "new");
  const page = await openConsole(routes, "#/keys/often");
  const unfold = async (key: string) => {
    location.hash = `#/keys/${key}`;
    const details = await page.until(() =>
      all("h2").some((element) => textOf(element) === key) ? all("details")[0] : undefined,
    );
    details.open = true;
  };
  await unfold("often");
  await page.says("These are the last 10.");
  expect(all("ol li")).toHaveLength(10);
  await unfold("again");
  await page.says("Before that, the key did not exist.");
  expect(all("code").map(textOf)).toEqual(["new"]);
  page.intercept((method, respond) =>
    method === "Range"
      ? Promise.resolve(Response.json({ code: "out_of_range", message: "forgotten" }, { status: 400 }))
      : respond(),
  );
  await unfold("often");
  await page.says("Earlier revisions are compacted.");
});

test("warns before an unsaved draft is lost, and discards drafts on logout", async () => {
  const { routes } = await startStore({ one: "first" });
  const page = await openConsole(routes, "#/keys/one");
  const asks = () => !fire(window, "beforeunload");
  await page.press("Edit");
  await page.says("Save");
  expect(asks()).toBe(false);
  await page.enter("Value", "mine");
  expect(asks()).toBe(true);
  await page.press("Cancel");
  expect(asks()).toBe(false);

  sessionStorage.setItem("placement-center-token", "t");
  await page.press("Edit");
  await page.enter("Value", "mine");
  location.hash = "#/leases";
  await page.press("Log out");
  await page.until(() => !asks() || undefined);
  location.hash = "#/keys/one";
  await page.says("first");
  expect(all("textarea")).toEqual([]);
});

test("a token limited to prefixes sees and creates only keys under them", async () => {
  const { routes, write } = await startStore({ "shop/a": "1", "users/b": "2" });
  const limited = (router: ConnectRouter) => {
    routes(router);
    router.service(AccessService, {
      whoAmI: () => ({ tokenName: "t", roles: ["client"], prefixes: ["shop/", "lock"] }),
    });
  };
  const page = await openConsole(limited, "#/keys");
  await page.says("Every change below shop/, lock is shown here from now on.");
  await page.until(() => all("a").find((element) => nameOf(element) === "a"));
  expect(all("a").map(nameOf)).not.toContain("users/");
  await write("users/c", "not for them");
  await page.enter("Search keys", "s");
  await page.says("1 key found in 1");
  expect(page.text()).not.toContain("not for them");
  await page.press("New");
  expect(await page.until(() => all("form input")[0]?.value)).toBe("shop/");
});
