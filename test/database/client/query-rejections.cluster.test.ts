// How the rejection of a query reaches local and remote callers, for a database and for a machine in memory.

import { Code, ConnectError, createClient } from "@connectrpc/connect";
import { assert, expect, expectTypeOf, onTestFinished, test, vi } from "vitest";
import { z } from "zod";
import { connectDatabase, errorDetail, rejectionOf } from "../../../src/client.js";
import { DatabaseService } from "../../../src/gen/raftnode/database_pb.js";
import { CommandRejected, defineDatabase, defineMachine, reject, table } from "../../../src/index.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { testCluster } from "../../../src/testing.js";
import { transportTo } from "../../support/calls.js";
import { failureOf } from "../../support/failure.js";
import { startCluster } from "../../support/nodes.js";
import { PATIENT } from "./shop.js";

const machine = defineDatabase({
  tables: { stock: table<string, number>() },
  commands: {},
  queries: {
    count: ({ stock }, item: string) =>
      stock.get(item) ?? reject("notFound", "no such item", { item, max: 7n }),
    page: ({ stock }, after: string) => [...stock.range({ after })],
    thrown() {
      throw reject("unavailable");
    },
    forgotten() {
      reject("permissionDenied");
      return "secret";
    },
    own() {
      throw new CommandRejected("own", "secret", "secret", undefined);
    },
    parameters: (_, input: number, third?: number, ...rest: number[]) => [input, third ?? 3, ...rest],
  },
});

async function start() {
  const logError = vi.fn();
  const { replica, address } = await startCluster(1, {
    machine,
    expose: {
      queries: {
        count: { input: z.string() },
        page: { input: z.string() },
        thrown: {},
        forgotten: {},
        own: {},
      },
    },
    logger: { ...SILENT, error: logError },
  });
  const db = connectDatabase<typeof machine>({ endpoints: [address], ...PATIENT });
  onTestFinished(() => db.close());
  return { replica, db, address, logError };
}

test("every caller of a query gets the code, message and details of its rejection", async () => {
  const { replica, db, address, logError } = await start();
  const item = "x".repeat(10_000);
  for (const { queries } of [replica, db]) {
    expectTypeOf(queries.count).returns.resolves.toEqualTypeOf<number>();
    const error: unknown = await failureOf(queries.count(item));
    assert(queries.count.isRejection(error));
    expectTypeOf(error.code).toEqualTypeOf<"notFound">();
    expect(error).toStrictEqual(new CommandRejected("count", "notFound", "no such item", { item, max: 7n }));
    const thrown = await failureOf(queries.thrown(), CommandRejected);
    expect([thrown.code, queries.count.isRejection(thrown)]).toEqual(["unavailable", false]);
  }
  const client = createClient(DatabaseService, transportTo({ address }, "gRPC"));
  for (const asText of [false, true]) {
    const argument = { case: "inputText", value: '"tea"' } as const;
    const error = await failureOf(client.query({ name: "count", argument, asText }), ConnectError);
    expect([error.code, errorDetail(error)?.reason]).toEqual([Code.NotFound, undefined]);
    expect(rejectionOf(error)).toMatchObject({ code: "notFound", details: { item: "tea", max: "7" } });
  }
  expect(logError).not.toHaveBeenCalled();
});

test("a rejection that is not returned, and a query's own error, stay hidden from remote callers", async () => {
  const { replica, db, logError } = await start();
  await expect(replica.queries.forgotten()).rejects.toThrow("neither returned nor threw");
  for (const query of [db.queries.forgotten, db.queries.own]) {
    const { code, message } = await failureOf(query(), ConnectError);
    expect([code, message]).toEqual([Code.Internal, expect.not.stringContaining("secret")]);
  }
  expect(logError).toHaveBeenCalledTimes(2);
});

test("a damaged cursor is the caller's mistake, and no failure of the node", async () => {
  const { replica, db, logError } = await start();
  for (const { queries } of [replica, db])
    await expect(queries.page("damaged")).rejects.toMatchObject({ code: "invalidArgument" });
  expect(logError).not.toHaveBeenCalled();
});

test("a query receives only the state and its input", async () => {
  const { replica } = await start();
  expect(await replica.queries.parameters(1)).toEqual([1, 3]);
});

test("the details of a rejection are a copy of a state in memory", async () => {
  const cluster = await testCluster({
    size: 1,
    seed: 1,
    machine: defineMachine({
      initial: () => ({ names: ["a"] }),
      commands: {},
      queries: { find: ({ names }) => reject("notFound", "no such name", names) },
    }),
  });
  const { queries } = await cluster.leader();
  Object((await failureOf(queries.find(), CommandRejected)).details).push("b");
  await expect(queries.find()).rejects.toMatchObject({ details: ["a"] });
});
