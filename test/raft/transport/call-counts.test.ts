// Compares the metrics of calls to and from peers with plain lists of the calls.

import { Code, ConnectError } from "@connectrpc/connect";
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { ReceivedMetrics } from "../../../src/raft/transport/transport-metrics.js";
import { ROUND_TRIP_BOUNDS_MS, RpcMetrics } from "../../../src/rpc/dialing/rpc-metrics.js";
import { TransportError } from "../../../src/rpc/transport-errors.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";
import { propertyRuns } from "../../support/property.js";
import { systemClock } from "./support/doubles.js";

/** Counts the occurrences of each name. */
function tally(names: readonly string[]): Record<string, number> {
  return Object.fromEntries(names.map((name) => [name, names.filter((each) => each === name).length]));
}

test("counts every call once, and times the successful ones", async () => {
  const clock = new ManualClock();
  const metrics = new RpcMetrics(clock);
  const times = [0, ...ROUND_TRIP_BOUNDS_MS.flatMap((bound) => [bound, bound * 1.5]), 1e6, 1];
  const outcomes = ["responded", "busy", "deadline"] as const;
  const calls = times.flatMap((ms) => outcomes.map((outcome) => ({ ms, outcome })));
  const measured: number[] = [];
  for (const { ms, outcome } of calls) {
    const startedAtMs = clock.nowMs();
    const call = metrics.measure(async () => {
      expect(metrics.view().inFlight).toBe(1);
      clock.jump(ms);
      if (outcome === "busy" || outcome === "deadline") throw new TransportError(outcome, "no");
      return outcome;
    });
    expect(await call.catch(({ failure }: TransportError) => failure)).toBe(outcome);
    if (outcome === "responded") measured.push(clock.nowMs() - startedAtMs);
  }
  const between = (above: number, most: number) => measured.filter((ms) => ms > above && ms <= most).length;
  const bounds = [-1, ...ROUND_TRIP_BOUNDS_MS, Number.POSITIVE_INFINITY];
  expect(metrics.view()).toEqual({
    calls: calls.length,
    inFlight: 0,
    messages: 0,
    bytes: 0,
    failures: { busy: times.length, deadline: times.length },
    duration: {
      boundsMs: ROUND_TRIP_BOUNDS_MS,
      count: measured.length,
      maxMs: Math.max(...measured),
      counts: bounds.slice(1).map((most, nth) => between(bounds[nth] ?? 0, most)),
      sumMs: measured.reduce((sum, ms) => sum + ms, 0),
    },
  });
});

test("counts inbound calls per peer, for at most 256 peers", async () => {
  const step = fc.record({
    from: fc.bigInt(1n, 4n),
    rpc: fc.constantFrom("sendRaftMessage" as const, "installSnapshot" as const),
    does: fc.constantFrom("begin", "end", "fail", "refuse", "take", "arrive"),
    code: fc.constantFrom(Code.NotFound, Code.ResourceExhausted),
    count: fc.nat(100),
  });
  const property = fc.property(fc.array(step, { maxLength: 60, size: "max" }), (steps) => {
    const metrics = new ReceivedMetrics();
    for (const { from, rpc, does, code, count } of steps) {
      const counted = metrics.from(from)[rpc];
      if (does === "begin") counted.begin();
      else if (does === "end") counted.end();
      else if (does === "fail") counted.end(new ConnectError("no", code));
      else if (does === "refuse") counted.refuse(new ConnectError("no", code));
      else if (does === "take") counted.took(count);
      else counted.arrived(count);
    }
    const viewOf = (id: bigint, name: string) => {
      const own = steps.filter(({ from, rpc }) => from === id && rpc === name);
      const done = (...kinds: readonly string[]) => own.filter(({ does }) => kinds.includes(does));
      const sum = (kinds: string) => done(kinds).reduce((all, { count }) => all + count, 0);
      return {
        calls: done("end", "fail").length,
        refusals: tally(done("fail", "refuse").map(({ code }) => Code[code])),
        inFlight: done("begin").length - done("end", "fail").length,
        messages: sum("take"),
        bytes: sum("arrive"),
      };
    };
    const ids = [1n, 2n, 3n, 4n].filter((id) => steps.some(({ from }) => from === id));
    expect(metrics.view().received).toEqual(
      ids.map((id) => ({
        from: id,
        sendRaftMessage: viewOf(id, "sendRaftMessage"),
        installSnapshot: viewOf(id, "installSnapshot"),
      })),
    );
  });
  await fc.assert(property, propertyRuns(25));
  const many = new ReceivedMetrics();
  for (let id = 300n; id > 0n; id -= 1n) many.from(id).sendRaftMessage.begin();
  const known = many.view().received.map(({ from }) => Number(from));
  expect(known).toEqual(Array.from({ length: 256 }, (_, nth) => nth + 1));
});

test("round-trip buckets match etcd's: inclusive bounds that double from 0.1 ms", async () => {
  expect([ROUND_TRIP_BOUNDS_MS[0], ROUND_TRIP_BOUNDS_MS[1], ROUND_TRIP_BOUNDS_MS.at(-1)]).toEqual([
    0.1, 0.2, 3_276.8,
  ]);
  let nowMs = 0;
  const metrics = new RpcMetrics({ ...systemClock, nowMs: () => nowMs });
  const before = metrics.view();
  for (const bound of ROUND_TRIP_BOUNDS_MS) {
    nowMs = 0;
    await metrics.measure(async () => {
      nowMs = bound;
    });
  }
  expect(metrics.view().duration.counts).toEqual([...ROUND_TRIP_BOUNDS_MS.map(() => 1), 0]);
  expect(new Set(before.duration.counts), "an earlier view does not change").toEqual(new Set([0]));
});

test("counts failures with a custom classifier", async () => {
  const metrics = new RpcMetrics(new ManualClock(), () => "busy");
  await expect(metrics.measure(() => Promise.reject(new Error("no")))).rejects.toThrow("no");
  expect(metrics.view().failures).toEqual({ busy: 1 });
});
