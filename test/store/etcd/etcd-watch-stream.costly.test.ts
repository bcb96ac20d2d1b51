// Tests a watch stream as a whole: when it ends, which requests it rejects, and how its responses are split.

import { create, toBinary } from "@bufbuild/protobuf";
import { Code, ConnectError, createClient } from "@connectrpc/connect";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import {
  KV,
  RangeRequestSchema,
  ResponseHeaderSchema,
  Watch,
  type WatchRequest,
  WatchRequestSchema,
  WatchResponseSchema,
} from "../../../src/gen/etcd/rpc_pb.js";
import { WatchEventSchema } from "../../../src/gen/raftnode/kv_pb.js";
import { ownEncoding } from "../../../src/rpc/protocols/shared-encoding.js";
import { joined } from "../../../src/rpc/wire/byte-chain.js";
import { EtcdStore } from "../../../src/store/etcd/etcd-store.js";
import { etcdWatch, filterWatchRequest } from "../../../src/store/etcd/etcd-watch.js";
import { EventResponses } from "../../../src/store/etcd/etcd-watch-events.js";
import { finish } from "../../../src/util/work.js";
import { type MemoryNode, NOTHING, soon, startMemoryNode, turnsUntil } from "../memory-node.js";
import { directContext } from "./direct-call.js";
import { Outbox } from "./outbox.js";
import { Stream } from "./watch-stream.js";

const bytes = (text: string) => Uint8Array.from(Buffer.from(text));
const key = bytes("a");
const KIB = 1024;

async function start(headers: HeadersInit = {}) {
  const node = await startMemoryNode(onTestFinished);
  const kv = createClient(KV, node.transport);
  await kv.put({ key: bytes("other") });
  const open = () => {
    const stream = new Stream(node, headers);
    onTestFinished(() => stream.leave());
    return stream;
  };
  return { node, kv, open };
}

/** Advances time so that a watch that starts in the past begins to catch up. */
async function catchUp(node: MemoryNode): Promise<void> {
  await turnsUntil(() => node.held().timers > 0);
  await node.clock.advance(100);
}

describe("a half-closed stream", () => {
  test("still delivers changes", async () => {
    const { kv, open } = await start();
    const stream = open();
    stream.send({ case: "createRequest", value: { key } });
    stream.endRequests();
    expect(await stream.next()).toMatchObject({ created: true, header: { revision: 3n } });
    await kv.put({ key });
    expect((await stream.next()).events).toHaveLength(1);
  });

  test("ends when its only watch is rejected", async () => {
    const stream = (await start()).open();
    stream.send({ case: "createRequest", value: { key: bytes("b"), rangeEnd: key } });
    stream.endRequests();
    expect(await stream.next()).toMatchObject({
      canceled: true,
      cancelReason: "mvcc: watcher range is empty",
    });
    await expect(stream.next()).rejects.toThrow("the stream has ended");
  });

  test("ends when its only watch starts at a compacted revision", async () => {
    const { node, kv, open } = await start();
    await kv.compact({ revision: 3n });
    const stream = open();
    stream.send({ case: "createRequest", value: { key, startRevision: 2n } });
    stream.endRequests();
    await stream.next();
    const next = stream.next();
    await catchUp(node);
    const cancelReason = "etcdserver: mvcc: required revision has been compacted";
    expect(await next).toMatchObject({ canceled: true, compactRevision: 3n, cancelReason });
    await expect(stream.next()).rejects.toThrow("the stream has ended");
  });
});

describe("the Watch handler", () => {
  const creation = (rangeEnd = new Uint8Array()) =>
    create(WatchRequestSchema, { requestUnion: { case: "createRequest", value: { key, rangeEnd } } });
  const responsesTo = ({ parts }: MemoryNode, requests: AsyncIterable<WatchRequest>) =>
    etcdWatch(parts, new EtcdStore(parts))
      .watch(requests, directContext(Watch.method.watch))
      [Symbol.asyncIterator]();

  test("rejects a forbidden watch without ending the stream", async () => {
    const { node } = await start();
    const denied = new ConnectError("etcdserver: permission denied", Code.PermissionDenied);
    const forbidden = creation();
    expect(filterWatchRequest(create(RangeRequestSchema), denied)).toBe(false);
    expect(filterWatchRequest(forbidden, denied)).toBe(true);
    expect(forbidden.requestUnion).toEqual({ case: undefined });
    async function* requests() {
      yield* [forbidden, create(WatchRequestSchema), creation()];
    }
    const responses = responsesTo(node, requests());
    expect((await responses.next()).value).toMatchObject({
      watchId: -1n,
      created: true,
      canceled: true,
      cancelReason: "rpc error: code = PermissionDenied desc = etcdserver: permission denied",
    });
    expect((await responses.next()).value).toMatchObject({ watchId: 0n, created: true, canceled: false });
    await responses.return?.();
  });

  test.each(["begun", "refused", "forbidden"])(
    "reads no further request until the client has received that a watch is %s",
    async (outcome) => {
      const { node } = await start();
      let read = 0;
      async function* requests() {
        for (; read < 10; read += 1) {
          const request = creation(outcome === "refused" ? key : undefined);
          if (outcome === "forbidden") filterWatchRequest(request, new ConnectError("no"));
          yield request;
        }
      }
      const responses = responsesTo(node, requests());
      await responses.next();
      await node.clock.settle();
      expect(read).toBe(0);
      await responses.return?.();
    },
  );

  test("batches changes for a slow client into one response, ahead of progress", async () => {
    const { node, kv } = await start();
    const requests = new Outbox<WatchRequest>();
    void requests.push(creation());
    const responses = responsesTo(node, requests);
    await responses.next();
    const first = responses.next();
    for (let puts = 0; puts < 4; puts += 1) await kv.put({ key });
    await requests.push(create(WatchRequestSchema, { requestUnion: { case: "progressRequest", value: {} } }));
    await node.clock.settle();
    expect((await first).value?.events).toHaveLength(1);
    expect((await responses.next()).value?.events).toHaveLength(3);
    expect((await responses.next()).value).toMatchObject({ watchId: -1n, header: { revision: 7n } });
    await responses.return?.();
  });

  test("ends the stream and its watches when the request stream fails", async () => {
    const { node } = await start();
    async function* requests() {
      yield creation();
      throw new ConnectError("a request is malformed", Code.InvalidArgument);
    }
    const responses = responsesTo(node, requests());
    await responses.next();
    await expect(soon(responses.next())).rejects.toThrow("a request is malformed");
    expect(await node.left()).toEqual(NOTHING);
  });
});

test("a removed node ends and rejects watches as a non-member, not as leaderless", async () => {
  const { node, open } = await start({ hasleader: "true" });
  const notMember = { code: Code.Unavailable, rawMessage: expect.stringContaining("is not a member") };
  const earlier = open();
  earlier.send({ case: "createRequest", value: { key } });
  await earlier.next();
  const ended = earlier.next().catch((error: unknown) => error);
  await turnsUntil(() => node.held().watches > 0);
  vi.spyOn(node.parts.node, "isMember", "get").mockReturnValue(false);
  await node.clock.advance(10_000);
  expect(await ended).toMatchObject(notMember);
  vi.spyOn(node.parts.node, "leaderId", "get").mockReturnValue(undefined);
  const later = open();
  later.send({ case: "createRequest", value: { key } });
  await expect(later.next()).rejects.toMatchObject(notMember);
});

test("a briefly leaderless node starts watches for clients that do not require a leader", async () => {
  const { node, open } = await start({ hasleader: "false" });
  vi.spyOn(node.parts.node, "leaderId", "get").mockReturnValue(undefined);
  const stream = open();
  stream.send({ case: "createRequest", value: { key } });
  expect(await stream.next()).toMatchObject({ created: true, canceled: false });
  await node.clock.advance(5_000);
  expect(await stream.settled()).toEqual([]);
});

test("a response to a lagging watch names no revision whose events are still to come", async () => {
  const { node, kv, open } = await start();
  const value = new Uint8Array(1024 * KIB);
  for (let puts = 0; puts < 3; puts += 1) await kv.put({ key, value });
  const stream = open();
  // The more watches a stream has, the smaller their batches are.
  for (let other = 0; other < 15; other += 1)
    stream.send({ case: "createRequest", value: { key: bytes("other") } });
  await stream.settled();
  stream.send({ case: "createRequest", value: { key, startRevision: 1n } });
  await stream.next();
  const settled = stream.settled();
  await catchUp(node);
  const received = await settled;
  expect(received.length).toBeGreaterThan(1);
  expect(received.map(({ header }) => header?.revision)).toEqual(
    received.map(({ events }) => events.at(-1)?.kv?.modRevision),
  );
});

test("a full catch-up batch names the current revision, as in etcd", async () => {
  const { node, kv, open } = await start();
  await Promise.all(Array.from({ length: 1_005 }, () => kv.put({ key })));
  const stream = open();
  stream.send({ case: "createRequest", value: { key, startRevision: 1n } });
  await stream.next();
  const settled = stream.settled();
  await catchUp(node);
  const { revision } = node.parts.machine;
  expect((await settled).map(({ header, events }) => [header?.revision, events.length])).toEqual([
    [revision, 1_000],
    [revision, 5],
  ]);
});

test("fragments fill etcd's size limit, and watches without fragment get whole revisions", async () => {
  const { kv, open } = await start();
  const sizes = { a: 1024 * KIB, b: 767 * KIB, c: 767 * KIB, d: 2 * KIB, e: 1 };
  for (const [name, size] of Object.entries(sizes))
    await kv.put({ key: bytes(name), value: new Uint8Array(size) });
  const range = { key, rangeEnd: bytes("f") };
  const stream = open();
  for (const fragment of [true, false]) {
    stream.send({ case: "createRequest", value: { ...range, prevKv: true, fragment } });
  }
  await stream.settled();
  await kv.deleteRange(range);
  const received = (await stream.settled()).map(({ watchId, events, fragment }) => {
    const keys = events.map((event) => Buffer.from(event.kv?.key ?? [])).join("");
    return `${watchId}: ${keys}${fragment ? " and more" : ""}`;
  });
  expect(received.toSorted()).toEqual(["0: a and more", "0: bc and more", "0: de", "1: abcde"]);
});

test("a revision with too many events to cache is one response, whose encoding has all of them", () => {
  const changes = Array.from({ length: 20_000 }, (_, at) =>
    create(WatchEventSchema, { entry: { key: `k${at}` } }),
  );
  const responses = new EventResponses(1n, { filters: [], fragment: false }, KIB);
  const [response = expect.fail(), ...others] = finish(
    responses.build(create(ResponseHeaderSchema), changes),
  );
  expect([response.events.length, others]).toEqual([changes.length, []]);
  expect(
    Buffer.compare(joined(ownEncoding(response) ?? expect.fail()), toBinary(WatchResponseSchema, response)),
  ).toBe(0);
});
