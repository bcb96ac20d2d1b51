// Calls that share a stream over real HTTP/2 each have their own result, authorization and deadline. No client affects another.

import { getEventListeners, once } from "node:events";
import { Code, ConnectError } from "@connectrpc/connect";
import { describe, expect, it, test } from "vitest";
import { ErrorDetailSchema } from "../../../src/gen/raftnode/common_pb.js";
import type { CallGuard } from "../../../src/rpc/calls/call-guard.js";
import { ExchangeBySize } from "../../../src/rpc/dialing/address-connections.js";
import type { ExchangeRequest } from "../../../src/rpc/exchange/awaited-response.js";
import { ExchangeClient } from "../../../src/rpc/exchange/exchange-client.js";
import { MAX_SHARED_BYTES } from "../../../src/rpc/exchange/exchange-codec.js";
import { classifyFailure } from "../../../src/rpc/transport-errors.js";
import type { Clock } from "../../../src/util/clock.js";
import { systemClock } from "../../raft/transport/support/doubles.js";
import { failureOf } from "../../support/failure.js";
import { gate } from "../../support/gate.js";
import { exchangeOn } from "../support/loopback.js";
import { GET, get, pair } from "./exchange-pair.js";

describe("a shared stream", () => {
  it("each call fails with its own error and details", async () => {
    const { exchange } = await pair((key) => {
      if (key === "fine") return "yes";
      throw new ConnectError("grüße: no", Code.FailedPrecondition, undefined, [
        { desc: ErrorDetailSchema, value: { reason: "notLeader", leaderId: 3n } },
      ]);
    });
    const [fine, refused, unknown, malformed] = await Promise.all([
      get(exchange, "fine"),
      failureOf(get(exchange, "refused")),
      failureOf(get(exchange, "any", { path: "/raftnode.v1.KvService/Nothing" })),
      failureOf(get(exchange, "any", { body: Uint8Array.of(0xff) })),
    ]);
    expect(fine).toBe("yes");
    expect(refused).toMatchObject({ code: Code.FailedPrecondition, rawMessage: "grüße: no" });
    expect(refused instanceof ConnectError && refused.findDetails(ErrorDetailSchema)).toMatchObject([
      { reason: "notLeader", leaderId: 3n },
    ]);
    expect(unknown).toMatchObject({ code: Code.Unimplemented });
    expect(malformed).toMatchObject({ code: Code.InvalidArgument });
  });

  it("each call is authorized by its own headers", async () => {
    const guard: CallGuard = ({ authorization, connection }) => {
      if (authorization === "Bearer good" && connection.remoteAddress === "127.0.0.1") return undefined;
      throw new ConnectError("unknown caller", Code.Unauthenticated);
    };
    const { exchange } = await pair((_, context) => context.requestHeader.get("x-more") ?? "none", guard);
    const headers = { authorization: "Bearer good" };
    const responses = await Promise.all([
      get(exchange, "a", { headers }),
      failureOf(get(exchange, "b")),
      get(exchange, "c", { headers: { ...headers, "X-More": "ü" } }),
      failureOf(get(exchange, "d", { headers: { authorization: "Bearer bad" } })),
    ]);
    expect(responses).toMatchObject([
      "none",
      { code: Code.Unauthenticated },
      "ü",
      { code: Code.Unauthenticated },
    ]);
  });

  it("cancelling a call aborts its handler's signal", async () => {
    const [began, ended] = [gate(), gate()];
    const { exchange } = await pair(async (_, context) => {
      context.signal.addEventListener("abort", ended.open, { once: true });
      began.open();
      await ended.opened;
      return "late";
    });
    const controller = new AbortController();
    const { signal } = controller;
    const calls = Array.from({ length: 20 }, () => failureOf(get(exchange, "a", { signal })));
    await began.opened;
    // Node.js warns of a leak when a signal has more than ten listeners.
    expect(getEventListeners(signal, "abort")).toHaveLength(1);
    controller.abort(new Error("enough"));
    for (const call of calls) expect(await call).toMatchObject({ message: "enough" });
    await ended.opened;
  });

  it("a deadline that is too large to encode is omitted", async () => {
    const { session } = await pair((_, { timeoutMs }) => String(timeoutMs()));
    const clock: Clock = { ...systemClock, after: () => () => undefined };
    const exchange = exchangeOn(session, { clock });
    for (const deadlineMs of [2 ** 31, 2 ** 32 + 5_000, Number.POSITIVE_INFINITY])
      expect(await get(exchange, "a", { deadlineMs })).toBe("undefined");
  });

  it("on shutdown, calls in flight get responses and new calls are rejected", async () => {
    const began = gate();
    const { exchange, listener } = await pair(async (_, context) => {
      began.open();
      await once(context.signal, "abort");
      return "in time";
    });
    const call = get(exchange, "a");
    await began.opened;
    const closed = listener.close();
    expect(await call).toBe("in time");
    await closed;
    expect(["refused", "closing"]).toContain(classifyFailure(await failureOf(get(exchange, "b"))));
  });
});

test("a call leaves no listener and no timer behind, however it ends", async () => {
  const { session } = await pair(async (key, { signal }) => {
    if (key === "fails") throw new ConnectError("no", Code.FailedPrecondition);
    if (key === "slow") await once(signal, "abort");
    return key;
  });
  let timers = 0;
  const clock: Clock = {
    ...systemClock,
    after: (delayMs, run) => {
      timers += 1;
      let isOver = false;
      const end = (): void => {
        timers -= isOver ? 0 : 1;
        isOver = true;
      };
      const cancel = systemClock.after(delayMs, () => {
        end();
        run();
      });
      return () => {
        end();
        cancel();
      };
    },
  };
  const exchange = new ExchangeClient({ source: session, clock, maxResponseBytes: 1_000 });
  // A signal that outlives the calls.
  const caller = new AbortController();
  const { signal } = caller;
  const protocols: Readonly<Record<string, Partial<ExchangeRequest>>> = {
    fine: {},
    fails: {},
    slow: { deadlineMs: 20 },
  };
  for (const [key, call] of Object.entries(protocols)) {
    await get(exchange, key, { signal, ...call }).catch(() => undefined);
    expect([key, timers, getEventListeners(signal, "abort").length]).toEqual([key, 0, 0]);
  }
  const last = failureOf(get(exchange, "slow", { signal }));
  caller.abort(new Error("enough"));
  expect(await last).toMatchObject({ message: "enough" });
  expect([timers, getEventListeners(signal, "abort").length]).toEqual([0, 0]);
  exchange.close();
});

test("small and large requests use separate sessions", async () => {
  const taken: string[] = [];
  const clientOf = (name: string) =>
    new ExchangeClient({
      source: {
        request: () => Promise.reject(new Error(`asked for ${name}`)),
        notifyResponseByteRead: () => undefined,
        isCurrent: () => true,
        connection: undefined,
      },
      clock: systemClock,
      maxResponseBytes: 1_000,
    });
  const exchange = new ExchangeBySize(clientOf("small"), clientOf("large"));
  for (const length of [0, MAX_SHARED_BYTES, MAX_SHARED_BYTES + 1]) {
    const call = { path: GET, headers: {}, body: new Uint8Array(length), deadlineMs: undefined };
    await exchange.call(call).catch(({ message }: Error) => taken.push(message));
  }
  expect(taken).toEqual(["asked for small", "asked for small", "asked for large"]);
});
