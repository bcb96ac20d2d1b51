// Tests the recipes under examples/ as programs use them, each with its own clients on a real node.

import { expect, onTestFinished, test, vi } from "vitest";
import { runIfDue } from "../../examples/cron.js";
import { follow } from "../../examples/follow.js";
import { leadWhenElected } from "../../examples/leader-election.js";
import { configuration } from "../../examples/live-config.js";
import { instances, register } from "../../examples/service-registry.js";
import { PlacementError } from "../../src/client/error.js";
import type { PlacementClient } from "../../src/store/client/client.js";
import { MemoryPlacementCenter } from "../../src/testing.js";
import { clientOf } from "../support/client.js";
import { inTime, SIMULATED_TIMERS } from "../support/simulated-time.js";
import { TestCluster } from "./cluster.js";

async function twoClients(): Promise<readonly [PlacementClient, PlacementClient]> {
  const { endpoints } = await TestCluster.start(onTestFinished, 1);
  const newClient = () => {
    return clientOf(endpoints);
  };
  return [newClient(), newClient()];
}

test("service registry: instances appear on registration and vanish with their process", async () => {
  const [one, other] = await twoClients();
  const seen = instances(other, "mail");
  const next = async () => (await seen.next()).value;
  expect(await next()).toEqual([]);
  const first = await register(one, "mail", "10.0.0.1:25");
  expect(await next()).toEqual(["10.0.0.1:25"]);
  await register(one, "mail", "10.0.0.2:25", 3_000);
  expect(await next()).toEqual(["10.0.0.1:25", "10.0.0.2:25"]);
  await first.revoke();
  expect(await next()).toEqual(["10.0.0.2:25"]);
  await one.close();
  expect(await next()).toEqual([]);
});

test("leader election: one candidate leads at a time, and the next takes over", async () => {
  const [one, other] = await twoClients();
  const leading = new Set<string>();
  const had: string[] = [];
  const candidate = (client: PlacementClient, name: string) => {
    const stop = new AbortController();
    const lead = async (signal: AbortSignal) => {
      leading.add(name);
      had.push([...leading].join("+"));
      await new Promise((resolve) => signal.addEventListener("abort", resolve, { once: true }));
      leading.delete(name);
    };
    return { stop, done: leadWhenElected(client, "controller", name, lead, stop.signal) };
  };
  const a = candidate(one, "a");
  await expect.poll(() => had).toEqual(["a"]);
  const b = candidate(other, "b");
  await expect.poll(async () => (await one.range({ prefix: "controller/" })).entries.length).toBe(2);
  a.stop.abort();
  await a.done;
  await expect.poll(() => had).toEqual(["a", "b"]);
  b.stop.abort();
  await b.done;
});

test("leader election: a candidate campaigns again after an outage", async () => {
  vi.useFakeTimers(SIMULATED_TIMERS);
  onTestFinished(() => void vi.useRealTimers());
  const center = new MemoryPlacementCenter();
  onTestFinished(() => center.close());
  const client = center.client();
  const campaign = vi.spyOn(client, "campaign");
  for (const reason of ["leaseLost", "noLeader"]) {
    campaign.mockRejectedValueOnce(new PlacementError(reason, reason, "notApplied", undefined, undefined));
  }
  const stop = new AbortController();
  const lead = vi.fn(async () => stop.abort());
  await inTime(leadWhenElected(client, "controller", "a", lead, stop.signal));
  expect(lead).toHaveBeenCalledOnce();
  const refusal = new PlacementError(
    "permission denied",
    "permissionDenied",
    "notApplied",
    undefined,
    undefined,
  );
  campaign.mockRejectedValueOnce(refusal);
  const { signal } = new AbortController();
  await expect(leadWhenElected(client, "controller", "a", lead, signal)).rejects.toBe(refusal);
});

test("cron: exactly one client runs a due job in each period", async () => {
  const clients = await twoClients();
  let runs = 0;
  const run = async () => {
    runs += 1;
  };
  const atMs = async (nowMs: number) => {
    const ran = await Promise.all(clients.map((client) => runIfDue(client, "report", 60_000, run, nowMs)));
    return ran.filter(Boolean).length;
  };
  expect([await atMs(60_000), await atMs(119_999), await atMs(120_000)]).toEqual([1, 0, 1]);
  expect(runs).toBe(2);
});

test("follow ends as soon as its signal aborts", async () => {
  const center = new MemoryPlacementCenter();
  onTestFinished(() => center.close());
  const stop = new AbortController();
  const seen = follow(center.client(), { prefix: "" }, stop.signal);
  stop.abort();
  expect(await seen.next()).toMatchObject({ done: true });
});

test("configuration: follows changes and keeps the last valid value", async () => {
  const [operator, program] = await twoClients();
  const problems: unknown[] = [];
  const parse = (value: unknown) => {
    if (typeof value !== "number") throw new Error("not a number");
    return value;
  };
  await operator.set("limit", 1);
  const values = configuration(program, "limit", parse, (error) => problems.push(error));
  expect((await values.next()).value).toBe(1);
  const next = values.next();
  await operator.set("limit", { much: true });
  await expect.poll(() => problems).toEqual([new Error("not a number")]);
  await operator.set("limit", 2);
  expect((await next).value).toBe(2);
});
