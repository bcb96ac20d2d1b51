// A leader that is offered more than it can apply keeps the backlog in its queue. One that can keep up refuses nothing.

import { expect, test } from "vitest";
import type { RaftNodeError } from "../../../../src/raft/runtime/errors.js";
import { delay } from "../../../../src/util/delay.js";
import { bytesOf } from "../../../support/node-machine.js";
import { resultOf, settledGroup } from "../support.js";

interface Costs {
  commandMs?: number;
  /** The time that each call of `apply` takes in addition. */
  callMs?: number;
  roundTripMs?: number;
}

const STEP_MS = 50;

/** Starts three nodes. The leader's state machine reads `costs` in every call. */
async function leading(costs: Costs) {
  const { group, leader } = await settledGroup();
  const { clock, network } = group;
  const { node, machine } = leader;
  const apply = machine.apply.bind(machine);
  machine.apply = async (commands, appliedIndex) => {
    const ms = (costs.callMs ?? 0) + commands.length * (costs.commandMs ?? 0);
    if (ms > 0) await delay(clock, ms);
    return apply(commands, appliedIndex);
  };
  network.latencyMs = () => (costs.roundTripMs ?? 0) / 2;
  const propose = (count: number, deadlineMs: number) =>
    Array.from({ length: count }, () =>
      node.propose(bytesOf("c"), { deadlineMs }).then(
        () => "applied",
        ({ outcome }: RaftNodeError) => outcome,
      ),
    );
  const tally = async (calls: readonly Promise<string>[]) => {
    const outcomes = await resultOf(group, Promise.all(calls));
    const count = (outcome: string) => outcomes.filter((each) => each === outcome).length;
    return { applied: count("applied"), notApplied: count("notApplied"), unknown: count("unknown") };
  };
  /** Proposes at a fixed rate, without waiting for results. */
  const offer = async (perSecond: number, seconds: number, deadlineMs: number) => {
    const calls: Promise<string>[] = [];
    for (let ms = 0; ms < 1_000 * seconds; ms += STEP_MS) {
      calls.push(...propose((perSecond * STEP_MS) / 1_000, deadlineMs));
      await clock.advance(STEP_MS);
    }
    return calls;
  };
  return { group, node, propose, offer, tally };
}

test.each<Costs>([{ commandMs: 10 }, { commandMs: 10, roundTripMs: 100 }, { commandMs: 10, callMs: 10 }])(
  "an overloaded leader works at full speed, serves reads, and refuses the rest for certain: %o",
  async (costs) => {
    const { group, node, offer, tally } = await leading(costs);
    await offer(300, 3, 2_000);
    const calls = await offer(300, 4, 2_000);
    await resultOf(group, node.readIndex({ deadlineMs: 1_000 }));
    const { applied, unknown } = await tally(calls);
    expect(applied).toBeGreaterThan(0.8 * 400);
    expect(unknown).toBe(0);
    expect(node.metrics.counters.proposalsRefused).toBeGreaterThanOrEqual(calls.length - applied);
  },
);

test("latency is back to normal within a deadline after the load has fallen", async () => {
  const { offer, tally } = await leading({ commandMs: 10 });
  await offer(300, 3, 1_000);
  await offer(20, 1, 1_000);
  expect(await tally(await offer(20, 1, 20))).toMatchObject({ applied: 20 });
});

test("an overload of calls with short deadlines does not refuse those with long ones", async () => {
  const { propose, offer, tally } = await leading({ commandMs: 10 });
  await offer(300, 2, 500);
  const patient = propose(300, 5_000);
  await offer(300, 2, 500);
  expect(await tally(patient)).toMatchObject({ applied: 300 });
});

test("calls that time out in the queue behind patient ones count as refused", async () => {
  const { node, propose, offer, tally } = await leading({ commandMs: 10 });
  await offer(300, 4, 60_000);
  expect(await tally(propose(5, 500))).toMatchObject({ notApplied: 5 });
  expect(node.metrics.counters.proposalsRefused).toBe(5);
});

test.each<[Costs, number, number]>([
  [{ commandMs: 10 }, 195, 2_000],
  [{ roundTripMs: 300 }, 2_000, 1_000],
  [{ callMs: 200 }, 300, 2_000],
])("with %o, a burst of %i succeeds within %i ms after an idle period", async (costs, count, deadlineMs) => {
  const { group, propose, tally } = await leading(costs);
  for (let nth = 0; nth < 10; nth += 1) {
    await tally(propose(1, 5_000));
    await group.clock.advance(500);
  }
  expect(await tally(propose(count, deadlineMs))).toMatchObject({ applied: count });
});

test.each<Costs>([{ roundTripMs: 400 }, { callMs: 200 }])(
  "a leader loses no throughput when it begins to wait longer: %o",
  async (slow) => {
    const costs: Costs = {};
    const { offer, tally } = await leading(costs);
    await offer(400, 1, 2_000);
    Object.assign(costs, slow);
    expect(await tally(await offer(400, 5, 2_000))).toMatchObject({ applied: 2_000 });
  },
);

test.each<Costs>([{ callMs: 400 }, { callMs: 500 }])(
  "a leader keeps up when `apply` takes long for a batch of any size: %o",
  async (costs) => {
    const { offer, tally } = await leading(costs);
    expect(await tally(await offer(100, 10, 5_000))).toMatchObject({ applied: 1_000 });
  },
);

test("one slow command does not make a leader refuse the next burst", async () => {
  const costs = { commandMs: 3_000 };
  const { propose, tally } = await leading(costs);
  await tally(propose(1, 5_000));
  costs.commandMs = 0.1;
  expect(await tally(propose(1_000, 200))).toMatchObject({ applied: 1_000 });
});

test.each([0, 3_000])(
  "a distant leader completes a cheap burst %i ms after a slow command",
  async (idleMs) => {
    const costs = { commandMs: 400, roundTripMs: 150 };
    const { group, propose, tally } = await leading(costs);
    await tally(propose(1, 5_000));
    await group.clock.advance(idleMs);
    costs.commandMs = 0.01;
    expect(await tally(propose(2_000, 1_000))).toMatchObject({ applied: 2_000 });
  },
);

test.each([1, 20])("calls that fit are not refused because %i others were late at once", async (late) => {
  const { group, propose, tally } = await leading({ commandMs: 10 });
  const bulk = propose(300, 60_000);
  propose(late, 2_900);
  await group.clock.advance(500);
  expect(await tally([...bulk, ...propose(50, 4_000)])).toMatchObject({ applied: 350 });
});

test("an overload lasts although its refusals empty the queue for a moment", async () => {
  const { offer, tally } = await leading({ commandMs: 10 });
  await offer(200, 2, 500);
  const { applied } = await tally(await offer(200, 5, 500));
  expect(applied).toBeGreaterThan(0.8 * 500);
});

test("bursts that fit do not keep an earlier overload going", async () => {
  const { group, propose, offer, tally } = await leading({ commandMs: 10 });
  await offer(300, 5, 2_000);
  const bursts: Promise<string>[][] = [];
  for (let nth = 0; nth < 5; nth += 1) {
    bursts.push(propose(140, 2_000));
    await group.clock.advance(1_600);
  }
  expect(await tally(bursts.slice(-2).flat())).toMatchObject({ applied: 280 });
});

test("a transfer of leadership does not overtake the proposals that wait for the window", async () => {
  const { group, node, propose, tally } = await leading({ commandMs: 10 });
  const calls = propose(300, 10_000);
  await group.clock.settle();
  await resultOf(group, node.transferLeadership());
  expect(await tally(calls)).toMatchObject({ applied: 300 });
});
