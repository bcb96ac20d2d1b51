// Tests a store that has never been written to. etcd's clients must never see its revision 0.

import { type Client, createClient, createRouterTransport, type Transport } from "@connectrpc/connect";
import { expect, onTestFinished, test, vi } from "vitest";
import { KV, type ResponseHeader } from "../../../src/gen/etcd/rpc_pb.js";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { RaftNodeError } from "../../../src/raft/runtime/errors.js";
import { eventsAt } from "../kv/read-at-once.js";
import { inChunks, snapshotBytes } from "../kv/support.js";
import { startMemoryNode, startUpgradedNode } from "../memory-node.js";
import { followerOf } from "./follower.js";
import { Stream } from "./watch-stream.js";

const key = Uint8Array.of(0x61);
const rangeEnd = Uint8Array.of(0x62);

type First = (kv: Client<typeof KV>) => Promise<{ readonly header?: ResponseHeader | undefined }>;

/** Each call, and the number of keys that it writes. */
const FIRST_CALLS: Readonly<Record<string, readonly [First, bigint]>> = {
  "a read": [(kv) => kv.range({ key }), 0n],
  "a serializable read": [(kv) => kv.range({ key, rangeEnd, serializable: true }), 0n],
  "a read-only transaction": [(kv) => kv.txn({ compare: [{ key }] }), 0n],
  "a deletion": [(kv) => kv.deleteRange({ key }), 0n],
  "a put": [(kv) => kv.put({ key }), 1n],
  "a put with prevKv": [(kv) => kv.put({ key, prevKv: true }), 1n],
};

test.each(Object.entries(FIRST_CALLS))(
  "%s finds a new store empty at revision 1",
  async (_, [call, written]) => {
    const { transport, parts } = await startUpgradedNode(onTestFinished);
    const { header } = await call(createClient(KV, transport));
    expect({ revision: header?.revision, keys: parts.machine.recordCount }).toEqual({
      revision: 1n + written,
      keys: written,
    });
  },
);

test("the first revision has no events, also after a snapshot is restored", async () => {
  const { transport, parts } = await startUpgradedNode(onTestFinished);
  const { machine } = parts;
  await createClient(KV, transport).put({ key });
  await machine.restore(machine.appliedIndex, inChunks(await snapshotBytes(machine), 100));
  expect([1n, 2n].map((revision) => eventsAt(machine.history, revision).length)).toEqual([0, 1]);
});

test("before all members are upgraded, a watch of all keys starts at revision 2", async () => {
  const node = await startMemoryNode(onTestFinished);
  const stream = new Stream(node);
  stream.send({ case: "createRequest", value: { rangeEnd: Uint8Array.of(0) } });
  expect(await stream.next()).toMatchObject({ created: true, header: { revision: 2n } });
  await createClient(KV, node.transport).put({ key });
  expect(await stream.next()).toMatchObject({ events: [{ kv: { key, modRevision: 3n } }] });
  await stream.leave();
});

test("a new leader that is still applying its log does not treat the store as new", async () => {
  const { transport, parts } = await startMemoryNode(onTestFinished);
  const readIndex = parts.node.readIndex.bind(parts.node);
  vi.spyOn(parts.node, "readIndex").mockImplementationOnce(async (...given) => {
    await createClient(KvService, transport).set({ key: "\0" });
    return readIndex(...given);
  });
  await createClient(KV, transport).range({ key });
  expect(parts.machine).toMatchObject({ revision: 1n, recordCount: 1n });
});

test("a follower has the leader initialize the store with the caller's range, then catches up", async () => {
  const { parts } = await startMemoryNode(onTestFinished);
  const steps: unknown[] = [];
  const leader: Transport = createRouterTransport((router) =>
    router.service(KV, {
      range: (request) => {
        steps.push(request);
        return {};
      },
    }),
  );
  vi.spyOn(parts.node, "readIndex").mockImplementation(async () => BigInt(steps.push("caught up")));
  await createClient(KV, followerOf(leader, parts)).range({ key, rangeEnd, serializable: true });
  expect(steps).toMatchObject([{ key, rangeEnd, countOnly: true }, "caught up"]);
});

test("a store that cannot be initialized is read at revision 0", async () => {
  const { transport, parts } = await startMemoryNode(onTestFinished);
  vi.spyOn(parts.node, "propose").mockRejectedValue(new RaftNodeError("noSpace", "the disk is full"));
  expect(await createClient(KV, transport).range({ key })).toMatchObject({
    header: { revision: 0n },
    kvs: [],
  });
});
