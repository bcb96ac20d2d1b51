import PQueue from "p-queue";
import { defineDatabase, type Replica, table } from "raft-node";
import { z } from "zod";

type Price = [product: string, cents: number];

export const machine = defineDatabase({
  tables: { prices: table<string, number>() },
  commands: {
    set: { input: z.tuple([z.string(), z.number()]), apply: ({ prices }, price) => prices.put(...price) },
  },
  queries: { price: ({ prices }, product: string) => prices.get(product) },
});

export async function setAll(replica: Replica<typeof machine>, prices: Iterable<Price>): Promise<void> {
  const queue = new PQueue({ concurrency: 100 });
  const errors: unknown[] = [];
  for (const price of prices) {
    // The loop waits too, so the queue never holds the whole input.
    await queue.onSizeLessThan(1);
    if (errors.length > 0) break;
    queue.add(() => replica.commands.set(price).catch((error) => errors.push(error)));
  }
  await queue.onIdle();
  if (errors.length > 0) throw errors[0];
}
