// Tests how groups that send to one peer take turns and share the queue's capacity.

import * as fc from "fast-check";
import { describe, expect, it } from "vitest";
import type { Message } from "../../../../src/gen/eraftpb_pb.js";
import {
  GroupQueues,
  type GroupQueuesLimits,
  type Queued,
  type SendingGroup,
} from "../../../../src/raft/transport/peers/group-queues.js";
import { propertyRuns } from "../../../support/property.js";
import { append } from "../support/doubles.js";

const groupOf = (id: bigint): SendingGroup => ({ id, reportUnreachable: () => {}, reportRemoved: () => {} });
const busy = groupOf(1n);

const KiB = 1024;

/** Pushes messages of this size until one is rejected. Returns the number accepted. */
function fill(queues: GroupQueues, group: SendingGroup, bytes: number, limit = 10_000): number {
  let taken = 0;
  while (taken < limit && queues.push(group, append(1n, 2n, BigInt(taken)), bytes)) taken += 1;
  return taken;
}

function take(queues: GroupQueues, maxBytes = 256 * KiB): Record<string, number[]> {
  const batches = queues.take(1_000, maxBytes);
  return Object.fromEntries(
    batches.map(({ group, messages }) => [`${group.id}`, messages.map(({ index }) => Number(index))]),
  );
}

describe("group queues", () => {
  it("regain their full capacity after clear()", () => {
    const queues = new GroupQueues({ maxQueuedBytes: 1_000, maxQueuedMessages: 100 });
    fill(queues, busy, 10);
    queues.clear();
    expect([queues.messages, queues.bytes, take(queues)]).toEqual([0, 0, {}]);
    expect(fill(queues, busy, 10)).toBe(100);
  });
});

/** A plain-list model of the queues. The group whose turn is next comes first. */
class PlainQueues {
  turns: { readonly group: SendingGroup; readonly waiting: Queued[] }[] = [];

  constructor(private readonly limits: GroupQueuesLimits) {}

  of(group: SendingGroup): readonly Queued[] {
    return this.turns.find((each) => each.group === group)?.waiting ?? [];
  }

  get all(): readonly Queued[] {
    return this.turns.flatMap(({ waiting }) => waiting);
  }

  push(group: SendingGroup, queued: Queued): boolean {
    const [own, all] = [
      [...this.of(group), queued],
      [...this.all, queued],
    ];
    if (own.length + all.length > 2 * this.limits.maxQueuedMessages) return false;
    if (all.length > 1 && sum(own) + sum(all) > 2 * this.limits.maxQueuedBytes) return false;
    if (own.length === 1) this.turns.push({ group, waiting: [] });
    this.turns.find((each) => each.group === group)?.waiting.push(queued);
    return true;
  }

  remove(group: SendingGroup, matches: (message: Message) => boolean, limit: number): number {
    const gone = this.of(group)
      .filter(({ message }) => matches(message))
      .slice(0, limit);
    this.turns = this.turns
      .map((each) => ({ ...each, waiting: each.waiting.filter((queued) => !gone.includes(queued)) }))
      .filter(({ waiting }) => waiting.length > 0);
    return gone.length;
  }

  /** The result is ordered by each group's first turn. */
  take(maxMessages: number, maxBytes: number): Map<SendingGroup, Queued[]> {
    const taken = new Map<SendingGroup, Queued[]>();
    const all: Queued[] = [];
    for (let next = this.turns[0]; next !== undefined; next = this.turns[0]) {
      const turn: Queued[] = [];
      const turnBytes = this.turns.length === 1 ? Number.POSITIVE_INFINITY : 32 * KiB;
      const fits = (queued: Queued) =>
        all.length < maxMessages &&
        (all.length === 0 || sum(all) + queued.bytes <= maxBytes) &&
        (turn.length === 0 || sum(turn) + queued.bytes <= turnBytes);
      for (let [first] = next.waiting; first !== undefined && fits(first); [first] = next.waiting) {
        next.waiting.shift();
        turn.push(first);
        all.push(first);
      }
      if (turn.length === 0) break;
      taken.set(next.group, [...(taken.get(next.group) ?? []), ...turn]);
      this.turns.shift();
      if (next.waiting.length > 0) this.turns.push(next);
    }
    return taken;
  }
}

const describeBatch = ({ id }: SendingGroup, messages: readonly Message[], bytes: number) =>
  `${messages.map(({ index }) => index).join(" ")} of ${id}: ${bytes}`;
const sum = (queued: readonly Queued[]) => queued.reduce((bytes, each) => bytes + each.bytes, 0);

describe("group queues under random operations", () => {
  const groups = [1n, 2n, 3n, 4n].map(groupOf);
  const messages = Array.from({ length: 60 }, (_, index) => append(1n, 2n, BigInt(index), 0, 0));
  const anyGroup = fc.constantFrom(...groups);
  const size = fc.constantFrom(10, 1_000, 20 * KiB, 40 * KiB, 300 * KiB);
  const step = fc.oneof(
    { weight: 6, arbitrary: fc.record({ does: fc.constant("push" as const), group: anyGroup, bytes: size }) },
    fc.record({ does: fc.constant("remove" as const), group: anyGroup, odd: fc.boolean(), limit: fc.nat(3) }),
    fc.record({ does: fc.constant("takeAll" as const), group: anyGroup }),
    fc.record({
      does: fc.constant("take" as const),
      maxMessages: fc.constantFrom(1, 3, 1_000),
      maxBytes: fc.constantFrom(100, 50 * KiB, 256 * KiB),
    }),
  );
  const limits = fc.record({
    maxQueuedBytes: fc.constantFrom(2_000, 100 * KiB, 1e9),
    maxQueuedMessages: fc.constantFrom(4, 1e9),
  });

  it("match plain lists and drain completely", async () => {
    const property = fc.property(limits, fc.array(step, { maxLength: 50, size: "max" }), (limit, steps) => {
      const queues = new GroupQueues(limit);
      const plain = new PlainQueues(limit);
      const takeBoth = (maxMessages: number, maxBytes: number): number => {
        const batches = queues.take(maxMessages, maxBytes);
        const expected = [...plain.take(maxMessages, maxBytes)];
        expect(batches.map((batch) => describeBatch(batch.group, batch.messages, batch.bytes)).join()).toBe(
          expected
            .map(([group, own]) =>
              describeBatch(
                group,
                own.map(({ message }) => message),
                sum(own),
              ),
            )
            .join(),
        );
        return batches.length;
      };
      for (const [nth, action] of steps.entries()) {
        switch (action.does) {
          case "push": {
            const queued = { message: messages[nth] ?? append(1n, 2n, 0n), bytes: action.bytes };
            expect(queues.push(action.group, queued.message, queued.bytes)).toBe(
              plain.push(action.group, queued),
            );
            break;
          }
          case "remove": {
            const matches = ({ index }: Message) => action.odd || index % 2n === 0n;
            const limit = action.limit === 0 ? undefined : action.limit;
            const removed = plain.remove(action.group, matches, limit ?? Number.POSITIVE_INFINITY);
            expect(queues.remove(action.group, matches, limit)).toBe(removed);
            break;
          }
          case "takeAll":
            expect(queues.takeAll(action.group)).toEqual(plain.of(action.group));
            plain.remove(action.group, () => true, Number.POSITIVE_INFINITY);
            break;
          case "take":
            takeBoth(action.maxMessages, action.maxBytes);
        }
        const held = groups.map((group) => [queues.bytesOf(group), queues.count(group, () => true)]);
        const expected = groups.map((group) => [sum(plain.of(group)), plain.of(group).length]);
        expect([queues.messages, queues.bytes, ...held].join()).toBe(
          [plain.all.length, sum(plain.all), ...expected].join(),
        );
      }
      while (plain.all.length > 0) expect(takeBoth(1_000, 256 * KiB)).toBeGreaterThan(0);
      expect([queues.messages, queues.bytes]).toEqual([0, 0]);
    });
    await fc.assert(property, propertyRuns(50));
  });
});
