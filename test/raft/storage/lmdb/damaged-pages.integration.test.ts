// Covers each kind of structural damage to an LMDB file. The audit rejects the file, while a plain read loses only the damaged
// part.

import { describe, expect, test } from "vitest";
import { LmdbFile, type TreeInfo } from "../../../../src/raft/storage/lmdb/lmdb-file.js";
import { findDatabase, type KeySpan, readTree } from "../../../../src/raft/storage/lmdb/lmdb-tree.js";
import { verifyLmdbFile } from "../../../../src/raft/storage/lmdb/lmdb-verify.js";
import { StorageFault } from "../../../../src/raft/storage/storage-fault.js";
import { openFiles } from "../../../support/open-files.js";
import {
  child,
  described,
  HandmadeFile,
  HEADER,
  KIND,
  LARGE_VALUE,
  LAST_PAGE,
  LETTERS,
  large,
  META,
  NODE,
  node,
  numbers,
  PAGE_BYTES,
  TRANSACTION,
} from "./handmade-file.js";

type Damage = (file: HandmadeFile) => unknown;

function saved(damage: Damage): Promise<string> {
  const file = new HandmadeFile();
  damage(file);
  return file.save();
}

describe("an audit", () => {
  const ignore = (): void => {};
  const verdictOn = (path: string, databases = ["letters"], optional?: ReadonlySet<string>) =>
    verifyLmdbFile(path, ignore, new Map(databases.map((name) => [name, ignore])), optional).then(
      () => "sound",
      (error: unknown) =>
        error instanceof StorageFault ? `${error.code} at ${error.key}: ${error.problem}` : error,
    );

  test("visits every record of a valid file and counts its pages", async () => {
    const path = await new HandmadeFile().save();
    const seen: string[] = [];
    const visitor = (name: string) => (key: Buffer, value: Buffer) => seen.push(`${name} ${key}=${value}`);
    const report = await verifyLmdbFile(path, visitor("root"), new Map([["letters", visitor("letter")]]));
    expect(seen).toEqual([
      "root record=R",
      ...["a=A", "b=BB", "c=C", "d=", "e=E", `f=${LARGE_VALUE}`].map((record) => `letter ${record}`),
    ]);
    expect(report).toEqual({
      fileBytes: (LAST_PAGE + 1) * PAGE_BYTES,
      pageBytes: PAGE_BYTES,
      usedPages: 12,
      freePages: 5,
      transaction: BigInt(TRANSACTION),
    });
  });

  test("requires exactly the expected databases, except optional ones", async () => {
    const path = await new HandmadeFile().save();
    expect(await verdictOn(path, [])).toBe('corrupt at "letters": there should be no such database');
    expect(await verdictOn(path, ["letters", "more"])).toBe('corrupt at "more": the database is missing');
    expect(await verdictOn(path, ["letters", "more"], new Set(["more"]))).toBe("sound");
    expect(openFiles(path)).toEqual([]);
  });

  test.each<[string, Damage]>([
    ["an empty database", (file) => file.letters({})],
    ["a list without free pages", (file) => file.free(numbers(0), numbers(1, 12, 7))],
    ["a free page range whose first page was reused", (file) => file.free(numbers(2, -2, 0), numbers(1, -2))],
    [
      "a branch key that is smaller than all keys of its child",
      (file) => file.branch(4, child("", 5), child("dd", 6)),
    ],
    ["a branch whose unused first key is set", (file) => file.branch(6, child("z", 9))],
    [
      "free pages beyond its end",
      (file) => Object.assign(file, { bytes: file.bytes.subarray(0, 12 * PAGE_BYTES) }),
    ],
  ])("accepts a file with %s", async (_, change) => {
    expect(await verdictOn(await saved(change))).toBe("sound");
  });

  const NOT_A_VALUE = "a leaf refers to it as the first page of a value, and it is not";
  const FOREIGN_TREE = "it describes a tree of a kind that this program does not write";
  const LETTERS_KEY = JSON.stringify("letters\0");
  const FREE_LIST = "the list of free pages";

  test.each<[string, string, Damage]>([
    ["the database letters", "it has no root, but is not empty", (file) => file.letters({ depth: 1 })],
    ["the database letters", "it has no root, but is not empty", (file) => file.letters({ entries: 1 })],
    ["the database letters", "it cannot be 0 pages deep", (file) => file.letters({ ...LETTERS, depth: 0 })],
    ["the database letters", "it cannot be 33 pages deep", (file) => file.letters({ ...LETTERS, depth: 33 })],
    ["the database letters", "it has 6 entries, not 5", (file) => file.letters({ ...LETTERS, entries: 5 })],
    ["page 7", "a leaf where a branch should be", (file) => file.letters({ ...LETTERS, depth: 4 })],
    ["page 5", "a branch where a leaf should be", (file) => file.letters({ ...LETTERS, depth: 2 })],
    ["page 6", "a branch without children", (file) => file.branch(6)],
    ["page 8", "it is used twice", (file) => file.branch(6, child("", 8))],
    ["page 3", "it is used twice", (file) => file.branch(6, child("", 3))],
    ["page 2", "it is used twice", (file) => file.branch(6, child("", 2))],
    ["page 1", "there is no such page", (file) => file.branch(6, child("", 1))],
    ["page 17", "there is no such page", (file) => file.branch(6, child("", LAST_PAGE + 1))],
    [`page ${2 ** 32 + 9}`, "there is no such page", (file) => file.branch(6, child("", 2 ** 32 + 9))],
    ["page 2", "it was written after the newest transaction", (file) => file.set(2, HEADER.transaction, 6)],
    ["page 3", "it was written after the newest transaction", (file) => file.set(3, HEADER.transaction, 6)],

    ["page 8", "its free space cannot lie between 5 and 468", (file) => file.set(8, HEADER.lower, 5)],
    ["page 8", "its free space cannot lie between 470 and 468", (file) => file.set(8, HEADER.lower, 470)],
    ["page 8", "its free space cannot lie between 4 and 490", (file) => file.set(8, HEADER.upper, 490)],
    ["page 8", "its nodes take 20 bytes, not 22", (file) => file.set(8, HEADER.upper, 466)],
    ["page 8", "node 0 cannot begin at 477", (file) => file.set(8, HEADER.firstNode, 477)],
    ["page 8", "node 0 cannot begin at 466", (file) => file.set(8, HEADER.firstNode, 466)],
    ["page 8", "node 0 cannot begin at 482", (file) => file.set(8, HEADER.firstNode, 482)],
    ["page 8", "node 0 reaches beyond the page", (file) => file.leaf(8, node("c", "C", NODE.plain, 2))],
    [
      "page 8",
      "node 0 reaches beyond the page",
      (file) => file.leaf(8, node("c", "C", NODE.plain, 2 ** 16 + 1)),
    ],

    [
      "page 8",
      "key 1 is not greater than the one before it",
      (file) => file.leaf(8, node("c", ""), node("c", "")),
    ],
    [
      "page 8",
      "its first key is smaller than its parent says",
      (file) => file.leaf(8, node("bb", ""), node("d", "")),
    ],
    [
      "page 9",
      "its first key is smaller than its parent says",
      (file) => file.leaf(9, node("dd", ""), large("f")),
    ],
    [
      "page 8",
      "its keys do not follow those of the previous page",
      (file) => file.branch(5, child("", 7), child("b", 8)),
    ],
    [
      "page 6",
      "its keys do not follow those of the previous page",
      (file) => file.branch(4, child("", 5), child("cc", 6)),
    ],

    ['"f"', "page 10: it is used twice", (file) => file.leaf(9, large("e"), large("f"))],
    ["page 10", NOT_A_VALUE, (file) => file.leaf(9, large("f", { transaction: 4 }))],
    [
      "page 10",
      NOT_A_VALUE,
      (file) => {
        file.leaf(9, large("f", { transaction: 6 }));
        file.set(10, HEADER.transaction, 6);
      },
    ],

    // This is the first page whose end offset is not a safe integer at the maximum page size.
    [
      LETTERS_KEY,
      `there is no page ${2 ** 38 - 1}`,
      (file) => file.letters({ ...LETTERS, root: 2 ** 38 - 1 }),
    ],
    [LETTERS_KEY, FOREIGN_TREE, (file) => file.letters({ ...LETTERS, flags: 4 })],
    [
      '"c"',
      "a value should be here, not a database",
      (file) => file.leaf(8, node("c", described({}), NODE.tree)),
    ],

    ["page 2", "key 0 has 4 bytes, not 8", (file) => file.leaf(2, node("four", numbers(0)))],
    [
      "page 2",
      "key 1 is not greater than the one before it",
      (file) => file.leaf(2, node(numbers(256), numbers(0)), node(numbers(255), numbers(0))),
    ],
    [
      "page 2",
      "key 1 is not greater than the one before it",
      (file) => file.leaf(2, node(numbers(255), numbers(0)), node(numbers(255), numbers(0))),
    ],
    [FREE_LIST, "it holds a tree", (file) => file.leaf(2, node(numbers(1), described({}), NODE.tree))],
    [FREE_LIST, "a record cannot hold -1 page numbers", (file) => file.free(numbers(), numbers(0))],
    [FREE_LIST, "a record cannot hold -2 page numbers", (file) => file.free(numbers(-2, 12), numbers(0))],
    [FREE_LIST, "a record cannot hold 2 page numbers", (file) => file.free(numbers(2, 12), numbers(0))],
    [FREE_LIST, "it lists pages 1 to 1, which do not exist", (file) => file.free(numbers(1, 1), numbers(0))],
    [
      FREE_LIST,
      "it lists pages 16 to 17, which do not exist",
      (file) => file.free(numbers(2, -2, 16), numbers(0)),
    ],
    ["page 2", "it is in use although listed as free", (file) => file.free(numbers(1, 2), numbers(0))],
    [
      "page 11",
      "it is in use although listed as free",
      (file) => file.free(numbers(0), numbers(3, 12, 0, 11)),
    ],

    ["meta page 0", "a page cannot have 256 bytes", (file) => file.setMeta(META.pageBytes, 256)],
    ["meta page 0", "a page cannot have 768 bytes", (file) => file.setMeta(META.pageBytes, 768)],
    [
      "meta page 0",
      "a page cannot have 65536 bytes",
      (file) => file.page(0).writeUInt32LE(65_536, META.pageBytes),
    ],
    [
      "meta page 1",
      "the two meta pages do not agree on the size of a page",
      (file) => file.set(1, META.pageBytes, 1024),
    ],
    ["meta page 0", "its last page cannot be 0", (file) => file.set(0, META.lastPage, 0)],
    ["meta page 0", FOREIGN_TREE, (file) => file.setMeta(META.mainTree, 8)],
    ["meta page 0", FOREIGN_TREE, (file) => file.setMeta(META.mainTree + 4, 4)],
    [
      "meta page 1",
      "transactions 0 and 5 cannot have followed one another",
      (file) => file.set(0, META.transaction, 0),
    ],
    [
      "meta page 1",
      "transactions 4 and 0 cannot have followed one another",
      (file) => file.set(1, META.transaction, 0),
    ],
  ])("rejects a file with damage at %s: %s", async (place, problem, damage) => {
    expect(await verdictOn(await saved(damage))).toBe(`corrupt at ${place}: ${problem}`);
  });

  test.each([1, 3])("rejects a file of data version %i", async (version) => {
    expect(await verdictOn(await saved((file) => file.setMeta(META.version, version)))).toBe(
      `version at meta page 0: this is an LMDB file of data version ${version}, this program reads version 2`,
    );
  });

  test.each([
    { bytes: PAGE_BYTES + 100, problem: "it ends before its two meta pages" },
    { bytes: 3 * PAGE_BYTES + 20, problem: "page 3 is beyond its end" },
    { bytes: 12 * PAGE_BYTES - 1, problem: "page 10 is beyond its end" },
  ])("rejects a file truncated to $bytes bytes", async ({ bytes, problem }) => {
    const path = await saved((file) => Object.assign(file, { bytes: file.bytes.subarray(0, bytes) }));
    await expect(verifyLmdbFile(path, ignore, new Map([["letters", ignore]]))).rejects.toMatchObject({
      code: "truncated",
      problem: `the file is too short (${bytes} bytes): ${problem}`,
    });
  });
});

test.each([
  { transactions: [4, 5], newest: 1 },
  { transactions: [6, 5], newest: 0 },
  { transactions: [0, 1], newest: 1 },
  { transactions: [0, 0], newest: 0 },
])("meta page $newest is used when the transactions are $transactions", async ({ transactions, newest }) => {
  const path = await saved((file) => {
    for (const [page, transaction] of transactions.entries()) {
      file.set(page, META.transaction, transaction);
      file.set(page, META.lastPage, 100 + page);
    }
  });
  const file = LmdbFile.open(path);
  file.close();
  expect(file.meta.lastPage).toBe(100 + newest);
});

describe("a plain read", () => {
  /** Returns the keys read from "letters", interleaved with the damage reports. */
  const read = async (damage: Damage, span?: KeySpan): Promise<string> => {
    const file = LmdbFile.open(await saved(damage));
    try {
      const tree: TreeInfo | undefined = findDatabase(file, "letters");
      if (tree === undefined) return "no database";
      const items = [...readTree(file, tree, span)].map((item) => {
        if (item.kind !== "damage") return item.kind === "tree" ? `tree ${item.key}` : item.key;
        return `[${item.key === undefined ? "" : `the value of ${item.key}, `}${item.place}: ${item.problem}]`;
      });
      return items.join(" ");
    } finally {
      file.close();
    }
  };
  const withoutF = (problem: string) => `a b c d e [the value of f, "f": ${problem}]`;
  const withF = (file: HandmadeFile, f: Buffer) => file.leaf(9, node("e", "E"), f);

  test.each<[string, Damage]>([
    ["a b c d e f", () => {}],
    ["", (file) => file.letters({})],
    [
      "no database",
      (file) => file.leaf(3, node("letters\0", "a value"), node("other\0", described({}), NODE.tree)),
    ],
    ["a b [page 8: it is marked as page 7] e f", (file) => file.set(8, HEADER.number, 7)],
    ["a b [page 8: it is of no known kind (flags 4)] e f", (file) => file.set(8, HEADER.kind, KIND.overflow)],
    [
      "a b [page 8: it is of no known kind (flags 6)] e f",
      (file) => file.set(8, HEADER.kind, KIND.leaf | KIND.overflow),
    ],
    ["a b [page 8: it cannot hold 245 nodes] e f", (file) => file.set(8, HEADER.lower, 490)],
    ["a b [page 8: node 0 reaches beyond the page] d e f", (file) => file.set(8, HEADER.firstNode, 482)],
    ["a b [page 8: node 0 reaches beyond the page] d e f", (file) => file.set(8, PAGE_BYTES - 4, 3)],
    ["[page 5: node 0 reaches beyond the page] c d e f", (file) => file.set(5, HEADER.firstNode, 482)],
    ["a b [page 7: it is used twice] e f", (file) => file.branch(5, child("", 7), child("c", 7))],
    ["a b [page 17: there is no such page] e f", (file) => file.branch(5, child("", 7), child("c", 17))],
    [
      "a b [page 8: a node is of no known kind (flags 4)] e f",
      (file) => file.leaf(8, node("c", described({}), 4)),
    ],
    [
      "a b [page 8: a node is of no known kind (flags 2)] e f",
      (file) => file.leaf(8, node("c", "C", NODE.tree)),
    ],
    ["a b tree c e f", (file) => file.leaf(8, node("c", described({}), NODE.tree))],
    [
      'a b [the value of c, "c": its value reaches beyond the page] d e f',
      (file) => file.leaf(8, node("c", "C", NODE.plain, 2), node("d", "")),
    ],
    [
      'a b [the value of c, "c": its value reaches beyond the page] e f',
      (file) => file.leaf(8, node("c", numbers(10, 5), NODE.large, 1)),
    ],
    [
      withoutF("a value of 512 bytes cannot take the pages it claims"),
      (file) => withF(file, large("f", { pages: 1 })),
    ],
    [
      withoutF("a value of 512 bytes cannot take the pages it claims"),
      (file) => withF(file, large("f", { first: 2n ** 60n })),
    ],
    [withoutF("page 10: it is marked as page 11"), (file) => file.set(10, HEADER.number, 11)],
    [withoutF("page 10 does not begin a value"), (file) => file.set(10, HEADER.kind, KIND.leaf)],
    [withoutF("page 10: there is no such page"), (file) => file.setMeta(META.lastPage, 10)],
    [
      withoutF("page 10: there is no such page"),
      (file) => Object.assign(file, { bytes: file.bytes.subarray(0, 12 * PAGE_BYTES - 1) }),
    ],
  ])("reads: %s", async (found, damage) => {
    expect(await read(damage)).toBe(found);
  });

  test("stops following branches at the maximum depth", async () => {
    const found = await read((file) => {
      file.bytes = Buffer.concat([file.bytes], 100 * PAGE_BYTES);
      file.setMeta(META.lastPage, 99);
      file.branch(6, child("", 20));
      for (let page = 20; page < 99; page += 1) file.branch(page, child("", page + 1));
    });
    expect(found).toBe("a b c d [page 50: the tree is deeper than any tree can be]");
  });

  test.each([
    { from: "a", to: "b", found: "a b" },
    { from: "b", to: "c", found: "a b c d" },
    { from: "c", to: "d", found: "c d" },
    { from: "d", to: undefined, found: "c d e f" },
    { from: "e", to: "e", found: "e f" },
  ])("reads only the pages that may hold keys from $from to $to", async ({ from, to, found }) => {
    const span = { from: Buffer.from(from), to: to === undefined ? undefined : Buffer.from(to) };
    // The first key of a branch is ignored.
    expect(await read((file) => file.branch(5, child("z", 7), child("c", 8)), span)).toBe(found);
  });
});
