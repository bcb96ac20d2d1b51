// Compares a Fifo with an array under random calls.

import assert from "node:assert/strict";
import { test } from "vitest";
import { Fifo } from "../../../src/raft/core/fifo.js";
import { Random } from "../../../src/testing/time/random.js";

test.each([1, 2, 3])("a Fifo holds the same items as an array (seed %i)", (seed) => {
  const random = new Random(seed);
  const fifo = new Fifo<number>();
  let model: number[] = [];
  for (let step = 0; step < 2_000; step += 1) {
    const count = random.int(0, model.length + 1);
    if (random.chance(0.8)) {
      fifo.push(step);
      model.push(step);
    } else if (random.chance(0.7)) {
      fifo.dropFirst(count);
      model = model.slice(count);
    } else {
      fifo.truncate(count);
      model.length = count;
    }
    const start = random.int(0, model.length + 1);
    assert.equal(fifo.at(start), model[start]);
    assert.deepEqual(fifo.slice(start, fifo.length), model.slice(start));
  }
});
