import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import type { HandlerContext } from "@connectrpc/connect";
import { afterEach } from "vitest";
import { GetRequestSchema, GetResponseSchema, KvService } from "../../../src/gen/service_pb.js";
import type { CallGuard } from "../../../src/rpc/calls/call-guard.js";
import { ExchangeClient } from "../../../src/rpc/exchange/exchange-client.js";
import type { UnaryCall } from "../../../src/rpc/exchange/pending-call.js";
import { Http2Session } from "../../../src/rpc/sessions/http2-session.js";
import { DEFAULT_TRANSPORT_LIMITS } from "../../../src/transport/limits.js";
import { listenHttp2 } from "../../../src/transport/listeners.js";
import { RecordingLogger, systemClock } from "../../transport/support/doubles.js";

export const GET = "/raftnode.v1.KvService/Get";
export const cleanups: (() => Promise<void>)[] = [];

afterEach(async () => {
  for (const cleanup of cleanups.splice(0).reverse()) await cleanup();
});

interface Pair {
  readonly exchange: ExchangeClient;
  readonly session: Http2Session;
  readonly listener: Awaited<ReturnType<typeof listenHttp2>>;
}

type Get = (key: string, context: HandlerContext) => Promise<string> | string;

/** Starts a client and a server whose Get responds with `get(key)`. */
export async function pair(get: Get, guard?: CallGuard, maxMessageBytes = 100_000): Promise<Pair> {
  const limits = { ...DEFAULT_TRANSPORT_LIMITS, maxMessageBytes, maxEnvelopeBytes: 10_000, closeGraceMs: 50 };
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
  const session = new Http2Session({
    authority: `http://127.0.0.1:${listener.address.port}`,
    clock: systemClock,
    random: () => 0,
    limits,
  });
  const exchange = new ExchangeClient({ source: session, clock: systemClock, maxResponseBytes: 1_000_000 });
  cleanups.push(async () => {
    exchange.close();
    await session.close();
    await listener.close();
  });
  return { exchange, session, listener };
}

export function body(key: string): Uint8Array {
  return toBinary(GetRequestSchema, create(GetRequestSchema, { key }));
}

export async function get(
  exchange: ExchangeClient,
  key: string,
  call: Partial<UnaryCall> = {},
): Promise<string> {
  const answer = await exchange.call({
    path: GET,
    headers: {},
    body: body(key),
    deadlineMs: 20_000,
    ...call,
  });
  return Buffer.from(fromBinary(GetResponseSchema, answer).value).toString();
}

/** Returns the error of a call that must fail. */
export async function failureOf(call: Promise<unknown>): Promise<unknown> {
  try {
    await call;
  } catch (error) {
    return error;
  }
  throw new Error("the call succeeded");
}

/** A gate that stays open once it is opened. */
export function gate(): { readonly open: () => void; readonly opened: Promise<void> } {
  let open = (): void => {};
  const opened = new Promise<void>((resolve) => {
    open = resolve;
  });
  return { open, opened };
}
