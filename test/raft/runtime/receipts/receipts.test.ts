// The receipts of one node, on a store in memory: their retention, their limits, and their way through a snapshot.

import { Readable } from "node:stream";
import { text } from "node:stream/consumers";
import { describe, expect, test } from "vitest";
import { newNormalEntry } from "../../../../src/raft/core/messages.js";
import { Page, PageBuilder } from "../../../../src/raft/runtime/receipts/page.js";
import {
  machineChunks,
  withoutSection,
  writeSection,
} from "../../../../src/raft/runtime/receipts/receipt-section.js";
import { Receipts } from "../../../../src/raft/runtime/receipts/receipts.js";
import { digestOf, tagOf } from "../../../../src/raft/runtime/receipts/tag.js";
import { ReceiptBudget } from "../../../../src/raft/shared/receipt-budget.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";
import { MemoryReceipts } from "../../../../src/testing/memory-log.js";
import { Random } from "../../../../src/testing/time/random.js";
import { finish } from "../../../../src/util/work.js";
import { collect } from "../../../support/iteration.js";

const MINUTE = 60_000;
const HOUR = 60 * MINUTE;
const MIB = 1024 * 1024;
/** The table of the keys with the long retention. */
const KEYS = 1;

const tagFor = (key: string): Uint8Array => tagOf(key, digestOf("request"), key.startsWith("short"));

class Store extends MemoryReceipts {
  /** Set before a write that a power cut follows. */
  losesDeletions = false;

  override discard(table: number, position: number): void {
    if (!this.losesDeletions) super.discard(table, position);
  }
}

class Node {
  readonly store: Store;
  readonly receipts: Receipts;
  readonly isWhole: boolean;

  /** @param earlier the run that has crashed */
  constructor(
    readonly clock = new ManualClock(),
    earlier?: Node,
    budget?: ReceiptBudget,
  ) {
    this.store = new Store(async () => this.store.takeChanges()(), earlier?.store, budget);
    this.receipts = new Receipts(this.store, clock);
    this.isWhole = finish(this.receipts.load());
    this.receipts.begin((error) => expect.fail(String(error)));
  }

  apply(index: number, key: string, result: Uint8Array = Buffer.from(key)): void {
    const entry = newNormalEntry(1n, BigInt(index), Buffer.from("command"));
    this.receipts.applied({ ...entry, context: tagFor(key) }, result);
  }

  indexOf(key: string): number | undefined {
    return this.receipts.find(tagFor(key))?.index;
  }

  keysPerPage(): number[] {
    return this.store.scan(KEYS, 0, Number.POSITIVE_INFINITY).map((bytes) => new Page(bytes).count);
  }

  async snapshot(index: number): Promise<Buffer> {
    const chunks: Uint8Array[] = [];
    await this.receipts.export(BigInt(index), async (chunk) => void chunks.push(chunk));
    return Buffer.concat([...chunks, Buffer.from("state")]);
  }
}

function inChunks(body: Buffer, bytes: number): AsyncIterable<Uint8Array> {
  const count = Math.ceil(body.length / bytes);
  return Readable.from(Array.from({ length: count }, (_, at) => body.subarray(at * bytes, (at + 1) * bytes)));
}

function pageOf(indexes: readonly number[]): Page {
  const builder = new PageBuilder();
  for (const index of indexes) builder.add(index, tagFor(`key ${index}`));
  return builder.toPage(0) ?? expect.fail();
}

async function sectionOf(pages: readonly Page[]): Promise<AsyncIterable<Uint8Array>> {
  const chunks: Uint8Array[] = [];
  const blocks = pages.map(({ bytes }) => Buffer.concat([Buffer.of(KEYS), bytes]));
  await writeSection(blocks, async (chunk) => void chunks.push(chunk));
  return Readable.from(chunks);
}

describe("a receipt", () => {
  test.each([
    { key: "long", retentionMs: 24 * HOUR },
    { key: "short", retentionMs: 10 * MINUTE },
  ])("with the $key retention expires after it, and leaves no timer", async ({ key, retentionMs }) => {
    const node = new Node();
    node.apply(5, key, new Uint8Array());
    await node.clock.advance(retentionMs);
    expect(node.indexOf(key)).toBe(5);
    await node.clock.advance(2_000);
    expect([node.indexOf(key), node.receipts.count]).toEqual([undefined, 0]);
    expect(new Node(undefined, node).receipts.count).toBe(0);
    await node.clock.advance(25 * HOUR);
    expect(node.clock.timerCount).toBe(0);
  });

  test("ages only while its node runs", async () => {
    const first = new Node();
    first.apply(5, "long");
    await first.clock.advance(20 * HOUR);
    await first.store.flush();
    const clock = new ManualClock();
    clock.jump(100 * HOUR);
    const second = new Node(clock, first);
    await clock.advance(4 * HOUR);
    expect(second.indexOf("long")).toBe(5);
    await clock.advance(HOUR);
    expect(second.indexOf("long")).toBeUndefined();
  });

  test("of a key that was used again outlives the first one", async () => {
    const node = new Node();
    node.apply(5, "short");
    await node.clock.advance(9 * MINUTE);
    node.apply(6, "short");
    expect(node.indexOf("short")).toBe(6);
    await node.clock.advance(2 * MINUTE);
    expect([node.indexOf("short"), node.receipts.count]).toEqual([6, 1]);
  });

  test("is found among thousands, also at an index after many restores", async () => {
    const first = new Node();
    const indexes = Array.from({ length: 5_000 }, (_, at) => 8e15 + at);
    for (const index of indexes) first.apply(index, `key ${index}`);
    await first.clock.advance(1_000);
    const samples = indexes.filter((index) => index % 25 === 0);
    for (const node of [first, new Node(undefined, first)]) {
      expect(samples.map((index) => node.indexOf(`key ${index}`))).toEqual(samples);
      expect(node.indexOf("another key")).toBeUndefined();
    }
  });

  test("outlives its result if the later results exceed 32 MiB", () => {
    const node = new Node();
    const large = new Uint8Array(12 * MIB);
    for (const index of [5, 6, 7]) node.apply(index, `key ${index}`, large);
    const kept = [5n, 6n, 7n, 8n].map((index) => node.receipts.resultAt(index));
    expect(kept.map((each) => (typeof each === "string" ? each : "kept"))).toEqual([
      "none",
      "kept",
      "kept",
      "pending",
    ]);
    expect(node.indexOf("key 5")).toBe(5);
  });
});

describe("a snapshot", () => {
  test.each([1, 7, 1_000])(
    "in chunks of %i bytes replaces the receipts with those up to its index",
    async (bytes) => {
      const [sender, receiver] = [new Node(), new Node()];
      for (const index of [5, 6, 7]) sender.apply(index, `key ${index}`);
      receiver.apply(4, "of another history");
      const body = await sender.snapshot(6);
      await receiver.receipts.import(6n, inChunks(body, bytes));
      for (const node of [receiver, new Node(undefined, receiver)]) {
        const keys = ["of another history", "key 5", "key 6", "key 7"];
        expect(keys.map((key) => node.indexOf(key))).toEqual([undefined, 5, 6, undefined]);
        expect(`${node.receipts.resultAt(6n)}`).toBe("key 6");
      }
      expect(await text(machineChunks(inChunks(body, bytes)))).toBe("state");
    },
  );

  test("carries the age of its receipts", async () => {
    const [sender, receiver] = [new Node(), new Node()];
    sender.apply(5, "long");
    await sender.clock.advance(20 * HOUR);
    await receiver.receipts.import(5n, inChunks(await sender.snapshot(5), 100));
    await receiver.clock.advance(4 * HOUR);
    expect(receiver.indexOf("long")).toBe(5);
    await receiver.clock.advance(MINUTE);
    expect(receiver.indexOf("long")).toBeUndefined();
  });

  test("with damaged receipts is refused, and the next start ignores the part that was stored", async () => {
    const [sender, receiver] = [new Node(), new Node()];
    sender.apply(5, "long", Buffer.from("result"));
    for (let index = 6; index <= 200; index += 1) sender.apply(index, `key ${index}`);
    const body = await sender.snapshot(200);
    body.write("R", body.indexOf("result"));
    await expect(receiver.receipts.import(200n, inChunks(body, 100))).rejects.toThrow("damaged");
    await receiver.store.flush();
    const restarted = new Node(undefined, receiver);
    expect([restarted.isWhole, restarted.indexOf("long")]).toEqual([false, undefined]);
  });

  test("without receipts changes none", async () => {
    const node = new Node();
    node.apply(5, "long");
    await node.receipts.import(9n, inChunks(Buffer.from("state"), 2));
    expect(node.indexOf("long")).toBe(5);
  });

  test("of a state that itself begins like receipts gives that state back", async () => {
    const node = new Node();
    node.apply(5, "long");
    const state = await node.snapshot(5);
    const chunks: Uint8Array[] = [];
    await withoutSection(async (chunk) => void chunks.push(chunk))(state);
    expect(Buffer.concat(await collect(machineChunks(Readable.from(chunks))))).toEqual(state);
  });
});

describe("pages", () => {
  const KEYS_PER_PAGE = 101;

  test.each([25, 1_000, 30_000])("are full if a key comes every %i ms", async (intervalMs) => {
    const node = new Node();
    for (let index = 1; index <= KEYS_PER_PAGE + 10; index += 1) {
      node.apply(index, `key ${index}`);
      await node.receipts.save();
      await node.clock.advance(intervalMs);
    }
    expect(node.keysPerPage()).toEqual([KEYS_PER_PAGE, 10]);
  });

  test("keep no key for more than an hour beyond its retention", async () => {
    const node = new Node();
    for (let index = 1; index <= 50; index += 1) {
      node.apply(index, `key ${index}`);
      await node.clock.advance(HOUR / 2);
    }
    await node.clock.advance(MINUTE);
    expect([node.indexOf("key 1"), node.indexOf("key 4")]).toEqual([undefined, 4]);
  });

  test("with one key each are merged by a start, and by an import", async () => {
    const old = new Node();
    const pages = Array.from({ length: 250 }, (_, at) => pageOf([at + 1]));
    old.apply(1, "key 1");
    await old.receipts.save();
    for (const page of pages) void old.store.put(KEYS, page.last, page.bytes);
    await old.store.flush();
    const [started, receiver] = [new Node(undefined, old), new Node()];
    await receiver.receipts.import(250n, await sectionOf(pages));
    for (const node of [started, receiver]) {
      await node.store.flush();
      expect(node.keysPerPage()).toEqual([KEYS_PER_PAGE, KEYS_PER_PAGE, 48]);
      expect([node.indexOf("key 1"), node.indexOf("key 250"), node.receipts.count]).toEqual([1, 250, 250]);
    }
  });

  test("of a snapshot count a key once if it is in two of them", async () => {
    const node = new Node();
    await node.receipts.import(3n, await sectionOf([pageOf([1, 2]), pageOf([1, 2]), pageOf([1, 2, 3])]));
    expect([node.keysPerPage(), node.receipts.count]).toEqual([[3], 3]);
  });

  test.each([1, 2, 3, 4])(
    "hold each key once through writes, snapshots and power cuts that undo deletions: seed %i",
    async (seed) => {
      const random = new Random(seed);
      const below = (limit: number): number => random.int(0, limit);
      let node = new Node();
      let last = 0;
      for (let step = 0; step < 60; step += 1) {
        const action = below(5);
        if (action === 0) node.store.losesDeletions = true;
        for (const end = last + below(70); last < end;) {
          last += 1;
          node.apply(last, `key ${last}`, Buffer.alloc(last % 50 === 0 ? 5_000 : last % 90, last));
          if (below(10) === 0) node.receipts.seal();
        }
        if (action <= 2) await node.receipts.save();
        if (action === 0) node = new Node(undefined, node);
        if (action === 3) {
          const body = await node.snapshot(last);
          node = new Node();
          await node.receipts.import(BigInt(last), inChunks(body, 10_000));
        }
        expect([node.receipts.count, node.receipts.resultCount]).toEqual([last, last]);
      }
      const indexes = Array.from({ length: last }, (_, at) => at + 1);
      expect(indexes.map((index) => node.indexOf(`key ${index}`))).toEqual(indexes);
      expect(indexes.map((index) => node.receipts.resultAt(BigInt(index)).length)).toEqual(
        indexes.map((index) => (index % 50 === 0 ? 5_000 : index % 90)),
      );
      await node.clock.advance(26 * HOUR);
      expect([node.receipts.count, node.keysPerPage(), node.store.budget.resultBytes]).toEqual([0, [], 0]);
    },
  );
});

describe("a result", () => {
  test("that would displace most others is not kept, and displaces none", () => {
    const node = new Node();
    node.apply(5, "small");
    node.apply(6, "large", new Uint8Array(33 * MIB));
    expect([`${node.receipts.resultAt(5n)}`, node.receipts.resultAt(6n)]).toEqual(["small", "none"]);
    expect(node.indexOf("large")).toBe(6);
  });

  test("is one copy for all retries", () => {
    const node = new Node();
    node.apply(5, "large", Buffer.alloc(MIB, 1));
    const first = node.receipts.resultAt(5n);
    expect(node.receipts.resultAt(5n) === first).toBe(true);
  });
});

describe("the budget of a process", () => {
  function groupsWith(budget: ReceiptBudget): readonly [Node, Node] {
    const clock = new ManualClock();
    return [new Node(clock, undefined, budget), new Node(clock, undefined, budget)];
  }

  test("drops the oldest results of any group, and none of their keys", async () => {
    const budget = new ReceiptBudget();
    budget.resize(3.5 * MIB);
    const [one, other] = groupsWith(budget);
    const writers = [one, other, one, other, other];
    for (const [at, node] of writers.entries()) {
      node.apply(at + 1, `key ${at + 1}`, new Uint8Array(MIB));
      await node.clock.advance(1_000);
    }
    const kept = (): boolean[] =>
      writers.map((node, at) => node.receipts.resultAt(BigInt(at + 1)) !== "none");
    expect(kept()).toEqual([false, false, true, true, true]);
    budget.resize(1.5 * MIB);
    expect(kept()).toEqual([false, false, false, false, true]);
    expect(writers.map((node, at) => node.indexOf(`key ${at + 1}`))).toEqual([1, 2, 3, 4, 5]);
  });

  test("counts the keys of all groups, until they expire or their group stops", async () => {
    const [one, other] = groupsWith(new ReceiptBudget());
    const { keysLeft } = one.receipts;
    one.apply(5, "short");
    other.apply(5, "long");
    await one.clock.advance(1_000);
    expect(keysLeft - one.receipts.keysLeft).toBe(2);
    await one.clock.advance(11 * MINUTE);
    expect(keysLeft - one.receipts.keysLeft).toBe(1);
    other.receipts.halt();
    expect(one.receipts.keysLeft).toBe(keysLeft);
  });
});
