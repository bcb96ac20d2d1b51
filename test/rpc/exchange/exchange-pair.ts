import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import type { HandlerContext } from "@connectrpc/connect";
import { onTestFinished } from "vitest";
import { GetRequestSchema, GetResponseSchema, KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { listenHttp2 } from "../../../src/raft/transport/listeners.js";
import type { CallGuard } from "../../../src/rpc/calls/call-guard.js";
import type { ExchangeRequest } from "../../../src/rpc/exchange/awaited-response.js";
import type { ExchangeClient } from "../../../src/rpc/exchange/exchange-client.js";
import type { Http2Session } from "../../../src/rpc/sessions/http2-session.js";
import { RecordingLogger } from "../../raft/transport/support/doubles.js";
import { exchangeOn, sessionTo } from "../support/loopback.js";

export const GET = "/raftnode.v1.KvService/Get";

interface Pair {
  readonly exchange: ExchangeClient;
  readonly session: Http2Session;
  readonly listener: Awaited<ReturnType<typeof listenHttp2>>;
}

type Get = (key: string, context: HandlerContext) => Promise<string> | string;

/** Starts a client and a server whose Get responds with `get(key)`. */
export async function pair(get: Get, guard?: CallGuard): Promise<Pair> {
  const limits = { maxMessageBytes: 100_000, maxEnvelopeBytes: 10_000 };
  const listener = await listenHttp2({
    host: "127.0.0.1",
    port: 0,
    routes: (router) =>
      router.service(KvService, {
        get: async ({ key }, context) => ({ value: Buffer.from(await get(key, context)) }),
      }),
    guard,
    logger: new RecordingLogger(),
    limits,
    shutdownGraceMs: 2_000,
  });
  onTestFinished(() => listener.close());
  const session = sessionTo(`http://127.0.0.1:${listener.address.port}`);
  const exchange = exchangeOn(session, { maxResponseBytes: 1_000_000 });
  return { exchange, session, listener };
}

export function body(key: string): Uint8Array {
  return toBinary(GetRequestSchema, create(GetRequestSchema, { key }));
}

export async function get(
  exchange: ExchangeClient,
  key: string,
  call: Partial<ExchangeRequest> = {},
): Promise<string> {
  const response = await exchange.call({
    path: GET,
    headers: {},
    body: body(key),
    deadlineMs: 20_000,
    ...call,
  });
  return Buffer.from(fromBinary(GetResponseSchema, response).value).toString();
}
