// Checks at compile time which definitions and which wrappers of a replica the types accept.

import { expectTypeOf, test } from "vitest";
import { defineDatabase, defineMachine, type Machine, type Replica, table } from "../../src/machine/index.js";
import type { Mistake } from "../../src/protocol/typed/mistake.js";

const tables = { rows: table<string, { readonly zone: string; readonly tags: string[] }>() };

test("the types refuse an async query or backfill, an unknown option and an index on an array", () => {
  type OrRefused<Call> = Call & ((...args: unknown[]) => "refused");
  const refusals = (define: OrRefused<typeof defineDatabase>, index: OrRefused<typeof tables.rows.index>) =>
    [
      define({ tables, commands: {}, queries: { one: async () => 1 } }),
      define({ tables, commands: {}, backfills: { fill: { table: "rows", async apply() {} } } }),
      define({ tables, commands: { put: { handler() {} } } }),
      index("byTag", ["tags"]),
    ] as const;
  expectTypeOf(refusals).returns.items.toEqualTypeOf<"refused">();
});

test("a generic function can define queries and backfills that return its type parameter", () => {
  const storeOf = <Value>() =>
    defineDatabase({
      tables: { rows: table<string, Value>() },
      commands: {},
      queries: { get: ({ rows }, key: string) => rows.get(key) },
      backfills: { touch: { table: "rows", apply: ({ rows }, [key]) => rows.get(key) } },
    });
  const machine = storeOf<number>();
  expectTypeOf<Replica<typeof machine>["queries"]["get"]>().returns.resolves.toEqualTypeOf<
    number | undefined
  >();
});

test("the call of a query whose argument has no type says so", () => {
  const machine = defineDatabase({
    tables,
    commands: {},
    queries: { get: ({ rows }, key) => rows.get(key) },
  });
  expectTypeOf<Parameters<Replica<typeof machine>["queries"]["get"]>[0]>().toEqualTypeOf<
    Mistake<"declare the type of the query's argument, as in (state, id: string) => ...">
  >();
});

test("only the replica of a database needs waitForBackfill", () => {
  const counter = defineMachine({ initial: { count: 0 }, commands: {} });
  const database = defineDatabase({
    tables,
    commands: {},
    backfills: { fill: { table: "rows", apply() {} } },
  });
  const wrap = <M extends Machine>({ commands, queries, changes, whileLeader }: Replica<M>): Replica<M> => ({
    commands,
    queries,
    changes,
    whileLeader,
  });
  expectTypeOf(wrap).toBeFunction();
  expectTypeOf<Omit<Replica<typeof counter>, "waitForBackfill">>().toExtend<Replica<typeof counter>>();
  expectTypeOf<Parameters<Replica<typeof database>["waitForBackfill"]>[0]>().toEqualTypeOf<"fill">();
});
