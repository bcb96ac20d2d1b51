import { expect, test } from "vitest";
import { openPage } from "../support/console-page.js";
import { startStore } from "../support/console-store.js";

const numbered = (prefix: string, count: number) =>
  Array.from({ length: count }, (_, at) => `${prefix}${String(at).padStart(4, "0")}`);

async function openListing(keys: readonly string[]) {
  const { routes, writeAll } = await startStore();
  await writeAll(keys);
  const page = await openPage(routes);
  const listing = await import("../../../../src/web/console/keys/listing.js");
  return { ...listing, page };
}

test("lists every key exactly once, level by level and page by page", async () => {
  const keys = [
    // A key with the same name as a folder, and keys that sort around that folder.
    "a",
    "a/",
    "a//b",
    "a-",
    "a0",
    "ä/ö",
    "\u{10ffff}/x",
    "z",
    ...numbered("many/", 100),
    ...numbered("more/", 101),
    ...numbered("deep/one/", 201),
    ...numbered("folders/", 101).map((folder) => `${folder}/x`),
  ];
  const { listLevel, page } = await openListing(keys);
  const { signal } = new AbortController();
  const walk = async (prefix: string): Promise<string[]> => {
    const found: string[] = [];
    for (let start: string | undefined = prefix; start !== undefined;) {
      const from = page.calls.length;
      const { rows, next }: Awaited<ReturnType<typeof listLevel>> = await listLevel(prefix, start, signal);
      expect(rows.length).toBe(next === undefined ? rows.length : 100);
      // The contents of folders are skipped, not loaded.
      expect(page.calls.length - from).toBeLessThanOrEqual(rows.length + 1);
      for (const { kind, name } of rows) found.push(...(kind === "key" ? [name] : await walk(name)));
      start = next;
    }
    return found;
  };
  const found = await walk("");
  expect(found).toHaveLength(keys.length);
  expect(new Set(found)).toEqual(new Set(keys));
});

test("a search ignores case, reports its progress and stops at 200 matches", async () => {
  const { search } = await openListing([
    ...numbered("users/Ann/", 199),
    ...numbered("users/bob/", 201),
    "other",
  ]);
  const last = async (prefix: string, text: string) => {
    let found: unknown;
    for await (const part of search(prefix, text, new AbortController().signal)) {
      found = { ...part, keys: part.keys.length };
    }
    return found;
  };
  expect(await last("", "aNN")).toEqual({ keys: 199, searched: 401, isDone: true, isCut: false });
  expect(await last("", "bob")).toMatchObject({ keys: 200, isDone: true, isCut: true });
  expect(await last("users/b", "users/")).toMatchObject({ keys: 200, searched: 201 });
  expect(await last("", "nobody")).toEqual({ keys: 0, searched: 401, isDone: true, isCut: false });
});
