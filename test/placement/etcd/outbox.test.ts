// Many writers and one reader: writers wait for a slow reader, and for no reader that has gone.

import { expect, test } from "vitest";
import { Outbox } from "../../../src/placement/etcd/outbox.js";

const settle = () => new Promise((resolve) => setImmediate(resolve));

function start() {
  const outbox = new Outbox<string>();
  /** The items whose writers may go on. */
  const released: string[] = [];
  const push = (...items: readonly string[]) => {
    for (const item of items) void outbox.push(item).then(() => released.push(item));
  };
  return { outbox, push, released, reader: outbox[Symbol.asyncIterator]() };
}

test("items come in their order, and a writer goes on when the reader comes back for more", async () => {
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

test("after the end, the reader gets what was there and nothing that comes later", async () => {
  const { outbox, push, released, reader } = start();
  push("a", "b");
  outbox.end();
  push("late");
  const read: string[] = [];
  for await (const item of reader) read.push(item);
  await settle();
  expect({ read, released }).toEqual({ read: ["a", "b"], released: ["late", "a", "b"] });
});

test("a reader that waits hears of the end", async () => {
  const { outbox, reader } = start();
  const next = reader.next();
  outbox.end();
  expect(await Promise.race([next, settle()])).toMatchObject({ done: true });
});

test("a reader that leaves keeps no writer waiting whose item it has not had, nor a later one", async () => {
  const { push, released, reader } = start();
  push("had", "b", "c");
  await reader.next();
  await reader.return(undefined);
  push("late");
  await settle();
  expect(released).toEqual(expect.arrayContaining(["b", "c", "late"]));
});
