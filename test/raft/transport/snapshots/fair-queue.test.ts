// Tests the order of work for many peers in one queue.

import { expect, test } from "vitest";
import { FairQueue } from "../../../../src/raft/transport/snapshots/fair-queue.js";

test("peers take turns, and a forgotten peer starts afresh", async () => {
  const queue = new FairQueue(1);
  const done: string[] = [];
  const add = (to: bigint, name: string) =>
    queue.add(to, async () => {
      done.push(name);
    });
  for (const name of ["a1", "a2", "a3"]) add(1n, name);
  for (const name of ["b1", "b2"]) add(2n, name);
  queue.forget(1n);
  add(1n, "a new");
  await queue.onIdle();
  expect(done).toEqual(["a1", "b1", "a new", "a2", "b2", "a3"]);
});

test("a peer that joins later gets no credit for earlier turns", async () => {
  const queue = new FairQueue(1);
  const done: string[] = [];
  const add = (to: bigint, name: string, meanwhile = () => {}) =>
    queue.add(to, async () => {
      done.push(name);
      meanwhile();
    });
  for (const name of ["a1", "a2"]) add(1n, name);
  add(1n, "a3", () => {
    for (const name of ["b1", "b2", "b3"]) add(2n, name);
  });
  for (const name of ["a4", "a5"]) add(1n, name);
  await queue.onIdle();
  expect(done).toEqual(["a1", "a2", "a3", "b1", "a4", "b2", "a5", "b3"]);
});
