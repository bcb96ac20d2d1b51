// An envelope leaves at once if no response is awaited. Otherwise it leaves with the next response, or after a short delay.

import fc from "fast-check";
import { describe, expect, it } from "vitest";
import { ManualClock } from "../../../src/testing/manual-clock.js";
import type { SendingGroup } from "../../../src/transport/peers/group-queues.js";
import { SendQueue, type SendQueueOptions } from "../../../src/transport/peers/send-queue.js";
import { propertyRuns } from "../../support/property.js";
import { append, heartbeat } from "../support/doubles.js";
import { stateOf } from "../support/waiting.js";

const GROUP: SendingGroup = { id: 0n, reportUnreachable: () => {}, reportRemoved: () => {} };

interface Sent {
  readonly indexes: readonly number[];
  readonly deferrable: boolean;
  readonly respond: () => void;
}

function queueOf(options: Partial<SendQueueOptions> = {}): {
  queue: SendQueue;
  clock: ManualClock;
  sent: Sent[];
} {
  const clock = new ManualClock();
  const sent: Sent[] = [];
  const queue = new SendQueue({
    maxQueuedBytes: 1_000,
    maxQueuedMessages: 1_000,
    maxEnvelopeBytes: 100,
    maxEnvelopeMessages: 1_000,
    maxEnvelopesInFlight: 3,
    envelopeSpacingMs: 2,
    clock,
    deliver: ({ batches, deferrable }) =>
      new Promise((resolve) => {
        const messages = batches.flatMap((batch) => batch.messages);
        sent.push({ indexes: messages.map(({ index }) => Number(index)), deferrable, respond: resolve });
      }),
    ...options,
  });
  return { queue, clock, sent };
}

/** Returns a queue that has just sent a message and received its response. */
async function busyQueueOf(): Promise<ReturnType<typeof queueOf>> {
  const busy = queueOf();
  push(busy.queue, 0);
  busy.sent.shift()?.respond();
  await busy.clock.settle();
  return busy;
}

function push(queue: SendQueue, ...indexes: number[]): void {
  for (const index of indexes) expect(queue.push(GROUP, append(1n, 2n, BigInt(index)), 10)).toBe(true);
  queue.flush();
}

/** Pushes a full envelope, which does not wait for a response. */
const pushFull = (queue: SendQueue) => push(queue, ...new Array<number>(10).fill(0));

const indexesOf = (sent: readonly Sent[]) => sent.map(({ indexes }) => indexes);

describe("a send queue", () => {
  it("sends spaced messages at once, and lets some responses be deferred", async () => {
    const { queue, clock, sent } = queueOf({ maxEnvelopesInFlight: 20 });
    for (let index = 1; index <= 18; index += 1) {
      push(queue, index);
      await clock.advance(1);
    }
    expect(sent.map(({ deferrable }) => deferrable)).toEqual([...new Array(16).fill(true), false]);
    expect(queue.queuedMessages).toBe(1);
    sent[16]?.respond();
    await clock.settle();
    expect(indexesOf(sent)).toEqual(Array.from({ length: 18 }, (_, at) => [at + 1]));
  });

  it("needs an immediate response to a heartbeat, which measures the round trip", async () => {
    const { queue, clock, sent } = queueOf();
    for (const message of [append(1n, 2n, 1n), heartbeat(1n, 2n), append(1n, 2n, 2n)]) {
      queue.push(GROUP, message, 10);
      queue.flush();
      await clock.advance(5);
    }
    expect(sent).toMatchObject([{ deferrable: true }, { deferrable: false }, { deferrable: true }]);
  });

  it("lets responses to closely spaced heartbeats be deferred when unpaced", async () => {
    const { queue, clock, sent } = queueOf({ maxEnvelopesInFlight: 20, isPaced: () => false });
    for (const afterMs of [0, 0, 0, 100]) {
      await clock.advance(afterMs);
      queue.push(GROUP, heartbeat(1n, 2n), 10);
      queue.flush();
      if (sent.length === 1) sent[0]?.respond();
    }
    expect(sent.map(({ deferrable }) => deferrable)).toEqual([false, true, true, false]);
  });

  it("sends as soon as an envelope is exactly full, and cancels its timer", async () => {
    const { queue, clock, sent } = await busyQueueOf();
    push(queue, 0);
    for (let index = 1; index <= 9; index += 1) push(queue, index);
    expect([sent.length, clock.timerCount]).toEqual([1, 1]);
    push(queue, 10);
    expect([sent.length, clock.timerCount]).toEqual([2, 0]);
  });

  it("needs an immediate response when envelopes follow each other closely", () => {
    const { queue, clock, sent } = queueOf({ maxEnvelopesInFlight: 20 });
    for (const afterMs of [0, 0.5, 0.25, 0.25]) {
      clock.jump(afterMs);
      pushFull(queue);
    }
    expect(sent).toMatchObject([
      { deferrable: true },
      { deferrable: true },
      { deferrable: false },
      { deferrable: false },
    ]);
  });

  it("allows at most 16 deferrable responses in flight", () => {
    const { queue, clock, sent } = queueOf({ maxEnvelopesInFlight: 20 });
    for (const afterMs of [0, 0, 0, ...new Array<number>(16).fill(1)]) {
      clock.jump(afterMs);
      pushFull(queue);
    }
    expect(sent.filter(({ deferrable }) => deferrable)).toHaveLength(16);
  });

  it("sends blocked messages as soon as any response arrives", async () => {
    const { queue, clock, sent } = await busyQueueOf();
    for (const _ of [1, 2, 3]) pushFull(queue);
    push(queue, 1);
    await clock.advance(2);
    sent[0]?.respond();
    await clock.settle();
    expect(indexesOf(sent).slice(3)).toEqual([[1]]);
  });

  it("keeps its delay bounded after the waiting messages are removed", async () => {
    const { queue, clock, sent } = await busyQueueOf();
    for (const index of [1, 2]) push(queue, index);
    queue.remove(GROUP, () => true);
    await clock.advance(2);
    push(queue, 3);
    await clock.advance(2);
    expect(indexesOf(sent)).toEqual([[1], [3]]);
  });

  it("needs an immediate response to any envelope that contains a heartbeat", () => {
    const { queue, sent } = queueOf();
    const other = { ...GROUP, id: 1n };
    queue.push(GROUP, append(1n, 2n, 1n), 10);
    for (const message of [append(1n, 2n, 2n), heartbeat(1n, 2n)]) queue.push(other, message, 10);
    queue.flush();
    expect(sent.map(({ deferrable }) => deferrable)).toEqual([false]);
  });

  it("calls onResponded and resolves idle() only after the last response", async () => {
    const responded: SendingGroup[] = [];
    const { queue, clock, sent } = queueOf({ onResponded: (group) => responded.push(group) });
    push(queue, 1);
    push(queue, 2);
    const idle = [queue.idle(), queue.idle()];
    const notifications = async () => [
      responded.length,
      await stateOf(Promise.race(idle)),
      await stateOf(Promise.all(idle)),
    ];
    sent[1]?.respond();
    await clock.settle();
    expect(await notifications()).toEqual([0, "pending", "pending"]);
    sent[0]?.respond();
    await clock.settle();
    expect(await notifications()).toEqual([1, "ended", "ended"]);
  });

  it("is not idle while messages are queued, and drops them on clear()", async () => {
    const { queue, clock, sent } = await busyQueueOf();
    queue.push(GROUP, append(1n, 2n, 1n), 10);
    const idle = queue.idle();
    expect(await stateOf(idle)).toBe("pending");
    queue.flush();
    push(queue, 2);
    queue.clear();
    await clock.advance(5);
    sent[0]?.respond();
    await idle;
    expect(indexesOf(sent)).toEqual([[1]]);
  });
});

describe("a send queue under random operations", () => {
  const groups = [1n, 2n, 3n].map((id): SendingGroup => ({ ...GROUP, id }));
  const anyGroup = fc.constantFrom(...groups);
  const step = fc.oneof(
    {
      weight: 3,
      arbitrary: fc.record({
        does: fc.constant("push" as const),
        group: anyGroup,
        bytes: fc.integer({ min: 1, max: 150 }),
      }),
    },
    { weight: 2, arbitrary: fc.record({ does: fc.constant("respond" as const), nth: fc.nat(5) }) },
    {
      weight: 2,
      arbitrary: fc.record({ does: fc.constant("wait" as const), ms: fc.constantFrom(0, 1, 2, 10) }),
    },
    fc.record({ does: fc.constant("remove" as const), group: anyGroup }),
  );

  interface InFlight {
    readonly messages: readonly { readonly group: SendingGroup; readonly index: number }[];
    readonly respond: () => void;
  }

  it("sends each message once, in order and without needless delay", async () => {
    const property = fc.asyncProperty(fc.array(step, { maxLength: 40, size: "max" }), async (steps) => {
      const bytesOf = new Map<number, number>();
      const waiting = new Map(groups.map((group) => [group, [] as number[]]));
      const inFlight: InFlight[] = [];
      const responded: SendingGroup[] = [];
      const sumOf = (indexes: readonly number[]) =>
        indexes.reduce((sum, index) => sum + (bytesOf.get(index) ?? 0), 0);
      const { queue, clock } = queueOf({
        onResponded: (group) => responded.push(group),
        deliver: ({ batches, bytes }) => {
          const messages = batches.flatMap(({ group, messages: own }) =>
            own.map(({ index }) => ({ group, index: Number(index) })),
          );
          for (const { group, index } of messages) expect(waiting.get(group)?.shift()).toBe(index);
          expect(sumOf(messages.map(({ index }) => index))).toBe(bytes);
          if (messages.length > 1) expect(bytes).toBeLessThanOrEqual(100);
          return new Promise((respond) => inFlight.push({ messages, respond }));
        },
      });
      const check = (): void => {
        const sent = inFlight.flatMap(({ messages }) => messages);
        expect(inFlight.length).toBeLessThanOrEqual(3);
        expect(queue.inFlight).toBe(sent.length);
        expect(queue.queuedMessages).toBe([...waiting.values()].flat().length);
        expect(queue.queuedBytes).toBe(sumOf([...waiting.values()].flat()));
        for (const [group, indexes] of waiting) {
          const own = sent.filter((message) => message.group === group).map(({ index }) => index);
          expect(queue.bytesOf(group)).toBe(sumOf([...indexes, ...own]));
        }
      };
      const respond = async (nth: number): Promise<void> => {
        const [envelope] = inFlight.splice(nth % Math.max(1, inFlight.length), 1);
        responded.length = 0;
        envelope?.respond();
        await clock.settle();
        const left = inFlight.flatMap(({ messages }) => messages.map(({ group }) => group));
        // Messages sent because of that response await their own.
        for (const group of new Set(envelope?.messages.map((message) => message.group)))
          if (!left.includes(group)) expect(responded).toContain(group);
      };
      for (const [index, action] of steps.entries()) {
        if (action.does === "push") {
          bytesOf.set(index, action.bytes);
          waiting.get(action.group)?.push(index);
          if (!queue.push(action.group, append(1n, 2n, BigInt(index), 0, 0), action.bytes))
            waiting.get(action.group)?.pop();
          queue.flush();
        } else if (action.does === "remove") {
          expect(queue.remove(action.group, () => true)).toBe(waiting.get(action.group)?.splice(0).length);
        } else if (action.does === "respond") {
          await respond(action.nth);
        } else {
          await clock.advance(action.ms);
          if (action.ms >= 2 && queue.queuedMessages > 0) expect(inFlight).toHaveLength(3);
        }
        check();
      }
      const isIdle = queue.idle();
      while (inFlight.length > 0) await respond(0);
      expect(queue.queuedMessages).toBe(0);
      await isIdle;
      check();
      await clock.advance(2);
      expect([queue.queuedMessages, queue.inFlight, clock.timerCount]).toEqual([0, 0, 0]);
    });
    await fc.assert(property, propertyRuns(30));
  });
});
