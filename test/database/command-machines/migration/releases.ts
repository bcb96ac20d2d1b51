// Releases of one machine that keeps balances. Each migration multiplies them by 100, so a second run would show.

import { z } from "zod";
import {
  defineDatabase,
  defineDurableMachine,
  defineMachine,
  type Machine,
  type Table,
  table,
} from "../../../../src/database/index.js";

const input = z.object({ name: z.string(), amount: z.number() });

/** @param credit returns the amount that a deposit adds */
export function inMemory(credit = (amount: number, _version: number) => amount, version = 1) {
  return defineMachine({
    version,
    initial: () => ({ balances: new Map<string, number>(), bank: "first" }),
    commands: {
      deposit: {
        input,
        apply({ balances }, { name, amount }, context) {
          balances.set(name, (balances.get(name) ?? 0) + credit(z.number().parse(amount), context.version));
        },
      },
      retired: { apply: () => {} },
    },
    queries: { balance: ({ balances }, name: string) => balances.get(name) },
  });
}

export const first = inMemory();

export function inCents(currency = "EUR", previous = first) {
  return defineMachine({
    previous,
    initial: () => ({ cents: new Map<string, number>(), bank: "second", currency }),
    migrate(state, old) {
      for (const [name, balance] of old.balances) state.cents.set(name, balance * 100);
    },
    commands: {
      deposit: {
        input,
        apply: ({ cents }, { name, amount }) => void cents.set(name, (cents.get(name) ?? 0) + amount * 100),
      },
    },
    queries: { balance: ({ cents }, name: string) => (cents.get(name) ?? 0) / 100 },
  });
}

const tables = { balances: table<string, number>() };

function handlers(scale: number) {
  type Tables = { readonly balances: Table<string, number> };
  return {
    commands: {
      deposit: {
        input,
        apply: ({ balances }: Tables, { name, amount }: z.infer<typeof input>) =>
          balances.put(name, (balances.get(name) ?? 0) + amount * scale),
      },
      ping: { apply: () => "pong" },
    },
    queries: {
      balance: ({ balances }: { readonly balances: Pick<Tables["balances"], "get"> }, name: string) =>
        (balances.get(name) ?? 0) / scale,
      scale: () => scale,
    },
  };
}

export function inTables(convert = (balance: number) => balance * 100) {
  return defineDurableMachine({
    previous: first,
    tables,
    *migrate({ balances }, old) {
      for (const [name, balance] of old.balances) yield balances.put(name, convert(balance));
    },
    ...handlers(100),
  });
}

/** Its schema turns the same input into another shape, and also accepts an input that `first` refuses. */
export function transforming() {
  return defineDurableMachine({
    previous: first,
    tables,
    *migrate({ balances }, old) {
      for (const [name, balance] of old.balances) yield balances.put(name, balance * 100);
    },
    commands: {
      deposit: {
        input: input
          .partial({ amount: true })
          .transform(({ name, amount = 1 }) => ({ name, cents: amount * 100 })),
        apply: ({ balances }, { name, cents }) =>
          balances.put(name, z.number().parse((balances.get(name) ?? 0) + cents)),
      },
    },
    queries: handlers(100).queries,
  });
}

export function durableFromTheStart(scale = 100) {
  return defineDurableMachine({ tables, ...handlers(scale) });
}

export function rescaled(previous: Machine = inTables()) {
  return defineDurableMachine({
    previous,
    tables,
    *migrate({ balances }) {
      for (const [name, balance] of balances.range()) yield balances.put(name, balance * 100);
    },
    ...handlers(10_000),
  });
}

/** It follows a release whose tables have cents, or one in memory. */
export function asDatabase(previous?: Machine) {
  const migrate = ({ balances }: { readonly balances: Table<string, number> }, old: unknown): void => {
    const { cents, balances: whole = new Map() }: Record<string, Map<string, number> | undefined> =
      Object(old);
    for (const [name, balance] of cents ?? whole) balances.put(name, cents ? balance : balance * 100);
  };
  return defineDatabase({
    tables,
    ...handlers(100),
    ...(previous && { previous }),
    ...(previous?.storage.openMemory && { migrate, drops: ["bank"] }),
  });
}

export function broken(): never {
  throw new Error("no exchange rate");
}

/** Deposits go to the first table. */
export function withTables(used: string, ...others: string[]): Machine {
  return defineDurableMachine({
    tables: Object.fromEntries([used, ...others].map((name) => [name, table<string, number>()])),
    commands: {
      deposit: {
        input,
        apply: (tables, { name, amount }) => tables[used]?.put(name, (tables[used].get(name) ?? 0) + amount),
      },
    },
    queries: { balance: (tables, name: string) => tables[used]?.get(name) },
  });
}
