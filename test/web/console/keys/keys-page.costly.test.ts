// Tests the keys page against an in-memory store. Edits must not be lost, and must not overwrite the writes of other clients.

import { expect, test } from "vitest";
import { AccessService } from "../../../../src/gen/raftnode/access_pb.js";
import { KvService } from "../../../../src/gen/raftnode/kv_pb.js";
import { toConnectError } from "../../../../src/protocol/connect-errors.js";
import { ServiceError } from "../../../../src/raft/routing/errors.js";
import { type ConsolePage, openConsole, outOfReach } from "../support/console-page.js";
import { type ConsoleStore, startStore } from "../support/console-store.js";
import { all, nameOf, textOf } from "../support/dom.js";

async function openKeys(
  hash = "#/keys",
  entries: Readonly<Record<string, string>> = {},
): Promise<ConsoleStore & { readonly page: ConsolePage }> {
  const store = await startStore(entries);
  return { ...store, page: await openConsole(store.routes, hash) };
}

/** Fails the next call of this method. With `isDone`, the call takes effect and only its response is lost. */
function lose(page: ConsolePage, lost: string, isDone: boolean): void {
  page.intercept(async (method, respond) => {
    if (method !== lost) return respond();
    page.intercept(undefined);
    if (isDone) await respond();
    return outOfReach();
  });
}

test("creates, edits and deletes a key, and detects concurrent changes", async () => {
  const { page, textOf, write } = await openKeys();
  await page.says("The store is empty.");
  await page.press("New");
  await page.enter("Key", "config/shop");
  await page.enter("Value", '{"vat":19}');
  await page.press("Save");
  await page.says('"vat": 19');
  expect(await textOf("config/shop")).toBe('{"vat":19}');
  // Keyboard focus returns to where the editor was.
  expect(document.activeElement?.getAttribute("class")).toBe("opened");

  await page.press("Edit");
  await write("config/shop", "from another client\r\n");
  await page.enter("Value", "mine");
  await page.press("Save");
  await page.says("Another client has changed this key since you opened it.");
  expect(await textOf("config/shop")).toBe("from another client\r\n");
  await page.press("Cancel");
  await page.says("from another client");
  await page.press("Edit");
  await page.enter("Value", "now mine\n");
  await page.press("Save");
  await page.hides("Saving");
  expect(await textOf("config/shop")).toBe("now mine\r\n");
  const ranges = () => page.calls.filter((call) => call === "Range").length;
  await page.wait(100);
  const before = ranges();
  await page.press("Reload");
  await page.wait(100);
  // The history can be large, so it is loaded only when it is expanded.
  expect(ranges()).toBe(before);
  all("summary")[0]?.click();
  await page.says(
    /revision 3.*now mine.*revision 2.*from another client.*revision 1.*vat.*the store was empty/s,
  );

  await page.press("Delete");
  await write("config/shop", "newer");
  await page.press("Delete", "dialog");
  await page.says("Nothing was deleted.");
  await page.press("Cancel", "dialog");
  await page.says("newer");
  await page.press("Delete");
  await page.press("Delete", "dialog");
  await page.says("The store is empty.");
  expect(document.activeElement?.getAttribute("class")).toBe("opened");
  expect(await textOf("config/shop")).toBeUndefined();
});

test("a new key does not overwrite an existing one", async () => {
  const { page, textOf } = await openKeys("#/keys", { one: "first" });
  await page.press("New");
  await page.enter("Key", "one");
  await page.enter("Value", "another");
  await page.press("Save");
  await page.says("This key already exists.");
  expect(await textOf("one")).toBe("first");
  await page.press("Cancel");
  await page.press("New");
  expect(all("textarea")[0]?.value).toBe("");
});

test("a draft survives viewing another key, and saving keeps the lease", async () => {
  const { routes, others, textOf } = await startStore({ two: "second" });
  await others.grantLease({ leaseId: 7n, ttlMs: 60_000 });
  await others.set({ key: "one", value: Buffer.from("first"), leaseId: 7n });
  const page = await openConsole(routes, "#/keys");
  await page.press("one");
  await page.press("Edit");
  await page.enter("Value", "first of all");
  await page.press("two");
  await page.says("second");
  await page.press("one");
  await page.until(() => all("textarea")[0]?.value === "first of all" || undefined);
  await page.press("Save");
  await page.hides("Saving");
  expect(await textOf("one")).toBe("first of all");
  expect((await others.get({ key: "one" })).leaseId).toBe(7n);
});

test.each([true, false])(
  "a save or delete can be retried after no response (first attempt applied: %s)",
  async (isDone) => {
    const { page, textOf } = await openKeys("#/keys/doubt", { doubt: "old" });
    const away = "The node does not respond. The outcome is unknown";
    await page.press("Edit");
    await page.enter("Value", "new");
    lose(page, "Set", isDone);
    await page.press("Save");
    await page.says(away);
    await page.says(isDone ? "now has the value of revision 2: new" : "now has the value of revision 1: old");
    await page.enter("Value", "newer");
    await page.press("Save");
    await page.hides("Saving");
    await page.says("newer");
    expect(await textOf("doubt")).toBe("newer");

    await page.press("Delete");
    lose(page, "Delete", isDone);
    await page.press("Delete", "dialog");
    await page.says(away);
    if (isDone) await page.says("There is no such key.");
    else {
      await page.says("now has the value of revision 2: newer");
      await page.press("Delete");
      await page.press("Delete", "dialog");
    }
    await page.says("The store is empty.");
    expect(await textOf("doubt")).toBeUndefined();
  },
);

test("the editor is read-only while saving, and a late response does not navigate", async () => {
  const { page, textOf } = await openKeys("#/keys", { one: "first" });
  const late: (() => void)[] = [];
  page.intercept(async (method, respond) => {
    if (method === "Set") await new Promise<void>((resolve) => late.push(resolve));
    return respond();
  });
  await page.press("New");
  await page.enter("Key", "two");
  await page.enter("Value", "second");
  await page.press("Save");
  await page.says("Saving …");
  const [field] = all("textarea");
  expect(field?.readOnly).toBe(true);
  await page.press("one");
  await page.says("first");
  late.pop()?.();
  // The new key also appears in the tree.
  await page.until(() => all("a").find((element) => nameOf(element) === "two"));
  expect([location.hash, await textOf("two")]).toEqual(["#/keys/one", "second"]);

  // A user who returns to the key before the response arrives continues with the same draft.
  await page.press("Edit");
  await page.enter("Value", "better");
  await page.press("Save");
  await page.says("Saving …");
  await page.press("two");
  await page.says("second");
  await page.press("one");
  await page.until(() => all("textarea")[0]?.value === "better" || undefined);
  page.intercept(undefined);
  late.pop()?.();
  await page.wait(100);
  expect(await textOf("one")).toBe("better");
  await page.enter("Value", "best");
  await page.press("Save");
  await page.hides("Saving …");
  expect(await textOf("one")).toBe("best");
});

test("keeps loaded values and drafts visible while the node is unreachable", async () => {
  const { page } = await openKeys("#/keys/one", { one: "first", two: "second" });
  await page.says("first");
  page.intercept(outOfReach);
  await page.press("Reload");
  await page.says("The node does not respond.");
  expect(page.text()).toContain("first");
  const isDisabled = (name: string) => all("button").find((button) => nameOf(button) === name)?.disabled;
  expect(["Edit", "Delete"].filter(isDisabled), "the disabled buttons").toEqual(["Edit", "Delete"]);
  page.intercept(undefined);
  await page.press("Edit");
  await page.enter("Value", "better");
  page.intercept(outOfReach);
  await page.press("two");
  await page.says("The node does not respond.");
  await page.press("one");
  await page.until(() => all("textarea")[0]?.value === "better" || undefined);
  await page.press("Cancel");
});

test("warns a client of stale data without a leader, and then reads its own writes", async () => {
  const { page } = await openKeys("#/keys/one", { one: "as it was" });
  const late = new Set<string>();
  page.intercept(async (method, respond) => {
    if (!["Get", "Range"].includes(method) || late.has(method)) return respond();
    late.add(method);
    return Response.json({ code: "deadline_exceeded", message: "late" }, { status: 504 });
  });
  await page.says("as it was");
  await page.says("No leader has responded: this data may be stale.");
  expect(document.title).toBe("Keys · placement center");
  await page.press("Edit");
  await page.enter("Value", "newer");
  await page.press("Save");
  await page.hides("No leader has responded");
  await page.says("newer");
});

test("the change feed shows each change once, across a reconnect and a pause", async () => {
  const { page, others, write } = await openKeys("#/keys", { old: "not shown" });
  let cut = () => {};
  page.intercept(async (method, respond) => {
    const response = await respond();
    if (method !== "Watch" || response.body === null) return response;
    const wire = new TransformStream({
      start: (controller) => {
        cut = () => controller.error(new TypeError("network error"));
      },
    });
    return new Response(response.body.pipeThrough(wire), response);
  });
  const shown = () => all("ol li").map((element) => textOf(element).replace(/^.*· /, ""));
  await page.says("listening");
  await write("a", "one");
  await page.says("one");
  cut();
  await page.says("The node does not respond.");
  await others.delete({ key: "a" });
  await page.says("deleted");
  expect(shown()).toEqual(["3deleteda", "2setaone"]);
  await page.press("Pause");
  await write("b", "two");
  await page.wait(1_000);
  expect(shown()).toHaveLength(2);
  await page.press("Resume");
  await page.says("two");
  expect(shown()).toEqual(["4setbtwo", "3deleteda", "2setaone"]);
});

test("the change feed detects a silent connection loss and misses nothing", async () => {
  const { page, write } = await openKeys();
  let [watches, silent] = [0, 0];
  page.intercept(async (method, respond) => {
    const response = await respond();
    if (method !== "Watch" || response.body === null) return response;
    watches += 1;
    const own = watches;
    const wire = new TransformStream({
      transform: (chunk, controller) => {
        if (own !== silent) controller.enqueue(chunk);
      },
    });
    return new Response(response.body.pipeThrough(wire), response);
  });
  await page.says("listening");
  silent = 1;
  await write("a", "while disconnected");
  await page.says("The node has sent nothing for 25 s.");
  await page.says("while disconnected");
  expect(watches).toBe(2);
  // The exact time of the first write is unknown.
  await write("b", "and now");
  await page.says("and now");
  const [now, missed] = all("ol li") ?? [];
  expect([now?.textContent, missed?.textContent]).toEqual([
    expect.stringMatching(/^\d.* · 2setband now$/),
    expect.stringMatching(/^before \d.* · 1seta/),
  ]);
});

test("the change feed reports changes that were compacted", async () => {
  const requested: bigint[] = [];
  const noLeaderHint = { leaderId: undefined, leaderAddress: undefined };
  const page = await openConsole((router) => {
    router.service(AccessService, { whoAmI: () => ({ roles: ["client"] }) });
    router.service(KvService, {
      range: () => ({}),
      watch: async function* ({ fromRevision }, { signal }) {
        requested.push(fromRevision);
        if (fromRevision === 8n)
          throw toConnectError(new ServiceError("compacted", "too long ago"), "read", noLeaderHint);
        yield { revision: 7n };
        // The first stream ends, as it does when the node stops.
        if (requested.length > 1) await new Promise((resolve) => signal.addEventListener("abort", resolve));
      },
    });
  }, "#/keys");
  await page.says("are missing, because they were compacted.");
  await page.says("listening");
  expect(requested).toEqual([0n, 8n, 0n]);
});

test("shows a key as soon as the node is reachable again", async () => {
  const { page } = await openKeys("#/keys/one", { one: "there again" });
  page.intercept((method, respond) => (method === "Get" ? outOfReach() : respond()));
  await page.says("The node does not respond.");
  page.intercept(undefined);
  await page.says("there again");
});

test("paginates keys and debounces the search", async () => {
  const { page, writeAll } = await openKeys("#/operate");
  await page.says("listening");
  await writeAll(Array.from({ length: 150 }, (_, at) => `key-${at + 100}`));
  location.hash = "#/leases";
  await page.hides("listening");
  location.hash = "#/keys";
  const links = () => all("aside a");
  await page.until(() => links().length === 100 || undefined);
  await page.press("Show more");
  await page.until(() => links().length === 150 || undefined);
  const before = page.calls.length;
  for (const text of ["K", "KE", "KEY-24"]) await page.enter("Search keys", text);
  await page.says("10 keys found in 150");
  expect([links().length, page.calls.length - before]).toEqual([10, 1]);
  await page.press("key-242");
  await page.says("The value is empty.");
  await page.enter("Search keys", " ");
  await page.until(() => links().length === 100 || undefined);
});

test("reloading shows the keys that other clients have added or deleted", async () => {
  const { page, write, others } = await openKeys("#/keys", { "a/one": "1", two: "2" });
  const names = () => all("aside").flatMap((aside) => all("a", aside).map(nameOf));
  await page.press("a/");
  await page.until(() => names().length === 2 || undefined);
  await write("a/new", "3");
  await others.delete({ key: "two" });
  await page.press("Reload the keys");
  await page.until(() => names().includes("new") || undefined);
  await page.until(() => !names().includes("two") || undefined);
  expect(names()).toEqual(["new", "one"]);

  await page.enter("Search keys", "e");
  await page.says("2 keys found in 2");
  await page.press("a/new");
  await page.press("Delete");
  await page.press("Delete", "dialog");
  await page.says("1 key found");
});

test("a search does not present old results as complete, and resumes after an outage", async () => {
  const { page } = await openKeys("#/keys", { one: "1", two: "2", tree: "3" });
  await page.enter("Search keys", "t");
  await page.says("2 keys found in 3");
  await page.hides("…");
  page.intercept((method, respond) => (method === "Range" ? outOfReach() : respond()));
  await page.enter("Search keys", "on");
  await page.says("2 keys found in 3 …");
  await page.says("The node does not respond.");
  expect(all("aside a")).toEqual([]);
  page.intercept(undefined);
  await page.says("1 key found in 3");
});

test("truncates a long value between characters", async () => {
  const { page } = await openKeys("#/keys/long", { long: `a${"é".repeat(40_000)}` });
  await page.says("These are the first 64 KiB of 78.1 KiB.");
  expect(all("pre")[0]?.textContent).toBe(`a${"é".repeat(32_767)}`);
});

test.each([
  [undefined, "x".repeat(256 * 1_024)],
  ["it is larger than 256 KiB", "x".repeat(256 * 1_024 + 1)],
  ["a text field would change its line ends", "mixed\r\nends\n"],
  ["it is not text", "\0"],
])("says why a value cannot be edited: %s", async (why, value) => {
  const { page } = await openKeys("#/keys/one", { one: value });
  const edit = await page.until(() => all("button").find((button) => nameOf(button) === "Edit"));
  expect([edit.disabled, /because (.*?)\./.exec(page.text())?.[1]]).toEqual([why !== undefined, why]);
});

test("a change within a folder costs one request, and an emptied folder disappears", async () => {
  const { page, write, others } = await openKeys("#/keys", { "a/1": "", "b/1": "" });
  await page.says("a/b/");
  await page.wait(1_000);
  const before = page.calls.length;
  await write("a/2", "");
  await write("a/2", "an update");
  await others.delete({ key: "a/1" });
  await page.wait(2_000);
  expect(page.calls.slice(before)).toEqual(["Range"]);
  await others.delete({ key: "a/2" });
  await page.until(() => textOf(all("aside ul")[0]) === "b/" || undefined);
});

test("a change beyond the loaded rows costs no request", async () => {
  const { page, write, writeAll } = await openKeys("#/operate");
  await writeAll(Array.from({ length: 101 }, (_, at) => `\uff21${at + 100}`));
  location.hash = "#/keys";
  await page.says("Show more");
  await page.wait(2_000);
  const before = page.calls.length;
  // The store sorts an emoji after U+FF21, and JavaScript before it.
  await write("🚀", "");
  await page.wait(2_000);
  expect(page.calls.slice(before)).not.toContain("Range");
  await page.press("Show more");
  await page.until(() => all("aside a").length === 102 || undefined);
});

test("the tree shows a key that was written between its listing and the start of the watch", async () => {
  const { page, write } = await openKeys("#/keys", { early: "" });
  const held: (() => void)[] = [];
  page.intercept(async (method, respond) => {
    if (method === "Watch") await new Promise<void>((resolve) => held.push(resolve));
    return respond();
  });
  await page.says("early");
  await write("between", "");
  held.pop()?.();
  await page.says("between");
});

test("the tree follows a store that changes faster than it loads", async () => {
  const { page, write } = await openKeys("#/keys/a", { a: "" });
  await page.press("a");
  // The editor makes no calls, so all that are counted are the tree's.
  await page.press("Edit");
  page.intercept(async (method, respond) => {
    if (method === "Range") await new Promise((resolve) => setTimeout(resolve, 1_000));
    return respond();
  });
  const before = page.calls.length;
  for (let at = 10; at < 60; at += 1) {
    await write(`key-${at}`, "");
    await page.wait(100);
  }
  expect(page.text()).toContain("key-30");
  expect(page.calls.length - before).toBeLessThan(6);
  await page.says("key-59");
});
