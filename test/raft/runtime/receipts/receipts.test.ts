// The receipts of one node, on a store in memory: their retention, their limits, and their way through a snapshot.

import { Readable } from "node:stream";
import { text } from "node:stream/consumers";
import { describe, expect, test } from "vitest";
import { newNormalEntry } from "../../../../src/raft/core/messages.js";
import { machineChunks, withoutSection } from "../../../../src/raft/runtime/receipts/receipt-section.js";
import { Receipts } from "../../../../src/raft/runtime/receipts/receipts.js";
import { digestOf, tagOf } from "../../../../src/raft/runtime/receipts/tag.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";
import { MemoryReceipts } from "../../../../src/testing/memory-log.js";
import { finish } from "../../../../src/util/work.js";
import { collect } from "../../../support/iteration.js";

const MINUTE = 60_000;
const HOUR = 60 * MINUTE;

const tagFor = (key: string): Uint8Array => tagOf(key, digestOf("request"), key.startsWith("short"));

class Node {
  readonly store: MemoryReceipts;
  readonly receipts: Receipts;
  readonly isWhole: boolean;

  /** @param earlier the run that has crashed */
  constructor(
    readonly clock = new ManualClock(),
    earlier?: Node,
  ) {
    this.store = new MemoryReceipts(async () => this.store.takeChanges()(), earlier?.store);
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
    const large = new Uint8Array(12 * 1024 * 1024);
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
    const body = await sender.snapshot(5);
    body.write("R", body.indexOf("result"));
    await expect(receiver.receipts.import(5n, inChunks(body, 100))).rejects.toThrow("damaged");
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

test("the many small pages of a group with rare keys are imported in several batches", async () => {
  const count = 2_500;
  const sender = new Node();
  for (let index = 1; index <= count; index += 1) {
    const entry = newNormalEntry(1n, BigInt(index), Buffer.from("command"));
    sender.receipts.applied({ ...entry, context: tagFor(`key ${index}`) }, undefined);
    sender.receipts.seal();
  }
  const countsAtFlush: number[] = [];
  const store: MemoryReceipts = new MemoryReceipts(async () => {
    countsAtFlush.push(receipts.count);
    store.takeChanges()();
  });
  const receipts: Receipts = new Receipts(store, sender.clock);
  await receipts.import(BigInt(count), Readable.from([await sender.snapshot(count)]));
  expect(receipts.count).toBe(count);
  expect(countsAtFlush.filter((each) => each > 0 && each < count)).not.toEqual([]);
});
