// A client closes its connections to a node only if they were unused between two idle checks.

import { createClient } from "@connectrpc/connect";
import { expect, onTestFinished, test } from "vitest";
import { clientDialer } from "../../src/client/client-dialer.js";
import { KvService } from "../../src/gen/service_pb.js";
import type { Clock } from "../../src/raft/runtime/ports.js";
import { systemClock } from "../../src/util/system-clock.js";
import { serve } from "../server/services/nodes.js";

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
