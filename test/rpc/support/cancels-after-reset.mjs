// Cancels a call in the turn in which the server resets another stream of the connection. Prints the call's error once the server has
// seen the cancellation. The arguments are the call (`stream`, or `upload` for an unfinished unary request) and the error's code.

import { once } from "node:events";
import { createServer } from "node:http2";
import { Code, ConnectError, createClient } from "@connectrpc/connect";
import { CallService } from "../../../dist/gen/raftnode/calls_pb.js";
import { KvService } from "../../../dist/gen/raftnode/kv_pb.js";
import { ConnectDialer } from "../../../dist/protocol/connect-dialer.js";

const server = createServer({ settings: { initialWindowSize: 100 } });
await once(server.listen(0, "127.0.0.1"), "listening");
const dialer = new ConnectDialer();
const transport = dialer.dial(`127.0.0.1:${server.address().port}`);
const kv = createClient(KvService, transport);
const nextStream = async () => (await once(server, "stream"))[0].on("error", () => {});
const firstOf = (responses) => responses[Symbol.asyncIterator]().next();

const controller = new AbortController();
const { signal } = controller;
const [, , kind, code] = process.argv;
const isUpload = kind === "upload";
const call = isUpload
  ? kv.set({ value: Buffer.alloc(1_000) }, { signal })
  : firstOf(kv.watch({}, { signal }));
// Without a shared stream, a unary call gets its own.
if (isUpload) (await nextStream()).respond({ ":status": 404 }, { endStream: true });
const cancelled = await nextStream();
const closed = new Promise((resolve) => cancelled.once("close", resolve));

async function* endless() {
  yield await new Promise(() => {});
}
transport
  .stream(CallService.method.exchange, undefined, undefined, undefined, endless())
  .catch(() => controller.abort(new ConnectError("another call has failed", Code[code])));
(await nextStream()).destroy(new Error("reset"));

// Node.js itself defers a CANCEL, except on a connection that has something to send.
server.on("stream", (stream) =>
  stream.on("error", () => {}).respond({ ":status": 503 }, { endStream: true }),
);
setImmediate(function keepBusy() {
  if (signal.aborted) return;
  firstOf(kv.watch({})).catch(() => {});
  setImmediate(keepBusy);
});

const error = await call.catch(ConnectError.from);
cancelled.resume();
await closed;
console.log(error.rawMessage);
await dialer.close();
server.close();
