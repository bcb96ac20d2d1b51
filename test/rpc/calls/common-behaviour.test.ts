// Behaviour that is common to all protocols: the handler's context, the guard, memory accounting and logging.

import { once } from "node:events";
import { constants } from "node:http2";
import { setTimeout } from "node:timers/promises";
import { Code, ConnectError, type HandlerContext } from "@connectrpc/connect";
import { describe, expect, test } from "vitest";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import type { Admission } from "../../../src/rpc/calls/call-guard.js";
import { connectionKey } from "../../../src/rpc/connection.js";
import { EXCHANGE_PATH } from "../../../src/rpc/exchange/exchange-codec.js";
import { PROTOCOLS, timeoutHeaders } from "../support/protocols.js";
import { CALLER, type InMemoryNodeOptions, inMemoryNode, settle, textOf } from "./in-memory-node.js";

const DAY_MS = 24 * 3_600_000;
const UNARY = PROTOCOLS.filter(([, { isStream }]) => !isStream);

/** Creates a node that responds to each call once `work` has finished. */
function nodeThat(work: (context: HandlerContext) => unknown, options: InMemoryNodeOptions = {}) {
  const started: HandlerContext[] = [];
  const serve = async (context: HandlerContext) => {
    started.push(context);
    await work(context);
    return {};
  };
  const node = inMemoryNode({
    routes: (router) =>
      router.service(KvService, {
        get: (_, context) => serve(context),
        async *watch(_, context) {
          yield await serve(context);
        },
      }),
    ...options,
  });
  return { ...node, started };
}

const responses = (): void => undefined;
const waits = async ({ signal }: HandlerContext): Promise<void> => {
  await setTimeout(DAY_MS, undefined, { signal });
};
const refuse = (): never => {
  throw new ConnectError("access denied", Code.PermissionDenied);
};

describe.each(PROTOCOLS)("a call by %s", (_, protocol) => {
  test("the handler gets the caller's headers and connection, and no default deadline", async () => {
    const { open, started, logger } = nodeThat(responses);
    const { headers } = await open(protocol, { "x-own": "mine", "set-cookie": ["a", "b"] }).finish(
      protocol.body(0),
    );
    expect([headers[0]?.[":status"], logger.lines]).toEqual(["200", []]);
    const given = started.map(({ requestHeader, values, timeoutMs, requestMethod }) => ({
      headers: [requestHeader.get("x-own"), requestHeader.get("set-cookie")],
      from: values.get(connectionKey).remoteAddress,
      timeoutMs: timeoutMs(),
      requestMethod,
    }));
    expect(given).toEqual([
      { headers: ["mine", "a, b"], from: CALLER.remoteAddress, timeoutMs: undefined, requestMethod: "POST" },
    ]);
  });

  test("the handler gets a deadline that is 24 days away", async () => {
    const timeoutMs = 24 * DAY_MS;
    const { open, started } = nodeThat(responses);
    await open(protocol, timeoutHeaders(protocol, timeoutMs)).finish(protocol.body(timeoutMs));
    expect(started.map((context) => Math.round((context.timeoutMs() ?? 0) / DAY_MS))).toEqual([24]);
  });

  test.each<[string, () => Admission | undefined, boolean]>([
    ["accepts it", () => undefined, true],
    ["rejects it", refuse, false],
    ["rejects its message", () => ({ authorizeRequest: refuse, onWithdrawn: () => responses }), false],
  ])("a call waits for an asynchronous guard that %s", async (_, decide, isServed) => {
    const decision = new AbortController();
    const decided = once(decision.signal, "abort");
    const { open, started, held } = nodeThat(responses, { guard: () => decided.then(decide) });
    const ended = open(protocol).finish(protocol.body(0));
    await settle();
    expect(started.length).toBe(0);
    decision.abort();
    const isRefused = /access denied/.test(textOf(await ended));
    expect({ started: started.length, isRefused }).toEqual({
      started: isServed ? 1 : 0,
      isRefused: !isServed,
    });
    await expect.poll(held).toBe(0);
  });

  test("the message of an unexpected error is logged and hidden from the caller", async () => {
    const { open, logger } = nodeThat(() => Promise.reject(new Error("secret")));
    const text = textOf(await open(protocol).finish(protocol.body(0)));
    expect(text).toContain("internal error");
    expect(text).not.toContain("secret");
    const fields = {
      path: `/raftnode.v1.KvService/${protocol.isStream ? "Watch" : "Get"}`,
      error: "secret",
      needsAction: true,
    };
    expect(logger.lines).toEqual([{ level: "warn", fields, message: "a handler failed unexpectedly" }]);
  });

  test.each(["before", "after"])(
    "a client that disconnects %s its request is complete leaks nothing",
    async (when) => {
      const { open, started, logger, held } = nodeThat(waits);
      const { stream, finish } = open(protocol);
      if (when === "before") stream.take(protocol.body(0).subarray(0, 1));
      else void finish(protocol.body(0));
      await settle();
      stream.close();
      await settle();
      expect(started.map(({ signal }) => signal.aborted)).toEqual(when === "before" ? [] : [true]);
      expect({ held: held(), log: logger.lines }).toEqual({ held: 0, log: [] });
    },
  );
});

test.each(PROTOCOLS.filter(([, { isStream }]) => isStream))(
  "a client that disconnects during %s is not logged",
  async (_, protocol) => {
    const { open, logger } = inMemoryNode({
      routes: (router) =>
        router.rpc(KvService.method.watch, async function* (_, { signal }) {
          yield {};
          await once(signal, "abort");
          yield {};
        }),
    });
    const { stream, finish, received } = open(protocol);
    void finish(protocol.body(0));
    await settle();
    expect(received.body).not.toBe("");
    stream.close();
    await settle();
    expect(logger.lines).toEqual([]);
  },
);

test.each(PROTOCOLS)("only a stream asks proxies not to buffer it, by %s", async (_, protocol) => {
  const { headers } = await nodeThat(responses).open(protocol).finish(protocol.body(0));
  expect(headers[0]?.["x-accel-buffering"]).toBe(protocol.isStream ? "no" : undefined);
});

describe.each(UNARY)("a unary request by %s", (_, protocol) => {
  /** The start of a long message, including the frame prefix if the protocol has one. */
  const BEGINNING =
    protocol.type === "application/json" ? Buffer.from('{"key') : Buffer.from([0, 0, 1, 0, 0]);
  const MORE = Buffer.alloc(1_000, "y");

  test("all received bytes count against the memory budget", async () => {
    const { open, held } = nodeThat(responses);
    const { stream } = open(protocol);
    stream.take(BEGINNING);
    await settle();
    const before = held();
    for (const _ of [1, 2]) stream.take(Buffer.alloc(20_000, "y"));
    await settle();
    expect(held() - before).toBeGreaterThan(30_000);
  });

  test("an oversized request is rejected before it is complete", async () => {
    const { open, started } = nodeThat(waits, { maxBytes: 500 });
    const { stream, ended } = open(protocol);
    stream.take(protocol.path === EXCHANGE_PATH ? Buffer.from([0, 1, 0, 0, 0]) : BEGINNING);
    stream.take(MORE);
    expect(textOf(await ended)).toMatch(/resource_exhausted|(grpc-status|code)\W+8/);
    expect(started).toEqual([]);
  });
});

test.each(PROTOCOLS.filter(([, { path }]) => path.includes("KvService")))(
  "an unwritable response by %s resets the stream and is logged",
  async (_, protocol) => {
    // The web's `Headers` class accepts values that are invalid in each HTTP version.
    const value = protocol.http === "2" ? "1" : "\x7f";
    const { open, logger } = nodeThat(({ responseHeader }) => responseHeader.set("keep-alive", value));
    const { finish, received } = open(protocol);
    void finish(protocol.body(0));
    await settle();
    expect(received.ends).toEqual([{ reset: constants.NGHTTP2_INTERNAL_ERROR }]);
    const fields = { path: protocol.path, error: expect.stringContaining("keep-alive") };
    expect(logger.lines).toEqual([{ level: "warn", fields, message: "a response could not be written" }]);
  },
);
