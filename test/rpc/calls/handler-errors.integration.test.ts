// A handler's error reaches the client with its code, message and details over every protocol, also when it is forwarded.

import { connect } from "node:http2";
import { Code, ConnectError, createClient, type Transport } from "@connectrpc/connect";
import {
  compressionGzip,
  createConnectTransport,
  createGrpcTransport,
  createGrpcWebTransport,
} from "@connectrpc/connect-node";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { ErrorDetail_Outcome, ErrorDetailSchema } from "../../../src/gen/raftnode/common_pb.js";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { DEFAULT_TRANSPORT_LIMITS } from "../../../src/raft/transport/limits.js";
import { listenHttp2 } from "../../../src/raft/transport/listeners.js";
import { callByExchange } from "../../../src/rpc/dialing/address-connections.js";
import { ExchangeClient } from "../../../src/rpc/exchange/exchange-client.js";
import { Http2Session } from "../../../src/rpc/sessions/http2-session.js";
import { systemClock } from "../../raft/transport/support/doubles.js";
import { drain } from "../../support/iteration.js";
import { onLoopback } from "../support/loopback.js";
import { GATEWAY, openOnHttp2 } from "../support/protocols.js";

const CODES = Object.values(Code).filter((code) => typeof code === "number");
const DETAIL = { reason: "notLeader", leaderId: 3n, outcome: ErrorDetail_Outcome.NOT_APPLIED };
/** A detail of an unknown type. */
const FOREIGN = { type: "other.v1.Detail", value: new Uint8Array([8, 1]) };
const SENT = [
  [ErrorDetailSchema.typeName, "0a096e6f744c656164657210032001"],
  [FOREIGN.type, "0801"],
];

function refusal(code: number): ConnectError {
  const error = new ConnectError(`refused: größer als ${code}%`, code, undefined, [
    { desc: ErrorDetailSchema, value: DETAIL },
  ]);
  error.details.push(FOREIGN);
  return error;
}

/** Forwards a call to another node, as followers do. */
let forward: (key: string) => Promise<unknown>;
let baseUrl: string;
let close: () => Promise<void>;

beforeAll(async () => {
  const serve = async (key: string): Promise<never> => {
    const [protocol, code] = key.split(" ");
    if (protocol === "forwarded") await forward(`own ${code}`);
    throw refusal(Number(code));
  };
  const listener = await listenHttp2({
    ...onLoopback(),
    gateway: GATEWAY,
    routes: (router) =>
      router.service(KvService, {
        get: ({ key }) => serve(key),
        watch: async function* ({ range }) {
          yield {};
          await serve(range?.range.case === "key" ? range.range.value : "");
        },
      }),
  });
  baseUrl = `http://127.0.0.1:${listener.address.port}`;
  const limits = { ...DEFAULT_TRANSPORT_LIMITS, closeGraceMs: 50 };
  const session = new Http2Session({ authority: baseUrl, clock: systemClock, random: () => 0, limits });
  const exchange = new ExchangeClient({ source: session, clock: systemClock, maxResponseBytes: 10_000 });
  forward = (key) =>
    callByExchange(exchange, KvService.method.get, {
      input: { key },
      headers: {},
      timeoutMs: 20_000,
      signal: undefined,
    });
  close = async () => {
    exchange.close();
    await session.close();
    await listener.close();
  };
});

afterAll(() => close());

async function errorOf(call: Promise<unknown>) {
  const error = ConnectError.from(await call.catch((thrown: unknown) => thrown));
  const details = error.details.map((detail) =>
    "type" in detail ? [detail.type, Buffer.from(detail.value).toString("hex")] : detail,
  );
  return { code: error.code, message: error.rawMessage, details };
}

const GZIP = { sendCompression: compressionGzip, compressMinBytes: 0 };
const TRANSPORTS: readonly (readonly [string, () => Transport])[] = [
  ["Connect", () => createConnectTransport({ baseUrl, httpVersion: "2" })],
  ["Connect with JSON", () => createConnectTransport({ baseUrl, httpVersion: "2", useBinaryFormat: false })],
  ["gRPC", () => createGrpcTransport({ baseUrl })],
  ["gRPC, compressed", () => createGrpcTransport({ baseUrl, ...GZIP })],
  ["gRPC-web", () => createGrpcWebTransport({ baseUrl, httpVersion: "2" })],
];

test.each([
  ["from the node itself", "own", CODES],
  ["forwarded from another node", "forwarded", [Code.FailedPrecondition]],
])("an error %s keeps its code, message and details", async (_, protocol, codes) => {
  const calls = TRANSPORTS.flatMap(([name, open]) => {
    const client = createClient(KvService, open());
    const watch = (value: string) => client.watch({ range: { range: { case: "key", value } } });
    return [
      ...codes.map((code) => ({ name, code, call: client.get({ key: `${protocol} ${code}` }) })),
      // Streams end in the same way for every code, so one code is enough.
      { name: `${name}, a stream`, code: Code.NotFound, call: drain(watch(`${protocol} ${Code.NotFound}`)) },
    ];
  });
  const shared = codes.map((code) => ({
    name: "a shared stream",
    code,
    call: forward(`${protocol} ${code}`),
  }));
  const responses = await Promise.all(
    [...calls, ...shared].map(async ({ name, code, call }) => ({ name, code, error: await errorOf(call) })),
  );
  const expected = responses.map(({ name, code }) => {
    const { rawMessage: message } = refusal(code);
    return { name, code, error: { code, message, details: SENT } };
  });
  expect(responses).toEqual(expected);
});

/** The mapping that grpc-gateway uses. */
const HTTP_STATUS: Readonly<Record<Code, number>> = {
  [Code.Canceled]: 408,
  [Code.Unknown]: 500,
  [Code.InvalidArgument]: 400,
  [Code.DeadlineExceeded]: 504,
  [Code.NotFound]: 404,
  [Code.AlreadyExists]: 409,
  [Code.PermissionDenied]: 403,
  [Code.ResourceExhausted]: 429,
  [Code.FailedPrecondition]: 400,
  [Code.Aborted]: 409,
  [Code.OutOfRange]: 400,
  [Code.Unimplemented]: 501,
  [Code.Internal]: 500,
  [Code.Unavailable]: 503,
  [Code.DataLoss]: 500,
  [Code.Unauthenticated]: 401,
};

test("the JSON gateway reports every error code, in unary calls and in streams", async () => {
  const session = connect(baseUrl);
  onTestFinished(() => session.destroy());
  const ask = async (path: string, body: object) => {
    const call = openOnHttp2(session, { path, type: "application/json" });
    call.request.end(JSON.stringify(body));
    const response = await call.response;
    return { status: response.status, text: Buffer.concat(await response.body.toArray()).toString() };
  };
  for (const code of CODES) {
    const { status, text } = await ask("/json/get", { key: `own ${code}` });
    const { rawMessage: message } = refusal(code);
    expect([status, JSON.parse(text)]).toEqual([HTTP_STATUS[code], { error: message, message, code }]);
    const stream = await ask("/json/watch", { range: { key: `own ${code}` } });
    const lines = stream.text.trim().split("\n");
    expect(lines.map((line) => JSON.parse(line))).toEqual([
      { result: {} },
      { error: { grpc_code: code, http_code: HTTP_STATUS[code], message, http_status: Code[code] } },
    ]);
  }
});
