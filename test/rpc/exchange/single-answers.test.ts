// Calls that go one by one: what exactly is sent, what each kind of answer comes to, and when an exchange is tried again.

import type { IncomingHttpHeaders } from "node:http2";
import { Code } from "@connectrpc/connect";
import { describe, expect, test } from "vitest";
import { SingleCalls } from "../../../src/rpc/exchange/single-calls.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";
import { HeldPeer } from "../support/held-peer.js";

const GRPC = { ":status": 200, "content-type": "application/grpc" };
const CONNECT = { ":status": 200, "content-type": "application/proto" };
const OK = { "grpc-status": "0" };
const FRAMED = "\0\0\0\0\x02ab";
/** With which servers of each protocol refuse an exchange. */
const REFUSAL = { grpc: 415, connect: 404 };

function open() {
  const [peer, clock] = [new HeldPeer(), new ManualClock()];
  const calls = new SingleCalls({ source: peer, clock, maxResponseBytes: 100 });
  /** Resolves when the call has left. */
  const send = async () => {
    const call = calls.call({
      id: 1,
      path: "/a.Service/Call",
      headers: { authorization: "Bearer a" },
      body: Buffer.from("ab"),
      timeoutMs: 0,
      isOver: false,
      onAbandoned: () => undefined,
    });
    const outcome = call.then(String, (error: unknown) => error);
    await clock.settle();
    return { outcome };
  };
  return { peer, clock, calls, send };
}

test.each([
  ["grpc", { "content-type": "application/grpc+proto", te: "trailers" }, FRAMED],
  ["connect", { "content-type": "application/proto", "connect-protocol-version": "1" }, "ab"],
] as const)("a call by %s has its own headers and those of its protocol", async (protocol, own, body) => {
  const { peer, calls, send } = open();
  calls.exchangeRefused(peer.connection, REFUSAL[protocol]);
  await send();
  const { headers, sent, writableEnded } = peer.stream;
  expect(headers).toEqual({
    ":method": "POST",
    ":path": "/a.Service/Call",
    authorization: "Bearer a",
    ...own,
  });
  expect([String(sent), writableEnded]).toEqual([body, true]);
});

type Case = readonly [
  what: string,
  answer: readonly [headers: Record<string, string | number>, body?: string, trailers?: IncomingHttpHeaders],
  /** The answer's text, what its error has, or that the other protocol is tried. */
  outcome: string | object,
];
const OTHER = "the other protocol is tried";
/** google.rpc.Status with code 5, the message "no" and an empty detail of the type `a.B`. */
const DETAILS = btoa("\x08\x05\x12\x02no\x1a\x07\x0a\x05x/a.B");

const ANSWERS: Readonly<Record<keyof typeof REFUSAL, readonly Case[]>> = {
  grpc: [
    ["a message", [GRPC, FRAMED, OK], "ab"],
    ["an empty message", [GRPC, "\0\0\0\0\0", OK], ""],
    ["a type with a parameter", [{ ...GRPC, "content-type": "application/grpc;a=b" }, FRAMED, OK], "ab"],
    ["a message without a status", [GRPC, FRAMED], { failure: "killed" }],
    ["a status without a message", [GRPC, "", OK], { failure: "rejected" }],
    ["a compressed message", [GRPC, "\x01\0\0\0\x02ab", OK], { failure: "rejected" }],
    ["an error behind a message", [GRPC, FRAMED, { "grpc-status": "10" }], { code: Code.Aborted }],
    [
      "an error with details",
      [GRPC, "", { "grpc-status": "5", "grpc-status-details-bin": DETAILS }],
      { code: Code.NotFound, rawMessage: "no", details: [{ type: "a.B" }] },
    ],
    [
      "an error that nobody knows, in words that are not escaped",
      [GRPC, "", { "grpc-status": "77", "grpc-message": "%", "grpc-status-details-bin": "%" }],
      { code: Code.Unknown, rawMessage: "%" },
    ],
    ["a proxy's page", [{ ":status": 504, "content-type": "text/html" }, "<p>"], { code: Code.Unavailable }],
    ["gRPC-Web", [{ ...GRPC, "content-type": "application/grpc-web" }], OTHER],
    ["its type with another status", [{ ...GRPC, ":status": 415 }], OTHER],
  ],
  connect: [
    ["a message", [CONNECT, "ab"], "ab"],
    ["a type with a parameter", [{ ...CONNECT, "content-type": "application/proto;a=b" }, "ab"], "ab"],
    [
      "an error",
      [{ ":status": 404, "content-type": "application/json; charset=utf-8" }, '{"code":"not_found"}'],
      { code: Code.NotFound },
    ],
    [
      "an error that cannot be read",
      [{ ":status": 401, "content-type": "application/json" }, "<p>"],
      { code: Code.Unauthenticated, rawMessage: "the peer responded with HTTP 401" },
    ],
    ["a proxy's page", [{ ":status": 502 }, "<p>"], { code: Code.Unavailable }],
    ["JSON that is no error", [{ ...CONNECT, "content-type": "application/json" }, "{}"], OTHER],
    ["an error that is no JSON", [{ ...CONNECT, ":status": 404 }], OTHER],
    ["a type that only begins so", [{ ...CONNECT, "content-type": "application/protobuf" }], OTHER],
  ],
};

describe.each(["grpc", "connect"] as const)("a call by %s", (protocol) => {
  test.each(ANSWERS[protocol])("is answered with %s", async (_, answer, expected) => {
    const { peer, clock, calls, send } = open();
    calls.exchangeRefused(peer.connection, REFUSAL[protocol]);
    const { outcome } = await send();
    peer.stream.answer(...answer);
    await clock.settle();
    const seen = peer.streams.length > 1 ? OTHER : await outcome;
    if (typeof expected === "string") expect(seen).toBe(expected);
    else expect(seen).toMatchObject(expected);
  });

  test("whose stream is reset has no answer, however whole that looks", async () => {
    const { peer, calls, send } = open();
    calls.exchangeRefused(peer.connection, REFUSAL[protocol]);
    const { outcome } = await send();
    peer.stream.rstCode = 8;
    peer.stream.answer(protocol === "grpc" ? GRPC : CONNECT, FRAMED, OK);
    expect(await outcome).toMatchObject({ failure: "killed", message: "the response was truncated" });
  });
});

test("a peer that speaks neither protocol is asked in the same one first the next time", async () => {
  const { peer, clock, send } = open();
  const { outcome } = await send();
  for (const status of [415, 404]) {
    peer.stream.answer({ ":status": status });
    await clock.settle();
  }
  expect(await outcome).toMatchObject({
    code: Code.Unknown,
    rawMessage: expect.stringContaining("HTTP 404"),
  });
  await send();
  expect(peer.stream.headers["content-type"]).toBe("application/grpc+proto");
});

describe("an exchange that was refused", () => {
  /** For how many seconds none is tried. */
  function pauseAfter({ peer, clock, calls }: ReturnType<typeof open>, status: number): number {
    calls.exchangeRefused(peer.connection, status);
    let seconds = 0;
    for (; calls.skipsExchange && seconds < 1_000; seconds += 1) clock.jump(1_000);
    return seconds;
  }

  test("may have begun its calls only where the status speaks of this moment", () => {
    const { peer, calls } = open();
    const statuses = [200, 400, 404, 408, 415, 429, 499, 500, 501, 502, 503, 504, 505, 506];
    const inDoubt = statuses.filter((status) => !calls.exchangeRefused(peer.connection, status));
    expect(inDoubt).toEqual([408, 500, 502, 503, 504, 506]);
  });

  test("is tried again less and less often, and soon again on a new connection", () => {
    const scene = open();
    const pauses = Array.from({ length: 8 }, () => pauseAfter(scene, 503));
    expect(pauses).toEqual([5, 10, 20, 40, 80, 160, 300, 300]);
    scene.peer.connection = {};
    expect([503, 404, 503].map((status) => pauseAfter(scene, status))).toEqual([5, 300, 300]);
  });

  test("is tried again at once where its connection has gone meanwhile", () => {
    const scene = open();
    scene.peer.connection = undefined;
    expect(pauseAfter(scene, 404)).toBe(0);
  });
});
