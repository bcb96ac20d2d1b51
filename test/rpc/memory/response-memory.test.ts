// Tests in which order calls get memory for their responses, and which of them are evicted while others wait.

import * as fc from "fast-check";
import { expect, onTestFinished, test, vi } from "vitest";
import type { ConnectionMemory, MemoryAccount } from "../../../src/rpc/memory/memory-budget.js";
import { Reservation } from "../../../src/rpc/memory/reservation.js";
import { ByteChain } from "../../../src/rpc/wire/byte-chain.js";
import { propertyRuns } from "../../support/property.js";
import { budgetOf } from "../support/memory.js";

const MIB = 1024 * 1024;
/** The ordinary and the large pool have a quarter of it each. Reservations above half of that are large. Spare pools have 256 KiB. */
const BUDGET_BYTES = 16 * MIB;

interface Call {
  readonly account: MemoryAccount;
  readonly memory: Reservation;
  readonly leaving: AbortController;
}

function server(budgetBytes = BUDGET_BYTES) {
  const budget = budgetOf(budgetBytes);
  const [granted, evicted]: [string[], string[]] = [[], []];
  const connect = (): ConnectionMemory => {
    const connection = budget.connect("", () => {});
    connection.promote("client");
    return connection;
  };
  const call = (name: string, bytes: number, connection = connect()): Call => {
    const account = connection.open(0, () => evicted.push(name));
    const [memory, leaving] = [new Reservation(account), new AbortController()];
    void memory.reserve(bytes, leaving.signal).then(() => leaving.signal.aborted || granted.push(name));
    return { account, memory, leaving };
  };
  return { budget, granted, evicted, connect, call };
}

function respond({ account, memory }: Call, ...pieces: Uint8Array[]): void {
  const response = new ByteChain(pieces);
  memory.encoded(response);
  account.queue(response.length);
  memory.finish();
}

test("connections take turns, and a new call does not overtake those that wait", async () => {
  const { granted, connect, call } = server();
  const greedy = connect();
  const calls = ["a", "b", "c", "d"].map((name) => call(name, 2 * MIB, greedy));
  calls.splice(3, 0, call("other", 2 * MIB), call("late", MIB / 4));
  call("small", 1_000);
  await Promise.resolve();
  expect(granted).toEqual(["a", "b", "small"]);
  for (const { memory } of calls) memory.release();
  await Promise.resolve();
  expect(granted.slice(3)).toEqual(["c", "other", "late", "d"]);
});

test("a response larger than its pool is served alone, and does not delay ordinary ones", async () => {
  const { granted, call } = server();
  const [first] = [call("first", 20 * MIB), call("second", 20 * MIB), call("ordinary", MIB)];
  await Promise.resolve();
  expect(granted).toEqual(["first", "ordinary"]);
  first?.memory.release();
  await Promise.resolve();
  expect(granted.at(-1)).toBe("second");
});

test.each([
  { slowBytes: 1_600_000, bytes: 500_000 },
  { slowBytes: 800_000, bytes: 250_000 },
  { slowBytes: 100_000, bytes: 40_000 },
  { slowBytes: 10 * MIB, bytes: 2.5 * MIB },
])(
  "slow clients with responses of $slowBytes bytes do not delay responses of $bytes",
  async ({ slowBytes, bytes }) => {
    const { budget, granted, call } = server(768 * MIB);
    while (budget.waitingCalls < 10) call("slow", slowBytes);
    // They do not all fit at once, so they take turns with each other.
    const fast = Array.from({ length: 300 }, () => call("fast", bytes));
    for (const { memory } of fast) memory.release();
    await Promise.resolve();
    const served = granted.filter((name) => name === "fast").length;
    expect({ served, waiting: budget.waitingCalls }).toEqual({ served: 300, waiting: 10 });
  },
);

test("bytes that responses share are counted once, until the last of them is sent", () => {
  const { budget, call } = server();
  const event = Buffer.alloc(MIB);
  const calls = Array.from({ length: 100 }, () => {
    const each = call("", 2 * MIB);
    respond(each, event);
    return each;
  });
  for (const { account } of calls) {
    expect(budget).toMatchObject({ usedBytes: MIB, waitingCalls: 0 });
    account.queue(-MIB);
  }
  expect(budget.usedBytes).toBe(0);
});

test("a client that does not read is evicted only when another call waits, and a slow one never", async () => {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  const { granted, evicted, call } = server();
  const [stalled, slow] = [call("stalled", 2 * MIB), call("slow", 2 * MIB)];
  for (const each of [stalled, slow]) respond(each, Buffer.alloc(2 * MIB));
  await vi.advanceTimersByTimeAsync(60_000);
  expect(evicted).toEqual([]);
  for (const name of ["next", "last"]) call(name, 2 * MIB);
  for (let second = 0; second < 60; second += 1) {
    slow.account.sentBytes += 8 * 1024;
    await vi.advanceTimersByTimeAsync(1_000);
  }
  expect({ evicted, granted }).toEqual({ evicted: ["stalled"], granted: ["stalled", "slow", "next"] });
});

test("any sequence of calls leaves nothing reserved, and no call waiting", async () => {
  const step = fc.record({
    act: fc.constantFrom("call", "call", "grow", "respond", "leave"),
    which: fc.nat(),
    bytes: fc.oneof(fc.integer({ min: 1, max: 3 * MIB }), fc.integer({ min: 1, max: MIB / 8 })),
  });
  const shared = Buffer.alloc(MIB);
  const property = fc.property(fc.array(step, { maxLength: 60, size: "max" }), async (steps) => {
    const { budget, call } = server();
    const running: Call[] = [];
    const responded: Call[] = [];
    for (const { act, which, bytes } of steps) {
      const at = which % running.length;
      const chosen = running[at];
      if (act === "call" || chosen === undefined) running.push(call("", bytes));
      else if (act === "leave") chosen.leaving.abort();
      else if (!chosen.memory.isHeld) continue;
      else if (act === "grow") chosen.memory.tryReserve(bytes);
      else {
        respond(chosen, shared);
        responded.push(...running.splice(at, 1));
      }
    }
    for (const { account } of responded) account.close();
    // Each round ends the calls that have their memory, so it must let at least one more through.
    for (const _ of running) for (const { memory } of running) memory.release();
    expect(budget).toMatchObject({ usedBytes: 0, waitingCalls: 0 });
  });
  await fc.assert(property, propertyRuns(100));
});
