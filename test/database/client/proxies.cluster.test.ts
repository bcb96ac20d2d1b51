// `connectDatabase` behind a proxy that buffers, stalls, resets and responds with errors of its own.

import { Code } from "@connectrpc/connect";
import { describe, expect, onTestFinished, test } from "vitest";
import { clusterTransport as pageTransport } from "../../../src/browser.js";
import { clusterTransport } from "../../../src/client.js";
import { DatabaseCalls } from "../../../src/database/client/database-calls.js";
import { remoteDatabase } from "../../../src/database/client/remote-database.js";
import { remoteFeed } from "../../../src/database/client/remote-feed.js";
import { Random } from "../../../src/testing/time/random.js";
import type { Clock } from "../../../src/util/clock.js";
import { systemClock } from "../../../src/util/system-clock.js";
import { collect } from "../../support/iteration.js";
import { propertyRuns } from "../../support/property.js";
import { type ProxyFault, startFaultyProxy } from "./faulty-proxy.js";
import { PATIENT, type shop, startShop } from "./shop.js";

const FAULTS: readonly ProxyFault[] = ["buffer", "stall", "reset", "late502", 404, 502, 503];
const TEA = { item: "tea", count: 1 };
/** Reopening a stream too early is harmless, so these tests need not wait for a real silence. */
const HASTY: Pick<Clock, "every"> = { every: (periodMs, run) => systemClock.every(periodMs / 20, run) };
const { seed, numRuns } = propertyRuns(1);

describe.each(["a page", "a Node.js client"])("%s", (kind) => {
  async function behindProxy() {
    const { replica, address } = await startShop();
    const proxy = await startFaultyProxy(address, kind === "a page" ? "1.1" : "2");
    const options = { endpoints: [proxy.address], clusterId: "shop", ...PATIENT };
    const transport =
      kind === "a page"
        ? pageTransport({ ...options, endpoints: [`http://${proxy.address}`] })
        : clusterTransport(options);
    onTestFinished(() => transport.close());
    const db = remoteDatabase<typeof shop, unknown>(transport, options);
    const after = await replica.read(({ appliedIndex }) => appliedIndex, PATIENT);
    const feed = remoteFeed(new DatabaseCalls(transport, PATIENT.deadlineMs), { after }, HASTY);
    await replica.commands.add(TEA);
    const first = (await feed.next()).value;
    return { replica, proxy, db, feed, first };
  }

  test.each(Array.from({ length: numRuns }, (_, run) => seed + run))(
    "applies each command once, reports true outcomes, and misses no change (seed %i)",
    async (runSeed) => {
      const random = new Random(runSeed);
      const { replica, proxy, db, feed, first } = await behindProxy();
      const expected = replica.changes({ after: first.index });
      const outcomes = new Map<string, unknown>();
      const add = async (item: string, deadlineMs: number): Promise<void> => {
        const call = db.commands.add({ item, count: 1 }, { deadlineMs });
        // A ConnectError has no outcome, and means that the call had no effect.
        outcomes.set(
          item,
          await call.then(
            () => "applied",
            ({ outcome = "notApplied" }) => outcome,
          ),
        );
      };
      for (const [step, fault] of random.shuffled([...FAULTS, ...FAULTS]).entries()) {
        const early = add(`${step} before ${fault}`, 1_000);
        for (let turns = random.int(0, 20); turns > 0; turns -= 1) await new Promise(setImmediate);
        proxy.set(fault, random.chance(0.5) ? random.int(1, 5) : undefined);
        const waiting = feed.next();
        const during = [1, 2].map((n) => add(`${step}.${n} during ${fault}`, random.int(300, 1_000)));
        await Promise.all([early, ...during, replica.commands.add(TEA)]);
        if (fault !== "buffer") proxy.set(undefined);
        await replica.commands.note(step);
        // The feed delivers everything up to that note, although the stalled streams stay open and buffering goes on.
        for (let change = (await waiting).value; ; change = (await feed.next()).value) {
          expect(change.index, `step ${step}: ${fault}`).toBe((await expected.next()).value.index);
          if (change.command === "note") break;
        }
      }
      const allowed = { applied: [1], notApplied: [undefined], unknown: [1, undefined] };
      for (const [item, outcome] of outcomes)
        expect(Reflect.get(allowed, String(outcome)), item).toContain(await replica.queries.count(item));
      expect([...outcomes.values()]).toContain("applied");
    },
    300_000,
  );

  test.each([400, 404, 405, 429, 500, 504, 520])("continues its feed after a proxy's %i", async (status) => {
    const { replica, proxy, feed } = await behindProxy();
    proxy.set(status, 4);
    await replica.commands.add(TEA);
    expect((await feed.next()).value).toMatchObject({ result: 2 });
  });

  // To a Node.js client, a proxy that refuses its probes is a node that cannot be reached.
  if (kind !== "a page") return;
  test("ends its feed when the proxy refuses the caller", async () => {
    const { proxy, feed } = await behindProxy();
    proxy.set(403);
    await expect(collect(feed)).rejects.toMatchObject({ code: Code.PermissionDenied });
  });
});
