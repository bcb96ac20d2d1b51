// Tests per-caller limits and fair queuing among many concurrent callers.

import { AsyncLocalStorage } from "node:async_hooks";
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { CallerLimit } from "../../../src/store/etcd/etcd-auth.js";
import { RoundRobin } from "../../../src/store/users/passwords.js";
import { propertyRuns } from "../../support/property.js";

const tooMuch = () => new Error("queue is full");
const settle = () => new Promise((resolve) => setImmediate(resolve));

const MOST = 2;
const MAX_WAITING = 3;

const steps = fc.array(
  fc.oneof(
    { weight: 3, arbitrary: fc.record({ caller: fc.constantFrom("ann", "bob") }) },
    { weight: 2, arbitrary: fc.record({ ending: fc.nat(9), fails: fc.boolean() }) },
  ),
  { maxLength: 40 },
);

test("each caller runs a few tasks, queues the next in order, and has the rest rejected", async () => {
  const run = async (script: typeof steps extends fc.Arbitrary<infer T> ? T : never) => {
    const limit = new CallerLimit(MOST, MAX_WAITING, tooMuch);
    /** The accepted, unfinished tasks in arrival order. */
    const open: { readonly id: number; readonly caller: string }[] = [];
    const started = new Map<number, (fails: boolean) => void>();
    const outcomes = new Map<number, string>();
    const expected = new Map<number, string>();
    for (const [id, step] of script.entries()) {
      if ("caller" in step) {
        const { caller } = step;
        const work = () =>
          new Promise<string>((resolve, reject) => {
            started.set(id, (fails) => (fails ? reject(new Error("failed")) : resolve("done")));
          });
        limit.run(caller, work).then(
          (outcome) => outcomes.set(id, outcome),
          (error: Error) => outcomes.set(id, error.message),
        );
        const own = open.filter((each) => each.caller === caller);
        if (own.length < MOST + MAX_WAITING) open.push({ id, caller });
        else expected.set(id, "queue is full");
      } else {
        const [ended, end] = [...started][step.ending % started.size] ?? [];
        if (ended === undefined) continue;
        started.delete(ended);
        open.splice(
          open.findIndex((each) => each.id === ended),
          1,
        );
        expected.set(ended, step.fails ? "failed" : "done");
        end?.(step.fails);
      }
      await settle();
      const first = ["ann", "bob"].flatMap((name) =>
        open.filter(({ caller }) => caller === name).slice(0, MOST),
      );
      expect([...started.keys()].sort()).toEqual(first.map((each) => each.id).sort());
      expect(outcomes).toEqual(expected);
    }
  };
  await fc.assert(fc.property(steps, run), propertyRuns(60));
});

test("a task that has waited runs in the async context of its own call", async () => {
  const limit = new CallerLimit(1, MAX_WAITING, tooMuch);
  const trace = new AsyncLocalStorage<string>();
  const run = (id: string) => trace.run(id, () => limit.run("ann", async () => trace.getStore()));
  const seen = await Promise.all(["first", "second"].map(run));
  trace.disable();
  expect(seen).toEqual(["first", "second"]);
});

test("callers take turns, and a full queue evicts from the caller with the most tasks", async () => {
  const turns = new RoundRobin(4, tooMuch);
  const started: string[] = [];
  const refused: string[] = [];
  const take = (name: string) => {
    const work = async () => {
      started.push(name);
      await settle();
      // A failed task does not block the others.
      if (name.endsWith("1")) throw new Error("failed");
    };
    return turns.take(name.slice(0, 1), work).catch((error: Error) => {
      if (error.message === "queue is full") refused.push(name);
    });
  };
  for (let time = 0; time < 2; time += 1) {
    started.length = 0;
    refused.length = 0;
    await Promise.all(["a1", "a2", "a3", "a4", "b1", "c1", "d1", "b2"].map(take));
    expect([started, refused]).toEqual([
      ["a1", "a2", "b1", "c1"],
      ["a4", "a3", "d1", "b2"],
    ]);
  }
});

test("tasks run one at a time, and a caller with many goes behind all others each turn", async () => {
  const turns = new RoundRobin(10, tooMuch);
  const steps: string[] = [];
  const take = (name: string) =>
    turns.take(name.slice(0, 1), async () => {
      steps.push(name);
      await settle();
      steps.push("done");
      return name;
    });
  const names = ["a1", "a2", "a3", "a4", "b1", "b2", "c1"];
  expect(await Promise.all(names.map(take))).toEqual(names);
  expect(steps).toEqual(["a1", "a2", "b1", "c1", "a3", "b2", "a4"].flatMap((name) => [name, "done"]));
});

test("eviction picks the caller with the most tasks, unless it would then have fewer", async () => {
  const turns = new RoundRobin(6, tooMuch);
  const refused: string[] = [];
  const take = (name: string) => turns.take(name.slice(0, 1), settle).catch(() => refused.push(name));
  await Promise.all(["x1", "a1", "b1", "b2", "b3", "c1", "d1", "a2"].map(take));
  expect(refused).toEqual(["b3", "a2"]);
});
