// Runs a listener in a separate process for the memory budget tests, and reports its memory use.

import { once } from "node:events";
import { create } from "@bufbuild/protobuf";
import { KV, Watch } from "../../../dist/gen/etcd/rpc_pb.js";
import { PlacementCenterService } from "../../../dist/gen/service_pb.js";
import {
  createMemoryBudget,
  http1OnSharedPort,
  listenHttp2,
} from "../../../dist/raft/transport/listeners.js";

const { limits, messageBytes } = JSON.parse(process.argv[2]);
const logger = { debug() {}, info() {}, warn() {}, error() {} };
let release = new AbortController();

/** Keeps the request in memory until the call ends, or until the test releases it if the handler ignores cancellation. */
async function hold(request, { signal, requestHeader }) {
  const ended = requestHeader.has("x-ignore-cancel") ? release.signal : signal;
  if (!ended.aborted) await new Promise((resolve) => waiting(ended).push(resolve));
  return request;
}

const waiters = new WeakMap();
function waiting(signal) {
  if (!waiters.has(signal)) {
    const all = [];
    waiters.set(signal, all);
    void once(signal, "abort").then(() => all.map((resolve) => resolve()));
  }
  return waiters.get(signal);
}

const large = () => ({ value: Buffer.alloc(messageBytes, 1) });
const wantsLarge = ({ requestHeader }) => requestHeader.has("x-large-response");

function routes(router) {
  router.rpc(KV.method.txn, async (request, context) => {
    if (wantsLarge(context))
      return { responses: [{ response: { case: "responsePut", value: { prevKv: large() } } }] };
    await hold(request, context);
    return { succeeded: request.compare.length > 0 };
  });
  // These routes take the same request as a bidirectional stream and as a server stream.
  for (const methodKind of ["bidi_streaming", "server_streaming"]) {
    const method = { ...Watch.method.watch, name: methodKind, methodKind, input: KV.method.txn.input };
    router.rpc(method, async function* (input, context) {
      for await (const request of methodKind === "bidi_streaming" ? input : [input]) {
        while (wantsLarge(context)) yield { events: [{ kv: large() }] };
        await hold(request, context);
        yield { created: request.compare.length > 0 };
      }
    });
  }
  router.rpc(KV.method.range, () => create(KV.method.range.output));
  router.rpc(PlacementCenterService.method.sendRaftMessage, () => ({}), { isPeerTraffic: true });
}

const budget = createMemoryBudget({ limits, logger });
const gateway = new Map([["/json/txn", KV.method.txn]]);
const options = { host: "127.0.0.1", port: 0, routes, gateway, limits, budget, logger, shutdownGraceMs: 0 };
const { address } = await listenHttp2({ ...options, http1: http1OnSharedPort(options) });

process.on("message", async (command) => {
  if (command === "release") {
    release.abort();
    release = new AbortController();
  }
  if (command === "measure") {
    // Buffers are freed a turn after their objects were collected.
    globalThis.gc();
    await new Promise((resolve) => setImmediate(resolve));
    globalThis.gc();
  }
  const { heapUsed, arrayBuffers } = process.memoryUsage();
  process.send({ port: address.port, usedBytes: heapUsed + arrayBuffers, chargedBytes: budget.usedBytes });
});
process.on("disconnect", () => process.exit());
