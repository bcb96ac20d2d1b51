// While no node can be reached, one call of a client retries for all.

import { setImmediate as nextTurn } from "node:timers/promises";
import { expect, test, vi } from "vitest";
import { REFUSED, type Reply, scriptedClient } from "./scripted-nodes.js";

const CALLS = 100;

/** Starts many reads while all three nodes refuse connections. */
async function duringOutage() {
  const nodes: { reply: () => Reply } = { reply: () => REFUSED };
  const { client, callsOf } = scriptedClient(() => nodes.reply(), { endpoints: ["a:1", "b:1", "c:1"] });
  const outcomes: unknown[] = [];
  const read = (options: Parameters<typeof client.get>[1] = { deadlineMs: 10_000 }): void =>
    void client.get("key", options).then(
      () => outcomes.push("served"),
      (error: unknown) => outcomes.push(error),
    );
  for (let call = 0; call < CALLS; call += 1) read();
  await vi.advanceTimersByTimeAsync(5_000);
  return { nodes, client, outcomes, read, attempts: () => callsOf("Get").length };
}

test("each waiting call tries the nodes once, and fails with the cause at its deadline", async () => {
  const { outcomes, attempts } = await duringOutage();
  await vi.advanceTimersByTimeAsync(4_500);
  expect(outcomes).toEqual([]);
  await vi.advanceTimersByTimeAsync(500);
  expect(outcomes).toMatchObject(Array(CALLS).fill({ reason: "unreachable", outcome: "notApplied" }));
  expect(attempts()).toBeLessThan(2 * 3 * CALLS);
  expect(vi.getTimerCount()).toBe(0);
});

test("all calls continue within one pause of a node's return", async () => {
  const { nodes, outcomes } = await duringOutage();
  nodes.reply = () => ({});
  await vi.advanceTimersByTimeAsync(250);
  expect(outcomes).toEqual(Array(CALLS).fill("served"));
});

test("a new call keeps its short pauses", async () => {
  const { nodes, outcomes, read } = await duringOutage();
  read();
  await vi.advanceTimersByTimeAsync(15);
  nodes.reply = () => ({});
  await vi.advanceTimersByTimeAsync(20);
  expect(outcomes).toEqual(Array(CALLS + 1).fill("served"));
});

test("the others do not wait for a slow call that has reached a node", async () => {
  const { nodes, outcomes } = await duringOutage();
  nodes.reply = () => {
    nodes.reply = () => ({});
    return "silence";
  };
  await vi.advanceTimersByTimeAsync(500);
  expect(outcomes).toEqual(Array(CALLS - 1).fill("served"));
});

test("another call takes over if the one that retries is cancelled", async () => {
  const { nodes, outcomes, read } = await duringOutage();
  const controller = new AbortController();
  read({ signal: controller.signal });
  await vi.advanceTimersByTimeAsync(100);
  controller.abort();
  nodes.reply = () => ({});
  await vi.advanceTimersByTimeAsync(250);
  expect(outcomes).toMatchObject([{ reason: "aborted" }, ...Array(CALLS).fill("served")]);
});

test("closing the client ends the waiting calls", async () => {
  const { client, outcomes } = await duringOutage();
  await client.close();
  await vi.advanceTimersByTimeAsync(0);
  // Most of so many failures let the event loop turn first.
  await nextTurn();
  expect(outcomes).toMatchObject(Array(CALLS).fill({ reason: "aborted" }));
});
