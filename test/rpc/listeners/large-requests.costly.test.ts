// Tests that large requests on many HTTP/1.1 connections take turns, instead of evicting each other.

import { once } from "node:events";
import { request } from "node:http";
import { setImmediate } from "node:timers/promises";
import { create, toBinary } from "@bufbuild/protobuf";
import { expect, onTestFinished, test } from "vitest";
import { KvService, SetRequestSchema } from "../../../src/gen/raftnode/kv_pb.js";
import { listenHttp1 } from "../../../src/raft/transport/listeners.js";
import { onLoopback } from "../support/loopback.js";

const MIB = 1024 * 1024;
const PIECE_BYTES = 64 * 1024;

test("serves more large requests at once than fit into the budget", async () => {
  const listener = await listenHttp1({
    ...onLoopback(),
    routes: (router) => router.service(KvService, { set: () => ({}) }, { readMaxBytes: 5 * MIB }),
    limits: { maxCallMemoryBytes: 128 * MIB, maxMessageBytes: 5 * MIB, maxEnvelopeBytes: 1_000 },
  });
  onTestFinished(() => listener.close());
  const url = `http://127.0.0.1:${listener.address.port}/raftnode.v1.KvService/Set`;
  const options = { method: "POST", headers: { "content-type": "application/proto" }, agent: false };
  const body = toBinary(SetRequestSchema, create(SetRequestSchema, { value: Buffer.alloc(4 * MIB) }));
  const calls = Array.from({ length: 50 }, () => request(url, options));
  const outcomes = calls.map((call) =>
    once(call, "response").then(([response]) => response.resume().statusCode, String),
  );
  // As on a network, all requests arrive side by side.
  for (let at = 0; at < body.length; at += PIECE_BYTES) {
    for (const call of calls) call.write(body.subarray(at, at + PIECE_BYTES));
    await setImmediate();
  }
  for (const call of calls) call.end();
  expect(new Set(await Promise.all(outcomes))).toEqual(new Set([200]));
});
