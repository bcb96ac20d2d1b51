// A node of a typed machine that pays new items until it reads a line: "close" ends it, and any other is printed with its state. It
// runs on any built checkout. Its argument is a JSON object: { checkout, isDurable, release, id, members, dataDir, prefix, retries }.

import { join } from "node:path";
import { createInterface } from "node:readline";
import { setTimeout } from "node:timers/promises";
import { pathToFileURL } from "node:url";
import { z } from "zod";

const { checkout, isDurable, release, prefix, retries, ...options } = JSON.parse(process.argv[2]);
const { defineDatabase, defineDurableMachine, defineMachine, embedRaftNode, table } = await import(
  pathToFileURL(join(checkout, "dist", "index.js"))
);

const input = z.object({ item: z.string(), amount: z.number().default(1) });
const first = isDurable
  ? defineDurableMachine({
      tables: { paid: table() },
      commands: {
        pay: {
          input,
          apply({ paid }, { item, amount }, { index }) {
            paid.put(item, (paid.get(item) ?? 0) + amount);
            return `${index}`;
          },
        },
      },
      queries: { paid: ({ paid }) => [...paid.range()] },
    })
  : defineMachine({
      initial: () => ({ paid: new Map() }),
      commands: {
        pay: {
          input,
          apply({ paid }, { item, amount }, { index }) {
            paid.set(item, (paid.get(item) ?? 0) + amount);
            return `${index}`;
          },
        },
      },
      queries: { paid: ({ paid }) => [...paid] },
    });

const second = () =>
  defineDurableMachine({
    previous: first,
    tables: { cents: table() },
    *migrate({ cents }, { paid }) {
      for (const [item, amount] of isDurable ? paid.range() : paid) yield cents.put(item, amount * 100);
    },
    commands: {
      pay: {
        input: input.transform(({ item, amount }) => [item, amount * 100]),
        apply({ cents }, [item, amount], { index }) {
          cents.put(item, (cents.get(item) ?? 0) + amount);
          return `${index}`;
        },
      },
    },
    queries: { paid: ({ cents }) => [...cents.range()].map(([item, amount]) => [item, amount / 100]) },
  });

const database = (earlier) =>
  defineDatabase({
    ...earlier,
    tables: { paid: table() },
    commands: {
      pay: {
        input,
        apply({ paid }, { item, amount }, { index }) {
          paid.put(item, (paid.get(item) ?? 0) + amount);
          return `${index}`;
        },
      },
    },
    queries: { paid: ({ paid }) => [...paid.range()] },
  });

function* migrate({ paid }, old) {
  for (const [item, amount] of old.paid) yield paid.put(item, amount);
}

const releases = {
  first: () => first,
  migrated: second,
  movingIn: () => database(isDurable ? { previous: first } : { previous: first, migrate }),
  database: () => database({}),
};

const ignore = () => {};
const alarm = (_, message) => console.log(`alarm ${message}`);
const replica = await embedRaftNode({
  ...options,
  clusterId: "payments",
  machine: releases[release](),
  compaction: { afterEntries: 100, keepEntries: 20 },
  callBudget: { defaultDeadlineMs: 60_000 },
  logger: { debug: ignore, info: ignore, warn: ignore, error: alarm },
});

async function pay(item) {
  console.log(`paid ${item} ${await replica.commands.pay({ item }, { idempotencyKey: item })}`);
}

const AWAITED_PAYMENTS = 40;
let isPaying = true;
const paying = (async () => {
  while (options.members === undefined && !replica.node.isMember) await setTimeout(20);
  for (const item of retries) await pay(item);
  // The test waits for the first payments. Later ones are paced, which leaves CPU time for the next node to start.
  for (let count = 1; isPaying; count += 1)
    await Promise.all([pay(`${prefix}-${count}`), count > AWAITED_PAYMENTS && setTimeout(100)]);
})().catch((error) => isPaying && alarm(undefined, error.message));

for await (const line of createInterface(process.stdin)) {
  isPaying = false;
  if (line === "close") break;
  await paying;
  const { ledger, commandFormats } = replica.stateMachine;
  const paid = await replica.queries.paid();
  console.log(`${line} ${JSON.stringify({ paid, format: ledger.format, version: commandFormats?.allowed })}`);
}
await replica.close();
process.exit();
