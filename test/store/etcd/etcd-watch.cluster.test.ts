// Tests many watches on one stream, as etcd's own clients use them.

import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { createClient } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { expect, onTestFinished, test } from "vitest";
import {
  KV,
  Watch,
  type WatchRequest,
  WatchRequestSchema,
  type WatchResponse,
} from "../../../src/gen/etcd/rpc_pb.js";
import { TestCluster } from "../cluster.js";
import { Outbox } from "./outbox.js";

const bytes = (text: string) => Uint8Array.from(Buffer.from(text));

async function connect(history = {}) {
  const cluster = await TestCluster.start(onTestFinished, 1, { overrides: { limits: history } });
  const transport = createGrpcTransport({ baseUrl: `http://${cluster.address(1n)}` });
  const kv = createClient(KV, transport);
  const requests = new Outbox<WatchRequest>();
  const responses = createClient(Watch, transport).watch(requests)[Symbol.asyncIterator]();
  onTestFinished(() => requests.end());
  return {
    put: async (key: string, value = "") => {
      const { header } = await kv.put({ key: bytes(key), value: bytes(value) });
      return header?.revision ?? 0n;
    },
    send: (requestUnion: NonNullable<MessageInitShape<typeof WatchRequestSchema>["requestUnion"]>) => {
      void requests.push(create(WatchRequestSchema, { requestUnion }));
    },
    next: async (): Promise<WatchResponse> => {
      const { value } = await responses.next();
      if (value === undefined) throw new Error("the stream has ended");
      return value;
    },
  };
}

const shown = ({ events }: WatchResponse) => events.map(({ kv }) => Buffer.from(kv?.key ?? []).toString());

test("a watch from a compacted revision reports the oldest retained one", async () => {
  const { put, send, next } = await connect({ historyRevisions: 5 });
  for (let revision = 0n; revision < 20n;) revision = await put("a");
  send({ case: "createRequest", value: { key: bytes("a"), startRevision: 3n } });
  expect(await next()).toMatchObject({ created: true });
  expect(await next()).toMatchObject({ canceled: true, compactRevision: 16n });
  send({ case: "createRequest", value: { key: bytes("a"), startRevision: 16n } });
  await next();
  expect((await next()).events.map(({ kv }) => kv?.modRevision)).toEqual([16n, 17n, 18n, 19n, 20n]);
});

test.each([true, false])(
  "a watch that catches up gets responses below 4 MiB (fragment: %s)",
  async (fragment) => {
    const { put, send, next } = await connect();
    const keys = ["a", "b", "c"];
    for (const key of keys) await put(key, key.repeat(900_000));
    send({
      case: "createRequest",
      value: { key: bytes("a"), rangeEnd: bytes("d"), startRevision: 1n, fragment },
    });
    await next();
    const seen: string[] = [];
    for (const count of [2, 1]) {
      const response = await next();
      expect(response.events).toHaveLength(count);
      seen.push(...shown(response));
      expect(response.fragment).toBe(fragment && seen.length < keys.length);
    }
    expect(seen).toEqual(keys);
  },
);
