// Tests which calls the memory budget cancels, and that its accounts add up. `memory-floods.long.test.ts` checks it against real
// memory.

import * as fc from "fast-check";
import { expect, test } from "vitest";
import type { ConnectionMemory, MemoryAccount, Trust } from "../../../src/rpc/memory/memory-budget.js";
import { propertyRuns } from "../../support/property.js";
import { budgetOf } from "../support/memory.js";

/** The shares are 1,000 for unauthenticated callers, 9,000 for clients and 2,000 for peers. */
const MAX_BYTES = 12_000;

function server() {
  const budget = budgetOf(MAX_BYTES);
  const cancelled: string[] = [];
  const connect = (name: string, trust: Trust): ConnectionMemory => {
    const connection = budget.connect(name, () => cancelled.push(name));
    if (trust !== "unauthenticated") connection.promote(trust);
    return connection;
  };
  const call = (connection: ConnectionMemory, name: string, bytes: number): MemoryAccount => {
    const account = connection.open(bytes, () => cancelled.push(name));
    account.enforce();
    return account;
  };
  return { budget, cancelled, connect, call };
}

test("many small calls of one connection are cancelled before the large call of another", () => {
  const { cancelled, connect, call } = server();
  call(connect("modest", "client"), "large", 3_000);
  const greedy = connect("greedy", "client");
  for (let calls = 0; calls < 200; calls += 1) call(greedy, "small", 100);
  expect(new Set(cancelled)).toEqual(new Set(["small"]));
});

test("a connection loses its largest call first, and is closed if its own buffers are larger", () => {
  const { cancelled, connect, call } = server();
  const connection = connect("connection", "client");
  call(connection, "small", 100);
  call(connection, "large", 8_000);
  expect(cancelled).toEqual(["large"]);
  connection.own.add(8_000);
  connection.own.enforce();
  expect(cancelled).toEqual(["large", "connection", "small"]);
});

test.each(["unauthenticated", "client"] as const)(
  "a flood of %s callers cancels no calls in other shares",
  (trust) => {
    const { cancelled, connect, call } = server();
    call(connect("peer", "peer"), "peer", 1_500);
    call(connect("other", trust === "client" ? "unauthenticated" : "client"), "other", 800);
    for (let calls = 0; calls < 500; calls += 1) call(connect("flood", trust), "flood", 50);
    expect(new Set(cancelled)).toEqual(new Set(["flood"]));
  },
);

test("handlers of cancelled calls count against their share until they return", () => {
  const { budget, connect, call } = server();
  const lingering: MemoryAccount[] = [];
  for (let calls = 0; calls < 100; calls += 1) {
    const account = call(connect("client", "client"), "call", 10);
    if (account.pin(500)) lingering.push(account);
    account.close();
  }
  expect(budget.usedBytes).toBeLessThan(9_000);
  const [client, peer] = [call(connect("", "client"), "", 10), call(connect("", "peer"), "", 10)];
  expect([client.pin(500), peer.pin(500)]).toEqual([false, true]);
  for (const account of lingering) account.unpin(500);
  expect(client.pin(500)).toBe(true);
});

test("a running call stays in the clients' share when its connection becomes a peer's", () => {
  const { budget, cancelled, connect, call } = server();
  const connection = connect("", "client");
  const running = call(connection, "running", 10);
  expect(running.pin(5_000)).toBe(true);
  connection.promote("peer");
  expect(call(connection, "message", 10).pin(1_000)).toBe(true);
  expect(cancelled).toEqual([]);
  call(connect("", "client"), "too large", 4_500);
  expect(cancelled).toEqual(["too large"]);
  running.unpin(5_000);
  expect(budget.usedBytes).toBe(1_020);
});

test("any sequence of calls stays within the budget, and leaves nothing charged", async () => {
  const step = fc.record({
    act: fc.constantFrom("open", "open", "add", "pin", "pin", "unpin", "close", "client", "peer"),
    which: fc.nat(),
    bytes: fc.integer({ min: 1, max: 1_500 }),
  });
  const property = fc.property(fc.array(step, { maxLength: 120, size: "max" }), (steps) => {
    const { budget, connect, call } = server();
    const connections = [0, 1, 2, 3].map(() => connect("", "unauthenticated"));
    const calls: { readonly account: MemoryAccount; readonly pins: number[] }[] = [];
    for (const { act, which, bytes } of steps) {
      const connection = connections[which % connections.length] ?? connect("", "client");
      const { account, pins } = calls[which % calls.length] ?? { account: connection.own, pins: [] };
      if (act === "open") calls.push({ account: call(connection, "", bytes), pins: [] });
      else if (act === "client" || act === "peer") connection.promote(act);
      else if (account === connection.own) continue;
      else if (act === "add") account.add(bytes);
      else if (act === "pin" && account.pin(bytes)) pins.push(bytes);
      else if (act === "unpin") account.unpin(pins.pop() ?? 0);
      else if (act === "close") account.close();
      for (const { own } of connections) own.enforce();
      expect(budget.usedBytes).toBeLessThanOrEqual(MAX_BYTES);
    }
    for (const connection of connections) connection.close();
    for (const { account, pins } of calls) for (const bytes of pins) account.unpin(bytes);
    expect(budget.usedBytes).toBe(0);
  });
  await fc.assert(property, propertyRuns(100));
});
