// Calls that are cancelled or lack credentials are not served, and do not affect other calls on the stream.

import { getEventListeners } from "node:events";
import { Code, ConnectError } from "@connectrpc/connect";
import { expect, onTestFinished, test, vi } from "vitest";
import { ErrorDetailSchema } from "../../../src/gen/raftnode/common_pb.js";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { listenHttp2 } from "../../../src/raft/transport/listeners.js";
import { callByExchange } from "../../../src/rpc/dialing/address-connections.js";
import type { ExchangeRequest } from "../../../src/rpc/exchange/awaited-response.js";
import type { CallStreamOptions } from "../../../src/rpc/exchange/unary-fallback.js";
import { systemClock } from "../../raft/transport/support/doubles.js";
import { gate } from "../../support/gate.js";
import { exchangeOn, onLoopback, sessionTo } from "../support/loopback.js";
import { get as getOver } from "./exchange-pair.js";

/** A detail that cannot be encoded, because its value is out of range. */
const UNENCODABLE = { desc: ErrorDetailSchema, value: { leaderId: -1n } };

/** Starts a server that records the requested keys and responds to `late` only after `respondLate`. */
async function open(options: Partial<CallStreamOptions> = {}) {
  const asked: string[] = [];
  const late = gate();
  const listener = await listenHttp2({
    ...onLoopback(),
    routes: (router) =>
      router.service(KvService, {
        get: async ({ key }, { timeoutMs }) => {
          asked.push(key);
          if (key === "deadline") return { value: Buffer.from(timeoutMs() === undefined ? "none" : "some") };
          if (key.startsWith("late")) await late.opened;
          if (key === "no")
            throw new ConnectError("not here", Code.FailedPrecondition, undefined, [UNENCODABLE]);
          return { value: Buffer.from(key) };
        },
      }),
  });
  onTestFinished(() => listener.close());
  const session = sessionTo(`http://127.0.0.1:${listener.address.port}`);
  const exchange = exchangeOn(session, options);

  return {
    asked,
    respondLate: late.open,
    session,
    exchange,
    get: (key: string, call?: Partial<ExchangeRequest>) =>
      getOver(exchange, key, { deadlineMs: 60_000, ...call }),
  };
}

test("a call with an already aborted signal is not served", async () => {
  const { asked, get } = await open();
  const signal = AbortSignal.abort(new Error("enough"));
  await expect(get("never", { signal })).rejects.toThrow("enough");
  expect(await get("next")).toBe("next");
  expect([asked, getEventListeners(signal, "abort")]).toEqual([["next"], []]);
});

test("a call without a deadline waits until it is cancelled", async () => {
  const { asked, exchange } = await open();
  const caller = new AbortController();
  const call = { input: { key: "late" }, headers: {}, timeoutMs: 0, signal: caller.signal };
  const given = callByExchange(exchange, KvService.method.get, call);
  await expect.poll(() => asked.length, { interval: 1 }).toBe(1);
  caller.abort(new Error("enough"));
  await expect(given).rejects.toMatchObject({ code: Code.Canceled, rawMessage: "enough" });
});

test("cancelling a call on a closed exchange does not affect the other calls", async () => {
  const { asked, respondLate, exchange, get } = await open();
  const caller = new AbortController();
  const given = get("late and cancelled", { signal: caller.signal });
  const waiting = get("late");
  await expect.poll(() => asked.length, { interval: 1 }).toBe(2);
  exchange.close();
  caller.abort(new Error("enough"));
  await expect(given).rejects.toThrow("enough");
  respondLate();
  expect(await waiting).toBe("late");
});

test("a call sent just before its deadline still carries a timeout", async () => {
  // The call had to wait for its connection, and its timer has not fired yet.
  const { get } = await open({ clock: { ...systemClock, after: () => () => undefined } });
  expect(await get("deadline", { deadlineMs: 0.1 })).toBe("some");
});

test("a timeout keeps the stream as long as other calls get responses", async () => {
  const DEADLINE_MS = 54_321;
  let passDeadline = (): void => undefined;
  const { asked, session, get } = await open({
    clock: {
      ...systemClock,
      after: (delayMs, run) => {
        if (delayMs !== DEADLINE_MS) return systemClock.after(delayMs, run);
        passDeadline = run;
        return () => undefined;
      },
    },
  });
  const opened = vi.spyOn(session, "request");
  const late = get("late", { deadlineMs: DEADLINE_MS });
  await expect.poll(() => asked, { interval: 1 }).toEqual(["late"]);
  expect(await get("a")).toBe("a");
  passDeadline();
  await expect(late).rejects.toMatchObject({ failure: "deadline" });
  expect(await get("b")).toBe("b");
  expect(opened).toHaveBeenCalledTimes(1);
});

test("an error with an unencodable detail keeps its code and spares other calls", async () => {
  const { get } = await open();
  const [refused, other] = [get("no"), get("a")];
  await expect(refused).rejects.toMatchObject({ code: Code.FailedPrecondition, rawMessage: "not here" });
  expect([await other, await get("b")]).toEqual(["a", "b"]);
});

test("a response does not retain the buffer of its batch", async () => {
  const { exchange } = await open();
  const responses = await Promise.all(
    Array.from({ length: 100 }, (_, nth) =>
      callByExchange(exchange, KvService.method.get, {
        input: { key: `key ${nth}` },
        headers: {},
        timeoutMs: 60_000,
        signal: undefined,
      }),
    ),
  );
  for (const { message } of responses) expect(message.value.buffer.byteLength).toBeLessThan(100);
});
