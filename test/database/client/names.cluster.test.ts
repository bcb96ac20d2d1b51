// Commands and queries whose names JavaScript also uses for methods of every object.

import { format, inspect } from "node:util";
import type { Interceptor } from "@connectrpc/connect";
import { expect, onTestFinished, test, vi } from "vitest";
import { z } from "zod";
import { connectDatabase } from "../../../src/client.js";
import { defineDatabase } from "../../../src/index.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { startCluster } from "../../support/nodes.js";
import { PATIENT } from "./shop.js";

const HOOKS = ["then", "toJSON"];
const NAMES = [...Object.getOwnPropertyNames(Object.prototype), ...HOOKS, "name", "length"];

/** Starts a node that has a command and a query of each name, and a client that records what it sends. */
async function start(names: readonly string[], listed: readonly string[] = names) {
  const ran: string[] = [];
  const each = <T>(keys: readonly string[], value: (name: string) => T): Record<string, T> =>
    Object.fromEntries(keys.map((name) => [name, value(name)]));
  const handler = (name: string) => (_: unknown, input: unknown) => {
    ran.push(name);
    return `${name} ${input}`;
  };
  const machine = defineDatabase({
    tables: {},
    commands: each(names, (name) => ({ input: z.unknown(), apply: handler(name) })),
    queries: each(names, handler),
  });
  const warn = vi.fn();
  const expose = { commands: listed, queries: each(listed, () => ({ input: z.unknown() })) };
  const { replica, endpoints } = await startCluster(1, { machine, expose, logger: { ...SILENT, warn } });
  const sent: string[] = [];
  const record: Interceptor = (next) => (request) => {
    sent.push(request.method.name);
    return next(request);
  };
  const db = connectDatabase<typeof machine>({ endpoints, interceptors: [record], ...PATIENT });
  onTestFinished(() => db.close());
  const warnedOf = (text: string): string[] =>
    warn.mock.calls.flatMap(([fields, message]) => (message.includes(text) ? fields.names : []));
  return { replica, db, ran, sent, warnedOf };
}

async function callOf(functions: object, name: string): Promise<unknown> {
  return Reflect.get(functions, name)("acme", PATIENT);
}

test("every name works on a replica, and either works remotely or is named in a warning", async () => {
  const { replica, db, warnedOf } = await start(NAMES);
  const reserved = warnedOf("cannot call");
  for (const name of NAMES) {
    for (const { commands, queries } of reserved.includes(name) ? [replica] : [replica, db])
      expect([await callOf(commands, name), await callOf(queries, name)]).toEqual(
        Array(2).fill(`${name} acme`),
      );
  }
  expect(reserved).not.toContain("valueOf");
  expect(reserved).not.toContain("toString");
  expect(warnedOf("without arguments").toSorted()).toEqual(["toString", "valueOf"]);
});

test("a node that lists none of these names warns only of those that await and JSON.stringify call", async () => {
  const { warnedOf } = await start(NAMES, ["name"]);
  expect(warnedOf("rename")).toEqual(HOOKS);
});

test("awaiting, logging or serializing a client or a replica starts no call", async () => {
  const { replica, db, ran, sent } = await start(["toString", "valueOf"]);
  for (const functions of [db.commands, db.queries, replica.commands, replica.queries]) {
    expect(await functions).toBe(functions);
    expect([`${functions}`, "".concat(Object(functions) + 1), JSON.stringify(functions)]).toEqual([
      "[object Object]",
      "[object Object]1",
      "{}",
    ]);
    inspect(functions, { showHidden: true, getters: true });
    format("%s %d %j %o", functions, functions, functions, functions);
  }
  const remote: object = db.commands;
  expect([remote.toString(), remote.toLocaleString()]).toEqual(Array(2).fill("[object Object]"));
  expect(remote.valueOf()).toBe(remote);
  await callOf(db.commands, "valueOf");
  expect([sent.filter((method) => method !== "Describe"), ran]).toEqual([["Command"], ["valueOf"]]);
});
