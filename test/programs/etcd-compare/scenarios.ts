// Fixed scenarios for what random requests do not reach: limits, RangeStream, and the control messages of watches.

import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { type Client, createClient } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import {
  KV,
  Lease,
  RangeRequest_SortOrder,
  type RangeRequestSchema,
  Watch,
  type WatchRequest,
  WatchRequestSchema,
} from "../../../src/gen/etcd/rpc_pb.js";
import { Outbox } from "../../store/etcd/outbox.js";
import { type Difference, shownError } from "./run.js";
import type { Servers } from "./servers.js";

interface Clients {
  readonly kv: Client<typeof KV>;
  readonly lease: Client<typeof Lease>;
  readonly watch: Client<typeof Watch>;
}

/** Returns the value to compare. */
type Scenario = (clients: Clients) => Promise<unknown>;
type WatchStep = NonNullable<MessageInitShape<typeof WatchRequestSchema>["requestUnion"]>;

const KEY = Buffer.from("key");
const MANY = { key: Buffer.from("many/"), rangeEnd: Buffer.from("many0") };
const MANY_KEYS = 12_800;
/** How long a watch stream has to stay silent. */
const SILENCE_MS = 2_000;

const SCENARIOS: Readonly<Record<string, Scenario>> = {
  "the revision of a new store": async ({ kv }) => (await kv.range({ key: KEY })).header?.revision,
  "a value of 1.4 MiB with a lease": async ({ kv, lease }) => {
    const { ID } = await lease.leaseGrant({ TTL: 600n });
    return (await kv.put({ key: KEY, value: Buffer.alloc(1_400 * 1024), lease: ID })).header?.revision;
  },
  "a value of 1.6 MiB": ({ kv }) => kv.put({ key: KEY, value: Buffer.alloc(1_600 * 1024) }),
  "a key of 8 KiB": async ({ kv }) => (await kv.put({ key: Buffer.alloc(8_192, "k") })).header?.revision,
  "the longest lease": async ({ lease }) => {
    const { ID } = await lease.leaseGrant({ TTL: 9_000_000_000n });
    return (await lease.leaseTimeToLive({ ID })).grantedTTL;
  },
  "a lease that is too long": ({ lease }) => lease.leaseGrant({ TTL: 9_000_000_001n }),
  "many keys": ({ kv }) => putMany(kv, 0n),
  "a streamed range": streamed({}),
  "a streamed range with a limit": streamed({ limit: 7_000n }),
  "a streamed range at an earlier revision": streamed({ revision: 50n }),
  "a streamed range at a future revision": streamed({ revision: 5_000n }),
  "a streamed count": streamed({ countOnly: true }),
  "a streamed range in descending order": streamed({ sortOrder: RangeRequest_SortOrder.DESCEND }),
  "a streamed range with a revision bound": streamed({ minModRevision: 5n }),
  "a deletion of many keys has one revision": async ({ kv }) => {
    const { deleted, header } = await kv.deleteRange(MANY);
    return [deleted, header?.revision];
  },
  "a lease with many keys, which a deletion returns": async ({ kv, lease }) => {
    const { ID } = await lease.leaseGrant({ TTL: 600n });
    await putMany(kv, ID);
    const { keys } = await lease.leaseTimeToLive({ ID, keys: true });
    const { prevKvs, header } = await kv.deleteRange({ ...MANY, prevKv: true });
    return [keys.length, prevKvs.length, header?.revision];
  },
  "a watch from a negative revision": watched([watchFrom(-1n)]),
  "a watch from an earlier revision": watched([watchFrom(3n)]),
  "progress of a watch": watched([watchFrom(3n), { case: "progressRequest", value: {} }]),
  "progress of a watch from a future revision": watched([
    watchFrom(5_000n),
    { case: "progressRequest", value: {} },
  ]),
};

function streamed(options: MessageInitShape<typeof RangeRequestSchema>): Scenario {
  return async ({ kv }) => {
    const keys: string[] = [];
    const summaries: unknown[] = [];
    for await (const { rangeResponse: chunk } of kv.rangeStream({ ...options, ...MANY })) {
      keys.push(...(chunk?.kvs ?? []).map(({ key }) => Buffer.from(key).toString()));
      if (chunk?.header !== undefined) summaries.push([chunk.header.revision, chunk.count, chunk.more]);
    }
    return [keys.length, keys[0], keys.at(-1), summaries];
  };
}

function watchFrom(startRevision: bigint): WatchStep {
  return { case: "createRequest", value: { key: Buffer.from("unchanged"), startRevision } };
}

/** Sends each request when the stream has become silent. */
function watched(steps: readonly WatchStep[]): Scenario {
  return async ({ watch }) => {
    const requests = new Outbox<WatchRequest>();
    const controller = new AbortController();
    const seen: unknown[] = [];
    const reading = (async (): Promise<void> => {
      for await (const response of watch.watch(requests, { signal: controller.signal })) {
        const { header, watchId, created, canceled, cancelReason } = response;
        seen.push({ revision: header?.revision, watchId, created, canceled, cancelReason });
      }
    })().catch(() => undefined);
    for (const requestUnion of steps) {
      void requests.push(create(WatchRequestSchema, { requestUnion }));
      await new Promise((resolve) => setTimeout(resolve, SILENCE_MS));
    }
    controller.abort();
    requests.end();
    await reading;
    return seen;
  };
}

export async function compareScenarios(servers: Servers): Promise<readonly Difference[]> {
  const sides = [servers.etcd, servers.ours].map((address): Clients => {
    const transport = createGrpcTransport({ baseUrl: `http://${address}` });
    return {
      kv: createClient(KV, transport),
      lease: createClient(Lease, transport),
      watch: createClient(Watch, transport),
    };
  });
  const differences: Difference[] = [];
  for (const [request, scenario] of Object.entries(SCENARIOS)) {
    const [etcd = "", ours = ""] = await Promise.all(
      sides.map((side) => scenario(side).then(shown, shownError)),
    );
    if (etcd !== ours) differences.push({ request, etcd, ours });
  }
  return differences;
}

function shown(result: unknown): string {
  return JSON.stringify(result, (_, value: unknown) => (typeof value === "bigint" ? String(value) : value));
}

async function putMany(kv: Clients["kv"], lease: bigint): Promise<bigint> {
  for (let first = 0; first < MANY_KEYS; first += 128) {
    const success = Array.from({ length: 128 }, (_, at) => {
      const value = { key: Buffer.from(`many/${first + at}`), value: Buffer.alloc(100), lease };
      return { request: { case: "requestPut", value } } as const;
    });
    await kv.txn({ success });
  }
  return (await kv.range({ ...MANY, countOnly: true })).count;
}
