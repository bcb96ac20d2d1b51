// Compares the calls that wait for a log entry with a plain list. Also covers calls queued for the node's next turn, which does
// not come while its disk hangs.

import * as fc from "fast-check";
import { expect, test } from "vitest";
import type { EntryId } from "../../../../src/raft/core/log/raft-log.js";
import { newNormalEntry } from "../../../../src/raft/core/messages.js";
import { maxOf } from "../../../../src/raft/core/types.js";
import { RaftNodeError } from "../../../../src/raft/runtime/errors.js";
import { EntryCalls, type EntryWaiter } from "../../../../src/raft/runtime/requests/entry-calls.js";
import { kept } from "../../../support/garbage.js";
import { propertyRuns } from "../../../support/property.js";

interface Caller extends EntryWaiter {
  readonly id: number;
  readonly call: { settled: boolean; reject(error: Error): void };
  /** The position of its entry, or undefined if it has not been proposed yet. */
  at: EntryId | undefined;
}

const steps = fc.array(
  fc.record({
    kind: fc.constantFrom(
      ...(["call", "call", "call", "propose", "propose", "cancel"] as const),
      ...(["lead again", "apply", "apply", "snapshot"] as const),
    ),
    which: fc.nat({ max: 4 }),
  }),
  { maxLength: 50 },
);

test("each caller is notified once, of the outcome of its own entry", async () => {
  const property = fc.property(steps, (given) => {
    const calls = new EntryCalls<Caller>({ wake: () => {} }, "the command");
    const outcomes: string[] = [];
    let callers: readonly Caller[] = [];
    let [count, term, last, applied] = [0, 1n, 0n, 0n];
    const end = (caller: Caller): void => {
      caller.call.settled = true;
      callers = callers.filter((other) => other !== caller);
      calls.ended(caller);
    };
    const begin = (): Caller => {
      count += 1;
      const id = count;
      const reject = (error: Error): void => {
        outcomes.push(`${id} ${error instanceof RaftNodeError ? error.code : error}`);
        end(caller);
      };
      const caller: Caller = { id, call: { settled: false, reject }, entryId: undefined, at: undefined };
      return caller;
    };
    for (const { kind, which } of given) {
      let expected: readonly string[] = [];
      const chosen = callers[which];
      if (kind === "call") {
        const caller = begin();
        callers = [...callers, caller];
        calls.add(caller);
      } else if (kind === "cancel" && chosen !== undefined) end(chosen);
      else if (kind === "propose") {
        const queued = calls.takeQueued();
        const waiting = callers.filter(({ at }) => at === undefined);
        expect(queued.map(({ id }) => id)).toEqual(waiting.map(({ id }) => id));
        for (const caller of queued) {
          last += 1n;
          caller.at = { index: last, term };
          calls.appended(caller, caller.at);
        }
      } else if (kind === "lead again") {
        // Uncommitted entries may be lost in the meantime.
        term += 1n;
        last = applied + (BigInt(which) % (last - applied + 1n));
      } else if (kind === "apply") {
        applied += 1n;
        const here = callers.filter(({ at }) => at?.index === applied);
        // If undefined, the entry is another leader's.
        const own = here[which];
        expected = here.flatMap((caller) => (caller === own ? [] : `${caller.id} proposalDropped`));
        expect(calls.takeApplied(newNormalEntry(own?.at?.term ?? 1_000n, applied))?.id).toBe(own?.id);
        if (own !== undefined) end(own);
      } else if (kind === "snapshot") {
        applied += BigInt(which);
        const passed = callers.filter(({ at }) => at !== undefined && at.index <= applied);
        expected = passed.map(({ id }) => `${id} outcomeUnknown`);
        calls.skippedBySnapshot(applied);
      }
      last = maxOf(last, applied);
      expect(outcomes.splice(0).sort()).toEqual([...expected].sort());
      expect(calls.count).toBe(callers.length);
    }
  });
  await fc.assert(property, propertyRuns(200));
});

test("the queue retains at most twice as many calls as are still waiting", async () => {
  const calls = new EntryCalls({ wake: () => {} }, "the command");
  const left = new Map<string, WeakRef<object>>();
  const enqueue = () => {
    const waiting = { call: { settled: false, reject: () => {} }, entryId: undefined };
    calls.add(waiting);
    return () => {
      waiting.call.settled = true;
      calls.ended(waiting);
      left.set(`the call ${left.size}`, new WeakRef(waiting));
    };
  };
  const pending = Array.from({ length: 10 }, enqueue);
  for (let round = 0; round < 10; round += 1)
    for (const cancel of Array.from({ length: 100 }, enqueue)) cancel();
  expect((await kept(left)).length).toBeLessThanOrEqual(pending.length);
  expect(calls.takeQueued()).toHaveLength(pending.length);
});
