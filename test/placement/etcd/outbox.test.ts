// An outbox has many writers and one reader. Writers wait for a slow reader, but not for one that has left.

import { expect, test } from "vitest";
import { Outbox } from "../../../src/placement/etcd/outbox.js";

const settle = () => new Promise((resolve) => setImmediate(resolve));

function start() {
  const outbox = new Outbox<string>();
  /** The items whose writers have been released. */
  const released: string[] = [];
  const push = (...items: readonly string[]) => {
    for (const item of items) void outbox.push(item).then(() => released.push(item));
  };
  return { outbox, push, released, reader: outbox[Symbol.asyncIterator]() };
}

test("items arrive in order, and a writer is released when the reader asks for more", async () => {
  const { push, released, reader } = start();
  const first = reader.next();
  push("a", "b");
  expect((await first).value).toBe("a");
  await settle();
  expect(released).toEqual([]);
  expect((await reader.next()).value).toBe("b");
  await settle();
  expect(released).toEqual(["a"]);
});

test("after end(), the reader gets the queued items but no later ones", async () => {
  const { outbox, push, released, reader } = start();
  push("a", "b");
  outbox.end();
  push("late");
  const read: string[] = [];
  for await (const item of reader) read.push(item);
  await settle();
  expect({ read, released }).toEqual({ read: ["a", "b"], released: ["late", "a", "b"] });
});

test("end() wakes a waiting reader", async () => {
  const { outbox, reader } = start();
  const next = reader.next();
  outbox.end();
  expect(await Promise.race([next, settle()])).toMatchObject({ done: true });
});

test("a reader that leaves releases the writers of unread and later items", async () => {
  const { push, released, reader } = start();
  push("had", "b", "c");
  await reader.next();
  await reader.return(undefined);
  push("late");
  await settle();
  expect(released).toEqual(expect.arrayContaining(["b", "c", "late"]));
});
