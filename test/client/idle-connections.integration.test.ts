// A client closes its connections to a node only if they were unused between two idle checks, and a view saves it most PINGs.

import { once } from "node:events";
import { createServer } from "node:http2";
import { type ConnectRouter, createClient, createContextValues } from "@connectrpc/connect";
import { connectNodeAdapter } from "@connectrpc/connect-node";
import { expect, onTestFinished, test } from "vitest";
import { clientDialer } from "../../src/client/client-dialer.js";
import { KvService } from "../../src/gen/raftnode/kv_pb.js";
import { REPORTS_PROGRESS } from "../../src/rpc/dialing/peer-dialer.js";
import { ManualClock } from "../../src/testing/manual-clock.js";
import type { Clock } from "../../src/util/clock.js";
import { systemClock } from "../../src/util/system-clock.js";
import { serve } from "../support/calls.js";

const CHECK_INTERVAL_MS = 300_000;

/** Starts a node whose `get` never responds. The test runs the idle checks; the timers of the sessions are real. */
async function start() {
  const never = new Promise<never>(() => {});
  const { address } = await serve((router) =>
    router.service(KvService, {
      set: () => ({}),
      get: () => never,
      async *watch() {
        yield {};
        await never;
      },
    }),
  );
  const checks = new Set<() => void>();
  const after: Clock["after"] = (delayMs, run) => {
    if (delayMs !== CHECK_INTERVAL_MS) return systemClock.after(delayMs, run);
    checks.add(run);
    return () => checks.delete(run);
  };
  const dialer = clientDialer({}, { clock: { ...systemClock, after } });
  onTestFinished(() => dialer.close());
  const isOpenAfter = (count: number): boolean => {
    for (let done = 0; done < count; done += 1) for (const run of [...checks]) if (checks.delete(run)) run();
    return dialer.metrics().length > 0;
  };
  return { client: () => createClient(KvService, dialer.dial(address)), isOpenAfter, checks, dialer };
}

test("connections stay open while in use, close after an idle interval, and open again", async () => {
  const { client, isOpenAfter, checks, dialer } = await start();
  for (const calls of [1, 3]) {
    for (let made = 0; made < calls; made += 1) {
      await client().set({});
      expect(isOpenAfter(1)).toBe(true);
    }
    expect({ isOpen: isOpenAfter(1), timers: checks.size }).toEqual({ isOpen: false, timers: 0 });
  }
  await client().set({});
  await dialer.close();
  expect(checks.size).toBe(0);
});

test("a call in flight keeps the connections open", async () => {
  const { client, isOpenAfter } = await start();
  const call = new AbortController();
  const ended = client()
    .get({}, { signal: call.signal })
    .catch(() => {});
  expect(isOpenAfter(3)).toBe(true);
  call.abort();
  await ended;
  expect(isOpenAfter(1)).toBe(false);
});

test("an open stream keeps the connections open", async () => {
  const { client, isOpenAfter } = await start();
  const stream = new AbortController();
  await client().watch({}, { signal: stream.signal })[Symbol.asyncIterator]().next();
  expect(isOpenAfter(3)).toBe(true);
  stream.abort();
  expect(isOpenAfter(1)).toBe(false);
});

test("the idle check does not keep the process alive", async () => {
  const { address } = await serve(() => {});
  const dialer = clientDialer({});
  const before = process.getActiveResourcesInfo();
  dialer.dial(address);
  const after = process.getActiveResourcesInfo();
  await dialer.close();
  expect(after).toEqual(before);
});

test.each([
  { streams: ["view"], silentMs: 5_000, pings: 0 },
  { streams: ["view"], silentMs: 6_000, pings: 1 },
  { streams: ["view", "feed"], silentMs: 1_000, pings: 1 },
])(
  "a connection with $streams sends $pings PINGs in $silentMs ms of silence",
  async ({ streams, silentMs, pings }) => {
    const routes = (router: ConnectRouter) =>
      router.rpc(KvService.method.watch, async function* (_, { signal }) {
        yield {};
        await once(signal, "abort");
      });
    let received = 0;
    const server = createServer(connectNodeAdapter({ routes })).listen(0, "127.0.0.1");
    server.on("session", (session) => session.on("ping", () => (received += 1)));
    await once(server, "listening");
    const [clock, ending] = [new ManualClock(), new AbortController()];
    const dialer = clientDialer({}, { clock });
    onTestFinished(async () => {
      ending.abort();
      const closed = dialer.close();
      await clock.advance(10_000);
      await closed;
      server.close();
    });
    const client = createClient(KvService, dialer.dial(`127.0.0.1:${Object(server.address()).port}`));
    const open = (kind: string): Promise<unknown> => {
      const contextValues = createContextValues().set(REPORTS_PROGRESS, kind === "view");
      return client.watch({}, { signal: ending.signal, contextValues })[Symbol.asyncIterator]().next();
    };
    for (const kind of streams) await open(kind);
    await clock.advance(silentMs);
    // This request arrives behind any PING.
    await open("view");
    expect(received).toBe(pings);
  },
);
