import { defineDatabase, table, type WritableTables } from "raft-node";
import { z } from "zod";

type Order = { customer: string; cents: number };

const tables = {
  orders: table<number, Order>(),
  totals: table<string, number>(),
  /** What each order has added to the totals. */
  summed: table<number, Order>(),
};

function updateTotal({ orders, totals, summed }: WritableTables<typeof tables>, id: number): void {
  const [old, order] = [summed.get(id), orders.get(id)];
  if (old) totals.put(old.customer, (totals.get(old.customer) ?? 0) - old.cents);
  if (order) {
    totals.put(order.customer, (totals.get(order.customer) ?? 0) + order.cents);
    summed.put(id, order);
  } else summed.delete(id);
}

export const machine = defineDatabase({
  tables,
  commands: {
    save: {
      input: z.strictObject({ id: z.int(), customer: z.string(), cents: z.int() }),
      apply(state, { id, ...order }) {
        state.orders.put(id, order);
        updateTotal(state, id);
      },
    },
    cancel: {
      input: z.int(),
      apply(state, id) {
        state.orders.delete(id);
        updateTotal(state, id);
      },
    },
  },
  queries: { total: ({ totals }, customer: string) => totals.get(customer) ?? 0 },
  backfills: {
    // During the deployment, a leader with the earlier release may have deleted an order that was already summed.
    subtractDeleted: { table: "summed", apply: (state, [id]) => updateTotal(state, id) },
    sumOrders: { table: "orders", apply: (state, [id]) => updateTotal(state, id) },
  },
});
