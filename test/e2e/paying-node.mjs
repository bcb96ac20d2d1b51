// A node that pays new items until it reads a line: "close" ends it, and any other is printed with its state. It
// runs on any built checkout. Its argument is a JSON object: { checkout, isDurable, release, id, members, dataDir, prefix, retries }.

import { join } from "node:path";
import { createInterface } from "node:readline";
import { setTimeout } from "node:timers/promises";
import { pathToFileURL } from "node:url";
import { z } from "zod";

const { checkout, isDurable, release, prefix, retries, ...options } = JSON.parse(process.argv[2]);
const { defineDatabase, defineDurableMachine, defineMachine, embedRaftNode, MemoryStateMachine, table } =
  await import(pathToFileURL(join(checkout, "dist", "index.js")));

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

/** The state of a machine on bytes. It would count a repeated payment, so it relies on idempotency keys. */
class Payments {
  amounts = new Map();

  apply(command) {
    const item = command.toString();
    this.amounts.set(item, (this.amounts.get(item) ?? 0) + 1);
    return `${this.amounts.size}`;
  }

  snapshot() {
    return JSON.stringify([...this.amounts]);
  }

  restore(snapshot) {
    this.amounts = new Map(JSON.parse(snapshot.toString()));
  }

  contents() {
    return Array.from(this.amounts, ([item, amount]) => [item, `${amount}`]);
  }
}

const payments = new Payments();
const releases = {
  first: () => ({ machine: first }),
  migrated: () => ({ machine: second() }),
  movingIn: () => ({ machine: database(isDurable ? { previous: first } : { previous: first, migrate }) }),
  database: () => ({ machine: database({}) }),
  bytes: () => ({ stateMachine: () => new MemoryStateMachine(payments) }),
};

const ignore = () => {};
const alarm = (_, message) => console.log(`alarm ${message}`);
const replica = await embedRaftNode({
  ...options,
  clusterId: "payments",
  ...releases[release](),
  compaction: { afterEntries: 100, keepEntries: 20 },
  callBudget: { defaultDeadlineMs: 60_000 },
  logger: { debug: ignore, info: ignore, warn: ignore, error: alarm },
});

const typedCalls = {
  pay: (item) => replica.commands.pay({ item }, { idempotencyKey: item }),
  paid: () => replica.queries.paid(),
};
const byteCalls = {
  pay: (item) => replica.write(item, { idempotencyKey: item }).then(({ result }) => `${result}`),
  paid: () => replica.read(() => [...payments.amounts]),
};
const calls = release === "bytes" ? byteCalls : typedCalls;

async function pay(item) {
  console.log(`paid ${item} ${await calls.pay(item)}`);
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
  const paid = await calls.paid();
  console.log(
    `${line} ${JSON.stringify({ paid, format: ledger?.format, version: commandFormats?.allowed })}`,
  );
}
await replica.close();
process.exit();
