// Tests one client with more watches than a connection allows, and how they reconnect when their node is gone.

import { setMaxListeners } from "node:events";
import { createClient } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { expect, onTestFinished, test } from "vitest";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { DEFAULT_TRANSPORT_LIMITS, transportLimits } from "../../../src/raft/transport/limits.js";
import { listenHttp2 } from "../../../src/raft/transport/listeners.js";
import { clientOf } from "../../support/client.js";
import { gate } from "../../support/gate.js";

/** Starts a server that responds to a watch once `admit` resolves, and holds it open until the server is closed. */
async function watchedServer(maxConcurrentStreams: number, admit: () => Promise<void> = async () => {}) {
  const stopping = new AbortController();
  const listener = await listenHttp2({
    host: "127.0.0.1",
    port: 0,
    routes: (router) =>
      router.service(KvService, {
        get: () => ({ found: true }),
        watch: async function* (_, { signal }) {
          await admit();
          yield { revision: 1n };
          const ended = AbortSignal.any([signal, stopping.signal]);
          await new Promise((resolve) => ended.addEventListener("abort", resolve));
        },
      }),
    limits: transportLimits({ maxConcurrentStreams }),
    logger: SILENT,
    shutdownGraceMs: 100,
  });
  const close = async () => {
    stopping.abort();
    await listener.close();
  };
  onTestFinished(close);
  return { address: `127.0.0.1:${listener.address.port}`, close };
}

function watchesOf(endpoint: string, count: number) {
  const client = clientOf([endpoint]);
  const stop = new AbortController();
  const watches = Array.from({ length: count }, (_, at) =>
    client.watch({ key: `k${at}` }, { signal: stop.signal }),
  );
  return { client, watches, stop, started: Promise.all(watches.map((watch) => watch.next())) };
}

test("a third-party client holds thousands of watches on one connection and can still call", async () => {
  const { address } = await watchedServer(DEFAULT_TRANSPORT_LIMITS.maxConcurrentStreams);
  const kv = createClient(KvService, createGrpcTransport({ baseUrl: `http://${address}` }));
  const stop = new AbortController();
  setMaxListeners(0, stop.signal);
  const watches = Array.from({ length: 2_000 }, () =>
    kv.watch({}, { signal: stop.signal })[Symbol.asyncIterator](),
  );
  await Promise.all(watches.map((watch) => watch.next()));
  expect(await kv.get({ key: "k" }, { timeoutMs: 20_000 })).toMatchObject({ found: true });
  const ends = Promise.allSettled(watches.map((watch) => watch.next()));
  stop.abort();
  await ends;
});

test("watches beyond a connection's stream limit open another one, and calls continue", async () => {
  const { address } = await watchedServer(10);
  const warnings: Error[] = [];
  const note = (warning: Error) => warnings.push(warning);
  process.on("warning", note);
  onTestFinished(() => void process.off("warning", note));
  const { client, watches, stop, started } = watchesOf(address, 35);
  expect(await started).toHaveLength(35);
  expect(await client.get("k")).toBeDefined();
  const ends = Promise.all(watches.map((watch) => watch.next()));
  stop.abort();
  expect((await ends).every(({ done }) => done)).toBe(true);
  expect(warnings).toEqual([]);
});

test("watches that start together reach a node a few at a time", async () => {
  let waiting = 0;
  const { open, opened } = gate();
  const { address } = await watchedServer(1_000, () => {
    waiting += 1;
    return opened;
  });
  const { client, started } = watchesOf(address, 200);
  await expect.poll(() => waiting).toBe(64);
  // Everything sent before this call has arrived once it returns.
  await client.get("k");
  expect(waiting).toBe(64);
  open();
  expect(await started).toHaveLength(200);
});
