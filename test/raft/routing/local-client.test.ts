// `write` takes bytes or text, and sends them as they were at the call.

import { expect, test } from "vitest";
import { testCluster } from "../../../src/testing.js";
import { TextStateMachine } from "../../support/text-state-machine.js";

const machine = () => new TextStateMachine();

test("every node writes a command as it was at the call", async () => {
  await using cluster = await testCluster({ machine, size: 3 });
  const scratch = Buffer.alloc(1);
  const writes = [..."abcdefghi"].map((text, at) => cluster.node(1 + (at % 3)).write(scratch.fill(text)));
  scratch.fill("!");
  await Promise.all(writes);
  expect(await cluster.node(1).read(({ text }) => [...text].sort().join(""))).toBe("abcdefghi");
});

test("write refuses what is neither bytes nor text", async () => {
  await using cluster = await testCluster({ machine, size: 1 });
  const write = (command: unknown): Promise<unknown> =>
    Reflect.apply(cluster.node(1).write, undefined, [command]);
  for (const wrong of [[300, 1], Uint16Array.of(300), { length: 1 }, 7, undefined])
    await expect(write(wrong)).rejects.toMatchObject({ code: "invalidArgument", outcome: "notApplied" });
  for (const right of ["a", Uint8Array.of(98), Uint8Array.of(99).buffer]) await write(right);
  expect(await cluster.node(1).read(({ text }) => text)).toBe("abc");
});
