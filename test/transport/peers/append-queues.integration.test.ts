// Tests several groups' appends to one peer on two streams. For any order of responses, each group's appends stay in order, none
// is silently lost, and bulk traffic does not delay small appends.

import fc from "fast-check";
import { describe, expect, it } from "vitest";
import { ManualClock } from "../../../src/testing/manual-clock.js";
import { AppendQueues } from "../../../src/transport/peers/append-queues.js";
import type { SendingGroup } from "../../../src/transport/peers/group-queues.js";
import type { Envelope } from "../../../src/transport/peers/send-queue.js";
import { propertyRuns } from "../../support/property.js";
import { append } from "../support/doubles.js";
import { stateOf } from "../support/waiting.js";

const groupOf = (id: bigint): SendingGroup => ({ id, reportUnreachable: () => {}, reportRemoved: () => {} });
const groups = [1n, 2n, 3n].map(groupOf);
const anyGroup = fc.constantFrom(...groups);
const MAX_ENVELOPE_BYTES = 100;

const step = fc.oneof(
  {
    weight: 5,
    arbitrary: fc.record({
      does: fc.constant("push" as const),
      group: anyGroup,
      bytes: fc.constantFrom(5, 30, 90, 200),
      times: fc.integer({ min: 1, max: 4 }),
    }),
  },
  { weight: 3, arbitrary: fc.record({ does: fc.constant("respond" as const), nth: fc.nat(5) }) },
  { weight: 2, arbitrary: fc.record({ does: fc.constant("wait" as const), ms: fc.constantFrom(0, 1, 5) }) },
  fc.record({ does: fc.constant("remove" as const), group: anyGroup }),
);

interface InFlight {
  readonly stream: "small" | "bulk";
  readonly batches: readonly {
    readonly group: SendingGroup;
    readonly indexes: readonly number[];
    readonly bytes: number;
  }[];
  readonly respond: () => void;
}

it("a group's appends arrive in order or are reported as dropped", async () => {
  const property = fc.asyncProperty(
    fc.boolean(),
    fc.array(step, { maxLength: 40, size: "max" }),
    async (isShared, steps) => {
      const clock = new ManualClock();
      /** The appends that were accepted but not yet sent, per group. */
      const waiting = new Map(groups.map((group) => [group, [] as { index: number; bytes: number }[]]));
      const inFlight: InFlight[] = [];
      const deliver = (stream: InFlight["stream"]) => (envelope: Envelope) => {
        const batches = envelope.batches.map(({ group, messages, bytes }) => {
          const indexes = messages.map(({ index }) => Number(index));
          expect(
            waiting
              .get(group)
              ?.splice(0, indexes.length)
              .map(({ index }) => index),
          ).toEqual(indexes);
          const elsewhere = inFlight.filter((each) => each.stream !== stream).flatMap((each) => each.batches);
          expect(
            elsewhere.some((batch) => batch.group === group),
            "the message would overtake queued appends",
          ).toBe(false);
          return { group, indexes, bytes };
        });
        return new Promise<void>((respond) => inFlight.push({ stream, batches, respond }));
      };
      const queues = new AppendQueues({
        clock,
        maxQueuedBytes: 500,
        maxQueuedMessages: Number.POSITIVE_INFINITY,
        envelopeSpacingMs: 2,
        maxEnvelopeBytes: MAX_ENVELOPE_BYTES,
        maxEnvelopeMessages: 1_000,
        maxEnvelopesInFlight: 3,
        deliverSmall: deliver("small"),
        deliverBulk: deliver("bulk"),
        onDropped: (group, messages) => {
          const own = waiting.get(group) ?? [];
          expect(own.splice(own.length - messages)).toHaveLength(messages);
        },
        isShared: () => isShared,
      });
      const check = (): void => {
        const all = [...waiting.values()].flat();
        expect(queues.queuedMessages).toBe(all.length);
        expect(queues.queuedBytes).toBe(all.reduce((sum, { bytes }) => sum + bytes, 0));
        const batches = inFlight.flatMap((each) => each.batches);
        expect(queues.inFlight).toBe(batches.flatMap(({ indexes }) => indexes).length);
        const small = inFlight.filter(({ stream }) => stream === "small").flatMap((each) => each.batches);
        if (!isShared) expect(small).toHaveLength(batches.length);
        for (const group of isShared ? groups : []) {
          const own = small.filter((batch) => batch.group === group);
          expect(own.reduce((sum, { bytes }) => sum + bytes, 0)).toBeLessThanOrEqual(MAX_ENVELOPE_BYTES);
        }
      };
      const respond = async (nth: number): Promise<void> => {
        inFlight.splice(nth % Math.max(1, inFlight.length), 1)[0]?.respond();
        await clock.settle();
      };
      let index = 0;
      for (const action of steps) {
        if (action.does === "push") {
          for (let time = 0; time < action.times; time += 1) {
            index += 1;
            waiting.get(action.group)?.push({ index, bytes: action.bytes });
            const isTaken = queues.push(action.group, append(1n, 2n, BigInt(index), 0, 0), action.bytes);
            if (!isTaken) waiting.get(action.group)?.pop();
          }
          queues.flush();
        } else if (action.does === "remove") {
          expect(queues.remove(action.group, () => true)).toBe(waiting.get(action.group)?.splice(0).length);
        } else if (action.does === "respond") await respond(action.nth);
        else await clock.advance(action.ms);
        check();
      }
      const isIdle = queues.idle();
      while (inFlight.length > 0) await respond(0);
      expect(queues.queuedMessages).toBe(0);
      await isIdle;
      check();
      await clock.advance(2);
      expect([queues.queuedMessages, queues.queuedBytes, queues.inFlight, clock.timerCount]).toEqual([
        0, 0, 0, 0,
      ]);
    },
  );
  await fc.assert(property, propertyRuns(50));
});

describe("a busy group", () => {
  const [busy, other] = [groupOf(1n), groupOf(2n)];

  /** Each stream allows one envelope in flight, and 500 queued bytes per group. */
  function setUp() {
    const clock = new ManualClock();
    const notifications: string[] = [];
    const responses = new Map<InFlight["stream"], () => void>();
    const deliver = (stream: InFlight["stream"]) => (envelope: Envelope) => {
      const indexes = envelope.batches.flatMap(({ messages }) => messages.map(({ index }) => index));
      notifications.push(`${stream}: ${indexes.join(" ")}`);
      return new Promise<void>((resolve) => responses.set(stream, resolve));
    };
    const queues = new AppendQueues({
      clock,
      maxQueuedBytes: 500,
      maxQueuedMessages: Number.POSITIVE_INFINITY,
      envelopeSpacingMs: 2,
      maxEnvelopeBytes: MAX_ENVELOPE_BYTES,
      maxEnvelopeMessages: 1_000,
      maxEnvelopesInFlight: 1,
      deliverSmall: deliver("small"),
      deliverBulk: deliver("bulk"),
      isShared: () => true,
      onDropped: ({ id }, messages) => notifications.push(`${messages} of group ${id} dropped`),
    });
    let index = 0n;
    /** Pushes appends of these sizes, numbered from 1. Returns the sizes of the accepted ones. */
    const push = (group: SendingGroup, ...sizes: readonly number[]): number[] => {
      const taken = sizes.filter((bytes) => queues.push(group, append(1n, 2n, ++index, 0, 0), bytes));
      queues.flush();
      return taken;
    };
    const respond = async (stream: InFlight["stream"]): Promise<void> => {
      responses.get(stream)?.();
      await clock.settle();
    };
    return { queues, notifications, push, respond };
  }

  it("moves to the bulk stream beyond one envelope, and back once acknowledged", async () => {
    const { notifications, push, respond } = setUp();
    push(busy, 60, 40);
    await respond("small");
    push(busy, 60, 41);
    push(busy, 1);
    for (const _ of [1, 2]) await respond("bulk");
    push(busy, 1);
    expect(notifications).toEqual(["small: 1 2", "bulk: 3", "bulk: 4 5", "small: 6"]);
  });

  it("keeps its capacity while switching streams, and may queue one oversized message", () => {
    const { push } = setUp();
    push(busy, 10);
    push(other, 10);
    expect(push(busy, 200, 301, 300, 1)).toEqual([200, 300]);
    expect(push(other, 50, 451)).toEqual([50]);
    const alone = setUp();
    alone.push(busy, 10);
    expect(alone.push(busy, 5_000, 1)).toEqual([5_000]);
  });

  it("frees the capacity of appends removed while switching, and keeps the rest", async () => {
    const { queues, notifications, push, respond } = setUp();
    push(busy, 10);
    push(busy, 400, 70, 30);
    expect(queues.remove(busy, ({ index }) => index !== 3n)).toBe(2);
    expect([queues.queuedMessages, queues.queuedBytes]).toEqual([1, 70]);
    await respond("small");
    expect(notifications).toEqual(["small: 1", "bulk: 3"]);
  });

  it.each([
    { sizes: [200, 200, 10], notifications: ["2 of group 1 dropped"], queuedBytes: 700 },
    { sizes: [300, 10], notifications: ["2 of group 1 dropped"], queuedBytes: 500 },
    { sizes: [200, 10], notifications: [], queuedBytes: 710 },
  ])("loses all appends from the first that does not fit: $sizes", async ({ sizes, ...expected }) => {
    const { queues, notifications, push, respond } = setUp();
    push(other, 200, 500);
    push(busy, 10);
    push(busy, ...sizes);
    await respond("small");
    expect({ notifications: notifications.slice(2), queuedBytes: queues.queuedBytes }).toEqual(expected);
  });

  it("is idle only when both streams are", async () => {
    const { queues, push, respond } = setUp();
    push(busy, 10);
    push(busy, 200);
    const idle = queues.idle();
    await respond("small");
    expect(await stateOf(idle)).toBe("pending");
    await respond("bulk");
    expect(await stateOf(idle)).toBe("ended");
  });

  it("is cleared with all other groups, in every queue", async () => {
    const { queues, notifications, push, respond } = setUp();
    push(other, 200, 200);
    push(busy, 10);
    push(busy, 200);
    push(groupOf(3n), 10);
    queues.clear();
    for (const stream of ["small", "bulk"] as const) await respond(stream);
    expect([notifications, queues.queuedMessages]).toEqual([["bulk: 1", "small: 3"], 0]);
  });
});
