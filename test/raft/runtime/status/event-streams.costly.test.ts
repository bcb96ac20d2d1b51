// Tests a node's events as async iterables, with real nodes on in-memory ports.

import { getEventListeners } from "node:events";
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { BufferedEvents } from "../../../../src/raft/runtime/status/event-stream.js";
import { kept } from "../../../support/garbage.js";
import { collect } from "../../../support/iteration.js";
import { codeOf, ELECTION_MS, Group } from "../../../support/node-harness.js";
import { propertyRuns } from "../../../support/property.js";

const IDS = [1n, 2n, 3n];

test("a stream yields all events in order, and ends when the node stops", async () => {
  const group = await Group.of(IDS);
  const { node } = group.at(1n);
  const received: string[] = [];
  node.on("leader", ({ leaderId, term }) => received.push(`${leaderId} in ${term}`));
  const stream = node.events("leader");
  const roles = node.events("role");
  await group.elect();
  const leader = group.leader()?.id ?? 0n;
  group.network.isolate(leader);
  await group.clock.advance(4 * ELECTION_MS);
  group.network.heal();
  await group.elect();
  await group.stop();
  expect((await collect(stream)).map(({ leaderId, term }) => `${leaderId} in ${term}`)).toEqual(received);
  expect(received.length).toBeGreaterThan(1);
  expect((await collect(roles)).length).toBeGreaterThan(0);
  expect(await collect(node.events("leader"))).toEqual([]);
});

test("aborting ends a stream without an error, at any time", async () => {
  const group = await Group.led(IDS);
  const { node } = group.at(1n);
  const { signal, abort } = controller();
  const waiting = collect(node.events("leader", { signal }));
  const unread = node.events("stall", { signal });
  await group.clock.stall(1_000);
  abort();
  expect(await waiting).toEqual([]);
  expect(await collect(unread)).toEqual([]);
  expect(await collect(node.events("leader", { signal }))).toEqual([]);
  expect(getEventListeners(signal, "abort")).toEqual([]);
  await group.stop();
});

test("any sequence of reads yields the newest events in order and counts drops", async () => {
  const step = fc.constantFrom("push", "push", "push", "push", "read", "read", "read", "end");
  const capacities = fc.integer({ min: 1, max: 3 });
  const property = fc.property(fc.array(step, { maxLength: 30 }), capacities, async (given, capacity) => {
    let closed = 0;
    const stream = new BufferedEvents<number>({ capacity }, () => {
      closed += 1;
    });
    const reads: Promise<number | undefined>[] = [];
    const expected: (number | undefined)[] = [];
    const buffer: number[] = [];
    /** The indexes of the reads that are waiting for an event. */
    let readers: number[] = [];
    let [count, dropped, isOver] = [0, 0, false];
    for (const action of given) {
      if (action === "read") {
        reads.push(stream.next().then(({ value }) => value));
        if (buffer.length === 0 && !isOver) readers.push(expected.length);
        expected.push(buffer.shift());
      } else if (action === "end") {
        stream.end();
        [readers, isOver] = [[], true];
      } else {
        count += 1;
        stream.push(count);
        const reader = readers.shift();
        if (reader !== undefined) expected[reader] = count;
        else if (!isOver) buffer.push(count);
        if (buffer.length > capacity) {
          buffer.shift();
          dropped += 1;
        }
      }
    }
    stream.end();
    expect(await Promise.all(reads)).toEqual(expected);
    expect([stream.dropped, closed]).toEqual([dropped, 1]);
  });
  await fc.assert(property, propertyRuns(200));
});

test("breaking out of the loop closes the stream", async () => {
  const group = await Group.led(IDS);
  const { node } = group.at(1n);
  const { signal } = controller();
  const stream = node.events("stall", { signal });
  await group.clock.stall(1_000);
  await group.clock.stall(1_000);
  for await (const { skippedTicks } of stream) {
    expect(skippedTicks).toBeGreaterThan(0);
    break;
  }
  expect(getEventListeners(signal, "abort")).toEqual([]);
  await group.clock.stall(1_000);
  expect(await stream.next()).toEqual({ done: true, value: undefined });
  expect(stream.dropped).toBe(0);
  await group.stop();
});

test("a closed stream is garbage-collected", async () => {
  const group = await Group.led([1n]);
  const left = new Map<string, WeakRef<object>>();
  for (let nth = 0; nth < 20; nth += 1) {
    const stream = group.node(1n).events("leader");
    await stream.return?.();
    left.set(`stream ${nth}`, new WeakRef(stream));
  }
  // The last stream may still be referenced.
  expect((await kept(left)).length).toBeLessThanOrEqual(1);
  await group.stop();
});

test("streams yield their buffered events and end when the node fails", async () => {
  const group = await Group.led([1n]);
  const { node, log } = group.at(1n);
  const fatal = collect(node.events("fatal"));
  const leaders = collect(node.events("leader"));
  log.fail(new Error("the disk is gone"));
  const code = codeOf(node.propose(new Uint8Array([1])));
  await group.clock.settle();
  expect((await fatal).map(({ error }) => error.message)).toEqual(["the disk is gone"]);
  expect((await leaders).map(({ leaderId }) => leaderId)).toEqual([undefined]);
  expect(await code).toBe("outcomeUnknown");
  await group.stop();
});

test("rejects an invalid capacity and too many pending next() calls", async () => {
  const group = await Group.of(IDS);
  const { node } = group.at(1n);
  for (const capacity of [0, 1.5, 65_537]) {
    expect(() => node.events("leader", { capacity })).toThrow("capacity must be an integer");
  }
  const stream = node.events("snapshot", { capacity: 65_536 });
  const waiting = Array.from({ length: 64 }, () => stream.next());
  expect(await codeOf(stream.next())).toBe("inboxFull");
  await stream.return?.();
  expect((await Promise.all(waiting)).every(({ done }) => done)).toBe(true);
  await group.stop();
});

function controller() {
  const aborter = new AbortController();
  return { signal: aborter.signal, abort: () => aborter.abort() };
}
