// Runs the same PlacementClient usage tests against a three-node cluster and against MemoryPlacementCenter.

import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { PlacementClient } from "../../../src/store/client/client.js";
import { MemoryPlacementCenter } from "../../../src/testing.js";
import { TestCluster } from "../cluster.js";

interface Place {
  client(): PlacementClient;
}

const ending: (() => Promise<void>)[] = [];

const PLACES: Readonly<Record<string, () => Promise<Place>>> = {
  "three nodes": async () => {
    const { endpoints } = await TestCluster.start((end) => ending.push(end), 3);
    return { client: () => new PlacementClient({ endpoints, deadlineMs: 15_000 }) };
  },
  MemoryPlacementCenter: async () => {
    const center = new MemoryPlacementCenter();
    ending.push(() => center.close());
    return center;
  },
};

describe.each(Object.entries(PLACES))("%s", (_, open) => {
  let place: Place;
  let names = 0;

  beforeAll(async () => {
    place = await open();
  });
  afterAll(async () => {
    for (const end of ending.splice(0)) await end();
  });

  function newClient(): PlacementClient {
    const client = place.client();
    onTestFinished(() => client.close());
    return client;
  }

  /** Gives every test its own key prefix. */
  function setUp() {
    const whole = newClient();
    names += 1;
    const prefix = `case-${names}/`;
    return { whole, prefix, client: whole.namespace(prefix) };
  }

  test("rejects values that cannot be encoded", async () => {
    const client = newClient();
    const refused = { reason: "invalidArgument", outcome: "notApplied" };
    const error = await client.grantLease({ ttlMs: 10_000 / 3 }).catch((thrown: unknown) => thrown);
    expect(error).toMatchObject(refused);
    expect(JSON.stringify(error instanceof Error && error.cause)).toContain("ErrorDetail");
    const updates = client.watch({ key: "key" }, { fromRevision: -5n })[Symbol.asyncIterator]();
    await expect(updates.next()).rejects.toMatchObject(refused);
  });

  test("rejects undefined keys, ambiguous selections and malformed transactions", async () => {
    const { client } = setUp();
    await client.set("a", "1");
    const missing: { readonly name: string } = JSON.parse("{}");
    const { name } = missing;
    const both = { prefix: "a", end: "b" };
    const misspelt: object = { prefx: "b" };
    const halfMisspelt: object = { start: "a", ned: "b" };
    const compare = [{ key: "a", version: 1n, value: "2" }];
    const removal = { kind: "delete", key: "a" } as const;
    const mistakes: Readonly<Record<string, () => Promise<unknown>>> = {
      "key must be a string, got undefined": () => client.set(name, "1"),
      "prefix must be a string, got undefined": () => client.deleteRange({ prefix: name }),
      "start must be a string, got null": () => client.range(JSON.parse('{ "start": null }')),
      "not by { prefix, end }": () => client.deleteRange(both),
      "not by { prefx }": () => client.deleteRange(misspelt),
      "not by { start, ned }": () => client.deleteRange(halfMisspelt),
      "not version and value": () => client.txn({ compare, success: [{ kind: "delete", key: "a" }] }),
      'a relation must be equal, notEqual, less, greater, not ">"': () =>
        client.txn({ compare: [JSON.parse('{ "key": "a", "relation": ">", "exists": true }')], success: [] }),
      'a step must be set, delete, deleteRange, get or range, not "put"': () =>
        client.txn({ success: [JSON.parse('{ "kind": "put", "key": "a", "value": "2" }')] }),
      "ifModRevision is undefined": () => client.set("a", "2", Object({ ifModRevision: undefined })),
      "ifUnchangedSince is undefined": () =>
        client.deleteRange({ key: "a" }, Object({ ifUnchangedSince: undefined })),
      "no condition ifModRevison": () => client.delete("a", Object({ ifModRevison: 0n })),
      "no condition modRevision": () => client.delete("a", Object({ modRevision: 0n })),
      "no condition ifUnchangedSince": () => client.set("a", "2", Object({ ifUnchangedSince: 0n })),
      "must be an object, as in { ifModRevision }, but are 0n": () => client.set("a", "2", 0n as never),
      'has "notEqual" as its field op': () =>
        client.txn({ compare: [Object({ key: "a", value: "1", op: "notEqual" })], success: [removal] }),
      "has its conditions in compare": () =>
        client.txn({ success: [Object({ ...removal, ifModRevision: 0n })] }),
      "but no compares": () => client.txn(Object({ compares: compare, success: [removal] })),
      "compare is undefined": () => client.txn({ compare: undefined, success: [removal] }),
      "end is undefined": () => client.deleteRange({ start: "a", end: undefined }),
      "start is undefined": () =>
        client.txn({ success: [{ kind: "deleteRange", keys: { start: undefined, end: "b" } }] }),
      "limit must be 1 or higher, is 0": () => client.deleteRange({ prefix: "" }, { limit: 0 }),
    };
    for (const [message, call] of Object.entries(mistakes)) {
      const refusal = { reason: "invalidArgument", message: expect.stringContaining(message) };
      await expect(call(), message).rejects.toMatchObject(refusal);
    }
    const optional = { key: "a", version: 1n, modRevision: undefined };
    expect((await client.txn({ compare: [optional], success: [] })).succeeded).toBe(true);
    const shared = { ifUnchangedSince: undefined, leaseId: undefined, label: "mine" };
    expect((await client.set("a", "1", shared)).refused).toBe(false);
    expect((await client.txn(Object({ label: "mine", tags: ["x"] }))).succeeded).toBe(true);
    await expect(client.watch({ prefix: name }).next()).rejects.toThrow("prefix must be a string");
    expect(() => client.namespace(name)).toThrow("prefix must be a string");
    expect((await client.range({})).entries.map(({ key }) => key)).toEqual(["a"]);
  });

  test("values read as text, JSON or bytes from get, range, txn and watch", async () => {
    const { client } = setUp();
    await client.set("text", "grün");
    expect((await client.get("text"))?.text).toBe("grün");
    expect((await client.get("text"))?.value).toEqual(new Uint8Array(Buffer.from("grün")));
    const { revision } = await client.set("json", { retries: 3, hosts: ["a"] });
    expect((await client.get("json"))?.json()).toEqual({ retries: 3, hosts: ["a"] });
    expect((await client.get("json"))?.json((value) => Object.keys(Object(value)).length)).toBe(2);
    const { entries } = await client.range({ prefix: "" });
    expect(entries.map(({ key, text }) => [key, text])).toEqual([
      ["json", '{"retries":3,"hosts":["a"]}'],
      ["text", "grün"],
    ]);
    const { results } = await client.txn({
      compare: [{ key: "text", value: "grün" }],
      success: [
        { kind: "set", key: "number", value: 7 },
        { kind: "get", key: "json" },
      ],
    });
    expect(results[1]?.kind === "get" && results[1].entry?.json()).toEqual({ retries: 3, hosts: ["a"] });
    for await (const { changes } of client.watch({ key: "json" }, { fromRevision: revision })) {
      const [change] = changes;
      if (change?.kind !== "set") continue;
      expect(change.entry.json()).toEqual({ retries: 3, hosts: ["a"] });
      break;
    }
    const text = await client.get("text");
    expect(() => text?.json()).toThrow(/the value is not JSON: read its `text`/);
    for (const lost of [new Map([[1, 2]]), new ArrayBuffer(3), Number.NaN, { big: 1n }]) {
      await expect(client.set("lost", lost)).rejects.toMatchObject({ reason: "invalidArgument" });
    }
    expect(await client.exists("lost")).toBe(false);
  });

  test("a namespace adds its prefix to requests and strips it from responses", async () => {
    const { whole, prefix, client } = setUp();
    await whole.set(`${prefix.slice(0, -1)}.outside`, "");
    await whole.set(`${prefix.slice(0, -1)}0`, "behind");
    const inner = client.namespace("a/");
    const { revision } = await inner.set("1", "one");
    await inner.txn({ success: [{ kind: "set", key: "2", value: "two" }] });
    await client.set("b", "three");
    expect((await whole.get(`${prefix}a/1`))?.text).toBe("one");
    const keys = async (selection: Parameters<PlacementClient["range"]>[0]) =>
      (await client.range(selection)).entries.map(({ key }) => key);
    expect(await keys({})).toEqual(["a/1", "a/2", "b"]);
    expect(await keys({ start: "a/2" })).toEqual(["a/2", "b"]);
    expect(await keys({ end: "a/2" })).toEqual(["a/1"]);
    expect(await keys({ key: "b" })).toEqual(["b"]);
    const paged: string[] = [];
    for await (const { key } of inner.entries({ prefix: "" }, { limit: 1 })) paged.push(key);
    expect(paged).toEqual(["1", "2"]);
    const { results } = await inner.txn({
      compare: [{ key: "1", exists: true }],
      success: [
        { kind: "range", keys: {} },
        { kind: "delete", key: "1" },
      ],
    });
    expect(results[0]).toMatchObject({ kind: "range", entries: [{ key: "1" }, { key: "2" }] });
    const seen: string[] = [];
    for await (const { changes } of inner.watch({}, { fromRevision: revision, previousValues: true })) {
      for (const change of changes) seen.push(change.kind === "set" ? change.entry.key : `-${change.key}`);
      if (seen.length >= 3) break;
    }
    expect(seen).toEqual(["1", "2", "-1"]);
    const { deleted, entries } = await client.deleteRange({}, { previousEntries: true });
    expect([deleted, entries.map(({ key }) => key)]).toEqual([2, ["a/2", "b"]]);
    expect((await whole.get(`${prefix.slice(0, -1)}0`))?.text).toBe("behind");
    await expect(client.set("", "")).rejects.toThrow("key is empty");
  });

  test("locks, elections and leases are scoped to a namespace and end when it closes", async () => {
    const { whole, prefix, client } = setUp();
    const lock = await client.lock("job");
    const held = await whole.range({ prefix: `${prefix}job/` });
    expect(held.entries.map(({ key }) => key)).toEqual([`${prefix}${lock.key}`]);
    const guarded = { compare: [lock.held], success: [{ kind: "set", key: "done", value: "1" } as const] };
    expect(await client.txn(guarded)).toMatchObject({ succeeded: true });
    await lock.release();
    expect(await client.txn(guarded)).toMatchObject({ succeeded: false });

    const won = await client.campaign("leader", { address: "a:1" });
    for await (const leader of client.observe("leader")) {
      expect(leader?.json()).toEqual({ address: "a:1" });
      break;
    }
    await won.release();

    const lease = await client.grantLease({ ttlMs: 3_000 });
    await client.set("alive", "", { leaseId: lease.id });
    const { revision } = await client.set("other", "");
    await client.close();
    expect(lease.signal.aborted).toBe(true);
    for await (const { changes } of whole.watch(
      { key: `${prefix}alive` },
      { fromRevision: revision, progressIntervalMs: 100 },
    )) {
      if (changes.some(({ kind }) => kind === "delete")) break;
    }
    await expect(whole.set("late", "", { leaseId: lease.id })).rejects.toMatchObject({
      reason: "leaseNotFound",
    });
  });

  test("reads every page at a past revision, and rejects a future revision", async () => {
    const { client } = setUp();
    const keys = ["a", "b", "c"];
    for (const key of keys) await client.set(key, "old");
    const { revision } = await client.range({ prefix: "" });
    await client.set("a", "new");
    await client.delete("b");
    await client.set("d", "new");
    const seen: string[] = [];
    for await (const { key, text } of client.entries({ prefix: "" }, { revision, limit: 1 })) {
      seen.push(`${key} ${text}`);
    }
    expect(seen).toEqual(keys.map((key) => `${key} old`));
    const future = client.range({ prefix: "" }, { revision: revision + 1_000n });
    await expect(future).rejects.toMatchObject({ reason: "invalidArgument" });
  });

  test("closing a namespace ends its leases, but not its parent's or siblings'", async () => {
    const { whole, client } = setUp();
    const parts = [whole, client, client.namespace("inner/"), whole.namespace("other/")];
    const leases = await Promise.all(parts.map((part) => part.grantLease({ ttlMs: 60_000 })));
    const ended = () => ["whole", "part", "inner", "other"].filter((_, at) => leases[at]?.signal.aborted);
    await client.close();
    expect(ended()).toEqual(["part", "inner"]);
    await whole.close();
    expect(ended()).toEqual(["whole", "part", "inner", "other"]);
  });

  test("a closed client ends its watches and rejects new calls", async () => {
    const { whole, client } = setUp();
    const watch = client.watch({ prefix: "" });
    expect((await watch.next()).value).toMatchObject({ changes: [] });
    const next = watch.next();
    await whole.close();
    expect(await next).toMatchObject({ done: true });
    await expect(client.get("a")).rejects.toMatchObject({ outcome: "notApplied" });
  });

  test("reports the same reasons for requests that the store rejects", async () => {
    const { client } = setUp();
    await expect(client.set("k".repeat(20_000), "")).rejects.toMatchObject({ reason: "invalidArgument" });
    await expect(client.set("k", new Uint8Array(2 ** 21))).rejects.toMatchObject({ reason: "tooLarge" });
    const value = new Uint8Array(900_000);
    await expect(
      client.txn({ success: ["a", "b"].map((key) => ({ kind: "set", key, value })) }),
    ).rejects.toMatchObject({
      reason: "tooLarge",
      message: expect.stringContaining("a command may have at most 1638400 bytes"),
    });
    await expect(client.keepLease(404n)).rejects.toMatchObject({ reason: "leaseNotFound" });
    const { modRevision } = await client.set("k", "1");
    expect(await client.set("k", "2", { ifModRevision: 0n })).toMatchObject({ refused: true, modRevision });
    expect((await client.get("k"))?.text).toBe("1");
    // The request id leads to the details in the node's log.
    await expect(client.get("")).rejects.toMatchObject({
      requestId: expect.stringMatching(/^[0-9a-f]{16}$/),
    });
  });
});
