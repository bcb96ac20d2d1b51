// On a bidirectional stream over real HTTP/2, backpressure in one direction must not block the other.

import { createClient } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { expect, onTestFinished, test } from "vitest";
import { Watch } from "../../../src/gen/etcd/rpc_pb.js";
import { listenHttp2 } from "../../../src/raft/transport/listeners.js";
import { onLoopback } from "../support/loopback.js";

/** Exceeds the client's flow-control window. */
const LARGE = "x".repeat(1024 * 1024);

class Queue<T> implements AsyncIterable<T> {
  readonly #items: T[] = [];
  #wake = (): void => {};

  push(item: T): void {
    this.#items.push(item);
    this.#wake();
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<T> {
    for (;;) {
      const next = this.#items.shift();
      if (next !== undefined) yield next;
      else await new Promise<void>((resolve) => (this.#wake = resolve));
    }
  }
}

test("requests are still received after a response was blocked by flow control", async () => {
  const server = await listenHttp2({
    ...onLoopback(),
    routes: (router) =>
      router.service(Watch, {
        watch: async function* (requests) {
          const received = new Queue<bigint>();
          const listening = (async () => {
            for await (const { requestUnion } of requests) {
              if (requestUnion.case === "cancelRequest") received.push(requestUnion.value.watchId);
            }
          })();
          listening.catch(() => undefined);
          for await (const watchId of received) yield { watchId, cancelReason: LARGE };
        },
      }),
  });
  onTestFinished(() => server.close());
  const client = createClient(
    Watch,
    createGrpcTransport({
      baseUrl: `http://127.0.0.1:${server.address.port}`,
      nodeOptions: { settings: { initialWindowSize: 1_000 } },
    }),
  );
  const asked = new Queue<{ requestUnion: { case: "cancelRequest"; value: { watchId: bigint } } }>();
  const ended = new AbortController();
  const responses = client.watch(asked, { signal: ended.signal })[Symbol.asyncIterator]();
  for (const watchId of [1n, 2n, 3n]) {
    asked.push({ requestUnion: { case: "cancelRequest", value: { watchId } } });
    const { value } = await responses.next();
    expect([value?.watchId, value?.cancelReason.length]).toEqual([watchId, LARGE.length]);
  }
  ended.abort();
  await responses.next().catch(() => undefined);
});
