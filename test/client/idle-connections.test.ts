// A client closes its connections only if they were unused between two idle checks.

import { createRouterTransport } from "@connectrpc/connect";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { IdleConnections } from "../../src/client/connections/idle-connections.js";
import { ConnectDialer } from "../../src/client/connections/peer-dialer.js";
import { KvService } from "../../src/gen/service_pb.js";
import { systemClock } from "../../src/node/loop/system-clock.js";
import { RpcMetrics } from "../../src/transport/transport-metrics.js";
import { SIMULATED_TIMERS } from "../support/simulated-time.js";

const CHECK_INTERVAL_MS = 300_000;

beforeEach(() => {
  vi.useFakeTimers(SIMULATED_TIMERS);
});
afterEach(() => {
  vi.useRealTimers();
});

const node = createRouterTransport((router) => router.service(KvService, { watch: async function* () {} }));

/** A dialer without sockets, whose counters the test sets. */
class CountingDialer extends ConnectDialer {
  calls = 0;
  inFlight = 0;
  isClosed = false;
  closing = Promise.resolve();

  override dial() {
    return node;
  }

  override metrics() {
    const unused = { ...new RpcMetrics(systemClock).view(), address: "a:1", rpc: "Set" };
    return [{ ...unused, rpc: "Get", calls: this.calls, inFlight: this.inFlight }, unused];
  }

  override close(): Promise<void> {
    this.isClosed = true;
    return this.closing;
  }
}

function start() {
  let newest = new CountingDialer();
  const connections = new IdleConnections(() => {
    newest = new CountingDialer();
    return newest;
  });
  /** Makes a call and returns the dialer that handled it. */
  const call = () => {
    connections.dial("a:1");
    newest.calls += 1;
    return newest;
  };
  const openStream = async (signal: AbortSignal) => {
    async function* requests() {
      yield {};
    }
    await connections.dial("a:1").stream(KvService.method.watch, signal, 0, undefined, requests());
  };
  return { connections, call, openStream };
}

async function isClosedAfter(checks: number, dialer: CountingDialer): Promise<boolean> {
  await vi.advanceTimersByTimeAsync(checks * CHECK_INTERVAL_MS);
  return dialer.isClosed;
}

test("connections stay open while in use, and close after an idle interval", async () => {
  const { call } = start();
  for (const calls of [1, 1, 3]) {
    const dialer = call();
    expect(await isClosedAfter(1, dialer)).toBe(false);
    for (let made = 1; made < calls; made += 1) {
      expect(call()).toBe(dialer);
      expect(await isClosedAfter(1, dialer)).toBe(false);
    }
    expect(await isClosedAfter(1, dialer)).toBe(true);
    expect(vi.getTimerCount()).toBe(0);
  }
});

test("a call in flight keeps the connections open", async () => {
  const dialer = start().call();
  dialer.inFlight = 1;
  expect(await isClosedAfter(3, dialer)).toBe(false);
  dialer.inFlight = 0;
  expect(await isClosedAfter(1, dialer)).toBe(true);
});

test("open streams keep the connections open, but an already aborted one does not", async () => {
  const { call, openStream } = start();
  const dialer = call();
  const streams = [new AbortController(), new AbortController()];
  for (const { signal } of streams) await openStream(signal);
  await openStream(AbortSignal.abort()).catch(() => undefined);
  for (const stream of streams) {
    expect(await isClosedAfter(3, dialer)).toBe(false);
    stream.abort();
  }
  expect(await isClosedAfter(1, dialer)).toBe(true);
});

test.each(["idle", "current"] as const)(
  "close waits for the %s connections and leaves no timer",
  async (slow) => {
    const { connections, call } = start();
    const idle = call();
    let finish = (): void => {};
    const closing = new Promise<void>((resolve) => {
      finish = resolve;
    });
    if (slow === "idle") idle.closing = closing;
    await isClosedAfter(2, idle);
    const current = call();
    if (slow === "current") current.closing = closing;
    const closed = vi.fn();
    void connections.close().then(closed);
    expect(await isClosedAfter(0, current)).toBe(true);
    expect(closed).not.toHaveBeenCalled();
    finish();
    await vi.advanceTimersByTimeAsync(0);
    expect(closed).toHaveBeenCalled();
    expect(vi.getTimerCount()).toBe(0);
  },
);

test("the idle check does not keep the process alive", async () => {
  vi.useRealTimers();
  const { connections, call } = start();
  const before = process.getActiveResourcesInfo();
  call();
  const after = process.getActiveResourcesInfo();
  await connections.close();
  expect(after).toEqual(before);
});
