// The main job of embedded nodes, quick enough for `npm test`. The other files of this folder cover each feature in depth.

import { expect, test } from "vitest";
import { z } from "zod";
import { defineDurableMachine, table } from "../../src/database/index.js";
import { addressesFor, startNode, TICK_MS } from "../support/nodes.js";
import { temporaryFolder } from "../support/temporary-folder.js";

const machine = defineDurableMachine({
  tables: { seats: table<string, boolean>() },
  commands: { book: { input: z.string(), apply: ({ seats }, seat) => seats.put(seat, true) } },
  queries: { booked: ({ seats }) => [...seats.range()].map(([seat]) => seat) },
});

test("three nodes agree on commands, continue without their leader, and let it catch up", async () => {
  const members = await addressesFor(3);
  const common = { members, machine, tickIntervalMs: TICK_MS, callBudget: { defaultDeadlineMs: 60_000 } };
  const starts = members.map((at) => {
    const dataDir = temporaryFolder();
    return () => startNode(at, { ...common, dataDir });
  });
  const replicas = await Promise.all(starts.map((start) => start()));
  for (const replica of replicas) await replica.commands.book(`a${replica.node.id}`);

  const leader = Number(await replicas[0]?.node.leaderKnown()) - 1;
  await replicas[leader]?.close();
  await replicas[(leader + 1) % 3]?.commands.book("b1");
  const restarted = await starts[leader]?.();
  expect(await restarted?.queries.booked()).toEqual(["a1", "a2", "a3", "b1"]);
});
