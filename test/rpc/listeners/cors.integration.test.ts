// Which responses a web page of an allowed origin can read, on both versions of HTTP.

import { once } from "node:events";
import { connect, type IncomingHttpHeaders } from "node:http2";
import type { ConnectRouter } from "@connectrpc/connect";
import { createMethodUrl } from "@connectrpc/connect/protocol";
import { describe, expect, onTestFinished, test } from "vitest";
import { http1OnSharedPort, listenHttp2 } from "../../../src/raft/transport/listeners.js";
import type { NodeHandler } from "../../../src/rpc/calls/node-handler.js";
import { originPolicy } from "../../../src/server/security/allowed-origins.js";
import { ETCD_GATEWAY } from "../../../src/store/etcd/etcd-gateway.js";
import { Topics } from "../../server/services/own-service.js";
import { onLoopback } from "../support/loopback.js";

const ORIGIN = "http://app.test";
const ALLOW = "access-control-allow-origin";
const CREATE = createMethodUrl("/", Topics.method.create);
const UNKNOWN = `/${Topics.typeName}/Newer`;

interface Outcome {
  readonly status: number;
  readonly allowed: string | undefined;
}

async function start() {
  const fallback: NodeHandler = ({ url }, response) => {
    response.statusCode = url === "/metrics" ? 200 : 404;
    response.end();
  };
  const options = {
    ...onLoopback(),
    routes: (router: ConnectRouter) => router.service(Topics, { create: () => ({}) }),
    gateway: ETCD_GATEWAY.paths,
    allowsOrigin: originPolicy([ORIGIN]),
    limits: { maxCallMemoryBytes: 1_000_000, maxMessageBytes: 50_000, maxEnvelopeBytes: 50_000 },
    fallback,
  };
  const listener = await listenHttp2({ ...options, http1: http1OnSharedPort(options) });
  onTestFinished(() => listener.close());
  const url = `http://127.0.0.1:${listener.address.port}`;
  // The listener ends it. Node.js can hang in `destroy` after some of several streams were reset.
  const session = connect(url).on("error", () => {});
  const headersOf = (type: string) => ({ origin: ORIGIN, "content-type": type });
  const open = (method: string, path: string, type = "application/json") =>
    session.request({ ":method": method, ":path": path, ...headersOf(type) }).on("error", () => {});
  const outcomeOf = async (stream: ReturnType<typeof open>): Promise<Outcome> => {
    const [headers]: IncomingHttpHeaders[] = await once(stream.resume(), "response");
    return { status: Number(headers?.[":status"]), allowed: headers?.[ALLOW] };
  };
  const send = async (
    version: string,
    method: string,
    path: string,
    type = "application/json",
  ): Promise<Outcome> => {
    const body = method === "POST" ? '"text"' : null;
    if (version === "2")
      return outcomeOf(body === null ? open(method, path, type).end() : open(method, path, type).end(body));
    const response = await fetch(url + path, { method, body, headers: headersOf(type) });
    await response.arrayBuffer();
    return { status: response.status, allowed: response.headers.get(ALLOW) ?? undefined };
  };
  return { send, open, outcomeOf };
}

describe.each(["1.1", "2"])("over HTTP/%s", (version) => {
  test("an allowed origin can read the response to any call, and no page", async () => {
    const { send } = await start();
    expect({
      preflight: await send(version, "OPTIONS", UNKNOWN),
      served: await send(version, "POST", CREATE),
      unknownMethod: await send(version, "POST", UNKNOWN),
      unknownMethodByGet: await send(version, "GET", `${UNKNOWN}?encoding=json&message={}`),
      unknownPath: await send(version, "POST", `/api${CREATE}`),
      wrongMethod: await send(version, "PUT", CREATE),
      wrongType: await send(version, "POST", CREATE, "text/plain"),
      page: await send(version, "GET", "/metrics"),
    }).toEqual({
      preflight: { status: 204, allowed: ORIGIN },
      served: { status: 200, allowed: ORIGIN },
      unknownMethod: { status: 404, allowed: ORIGIN },
      unknownMethodByGet: { status: 404, allowed: ORIGIN },
      unknownPath: { status: 404, allowed: ORIGIN },
      wrongMethod: { status: 405, allowed: ORIGIN },
      wrongType: { status: 415, allowed: ORIGIN },
      page: { status: 200, allowed: undefined },
    });
  });

  test("an allowed origin reaches no path of etcd's gateway, and none of its methods", async () => {
    const { send } = await start();
    const methods = [...new Set(ETCD_GATEWAY.paths.values())].map((method) => createMethodUrl("/", method));
    const opened: string[] = [];
    for (const path of [...ETCD_GATEWAY.paths.keys(), ...methods])
      if ((await send(version, "OPTIONS", path)).allowed !== undefined) opened.push(path);
    expect(opened).toEqual([]);
    expect(await send(version, "POST", "/v3/kv/put")).toEqual({
      status: version === "1.1" ? 403 : 404,
      allowed: undefined,
    });
  });
});

test("an allowed origin can read that its call was evicted", async () => {
  const { open, outcomeOf } = await start();
  const unfinished = Array.from({ length: 20 }, () => open("POST", CREATE));
  for (const request of unfinished) request.write(Buffer.alloc(100_000));
  expect(await Promise.race(unfinished.map(outcomeOf))).toEqual({ status: 503, allowed: ORIGIN });
});
