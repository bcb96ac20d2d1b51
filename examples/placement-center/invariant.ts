// What must hold after every command. The tests check it, and so can `replay` on real data.

import assert from "node:assert/strict";
import type { machine } from "./machine.js";

export function invariant(state: typeof machine.types.state): void {
  if (!("reassignments" in state)) return;
  const hasBrokers = [...state.brokers.range({ limit: 1 })].length > 0;
  const loads = new Map<number, number>();
  const names = new Set<string>();
  for (const [, { topic, partition, brokerId, brokerAddress }] of state.placements.range()) {
    const name = `${topic}/${partition}`;
    assert.ok(!names.has(name), `${name} is on two brokers`);
    names.add(name);
    loads.set(brokerId, (loads.get(brokerId) ?? 0) + 1);
    const isSettled = hasBrokers ? state.brokers.get(brokerId)?.address === brokerAddress : brokerId === 0;
    assert.ok(isSettled || state.reassignments.has(brokerId), `${name} is on the dead broker ${brokerId}`);
  }
  const partitions = [...state.topics.range()].reduce((sum, [, count]) => sum + count, 0);
  assert.equal(names.size, partitions, "a partition is lost");
  assert.deepEqual(new Map(state.loads.range()), loads);
}
