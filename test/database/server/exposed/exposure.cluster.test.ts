// What callers of DatabaseService can and cannot reach, with any role and protocol.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import {
  Code,
  ConnectError,
  createClient,
  createRouterTransport,
  type Interceptor,
  type Transport,
} from "@connectrpc/connect";
import {
  createConnectTransport,
  createGrpcTransport,
  createGrpcWebTransport,
} from "@connectrpc/connect-node";
import { expect, onTestFinished, test } from "vitest";
import { z } from "zod";
import { ChangesCompacted, clusterTransport } from "../../../../src/client.js";
import { databaseRoutes } from "../../../../src/database/server/exposed/database-service.js";
import { checkExposure } from "../../../../src/database/server/exposed/exposure.js";
import { DatabaseService } from "../../../../src/gen/raftnode/database_pb.js";
import { defineDatabase, defineDurableMachine, table } from "../../../../src/index.js";
import { formatAddress } from "../../../../src/rpc/dialing/address.js";
import { createToken, tokenLines } from "../../../../src/server/services/access/access-tokens.js";
import { systemClock } from "../../../../src/util/system-clock.js";
import { runInProcess } from "../../../cli/recorded-output.js";
import { failureOf } from "../../../support/failure.js";
import { collect } from "../../../support/iteration.js";
import { addressesFor } from "../../../support/nodes.js";
import { SERVERS } from "../../../support/own-servers.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { connectShop, expose, PATIENT, shop, startShop, startShopNode } from "../../client/shop.js";

const TEA = { item: "tea", count: 1 };
const TOKENS = {
  admin: createToken("admin", ["admin"]),
  client: createToken("client", ["client"]),
  reader: createToken("reader", ["client"], { readOnly: true }),
  prefixed: createToken("prefixed", ["client"], { prefixes: ["stock"] }),
  metrics: createToken("metrics", ["metrics"]),
  peer: createToken("peer", ["peer"]),
};

function tokensFile(): string {
  const path = join(temporaryFolder(), "tokens.toml");
  writeFileSync(path, Object.values(TOKENS).flatMap(tokenLines).join("\n"));
  return path;
}

function transportsTo(address: string): Transport[] {
  const options = { baseUrl: `http://${address}`, httpVersion: "2" } as const;
  const shared = clusterTransport({ endpoints: [address], ...PATIENT });
  onTestFinished(() => shared.close());
  return [
    createConnectTransport(options),
    createConnectTransport({ ...options, useBinaryFormat: false, useHttpGet: true }),
    createGrpcTransport(options),
    createGrpcWebTransport(options),
    shared,
  ];
}

const textOf = (value: unknown): string =>
  JSON.stringify(value, (_, item) => (typeof item === "bigint" ? `${item}` : item));

test.each(["own", "mounted"])(
  "no role or protocol reaches an unlisted name, on a listener that is %s",
  async (kind) => {
    const mounting = kind === "mounted" && ({ listen: false } as const);
    const { replica, address } = await startShop({ access: { tokensFile: tokensFile() }, ...mounting });
    if (mounting) {
      const server = await SERVERS.connectNodeAdapter(replica.adapterOptions(), replica.address.port);
      onTestFinished(() => server.close());
    }
    await replica.waitForBackfill("secretFill");
    const after = replica.node.commit;
    await replica.commands.add(TEA);
    await replica.commands.secretOnly("secret text");
    await replica.commands.secretRestock({ item: "tea", password: "secret password" });
    const until = replica.node.commit;
    const inherited = ["__proto__", "constructor", "toString", ""];
    const names = [
      "secretOnly",
      "secrets",
      "(declare)",
      "(operator)",
      "(format 6 of a newer raft-node)",
      "Add",
      ...inherited,
    ];
    const argument = { case: "inputText", value: '"x"' } as const;
    for (const transport of transportsTo(address)) {
      const client = createClient(DatabaseService, transport);
      for (const { token, name: holder } of Object.values(TOKENS)) {
        const options = { headers: { authorization: `Bearer ${token}` } };
        const mayRead = ["admin", "client", "reader"].includes(holder);
        const tried = holder === "admin" ? names : ["secrets"];
        const calls = tried.flatMap((name) => [
          client.command({ name, argument }, options),
          client.query({ name }, options),
          collect(client.changes({ after, until, tables: [name] }, options)),
        ]);
        const errors = await Promise.all(calls.map((call) => failureOf(call, ConnectError)));
        const refused = errors
          .filter(({ code }) => code !== Code.Unimplemented)
          .map(({ code }) => Code[code]);
        const expected = holder === "reader" ? 1 : mayRead ? 0 : calls.length;
        expect(refused, holder).toEqual(Array(expected).fill("PermissionDenied"));
        if (!mayRead) continue;
        const seen = await Promise.all([
          ...[true, false].map((asText) => collect(client.changes({ after, until, asText }, options))),
          client.describe({}, options),
          failureOf(client.query({ name: "broken" }, options), ConnectError).then((error) => [
            error.stack,
            error.details,
          ]),
        ]);
        expect(textOf(seen)).toContain("stock");
        expect(textOf(seen)).not.toMatch(/secret/i);
      }
      await expect(client.describe({})).rejects.toMatchObject({ code: Code.Unauthenticated });
    }
    expect(await collect(replica.changes({ after: until, until: replica.node.commit }))).toEqual([]);
  },
);

test("a read-only token runs queries and follows the feed, but runs no command, whatever the service's roles", async () => {
  const serviceRoles = { [DatabaseService.typeName]: ["client", "metrics", "admin", "peer"] } as const;
  const { address } = await startShop({ access: { tokensFile: tokensFile(), serviceRoles } });
  const [writer, reader] = [TOKENS.metrics, TOKENS.reader].map(({ token }) =>
    connectShop([address], { token }),
  );
  const feed = reader?.changes();
  await expect(reader?.commands.add(TEA)).rejects.toMatchObject({ code: Code.PermissionDenied });
  await writer?.commands.add(TEA);
  expect([await reader?.queries.count("tea"), (await feed?.next())?.value.result]).toEqual([1, 1]);
});

test("the feed has the listed rows of unlisted commands and of operators, without their names, inputs and results", async () => {
  const { db, replica, address } = await startShop();
  await replica.commands.add(TEA);
  await replica.commands.secretRestock({ item: "tea", password: "secret password" });
  for (const table of ["secrets", "stock"])
    expect(await runInProcess("table", "put", table, "tea", "7", "-e", address)).toMatchObject({ status: 0 });
  const position = { index: expect.any(BigInt), now: expect.any(Number) };
  const rowsWith = (value: number) => [{ table: "stock", key: "tea", deleted: false, value }];
  const changes = await collect(db.changes({ after: 0n, until: replica.node.commit }));
  expect(changes).toStrictEqual([
    { ...position, command: "add", input: TEA, result: 1, rows: rowsWith(1) },
    { ...position, command: undefined, rows: rowsWith(100) },
    { ...position, command: undefined, rows: rowsWith(7) },
  ]);
});

test("feeds that ask for other tables or another form get their own view of the same change", async () => {
  const { replica, address } = await startShop();
  await replica.commands.add(TEA);
  await replica.commands.note("hello");
  const range = { after: 0n, until: replica.node.commit };
  const client = createClient(DatabaseService, transportsTo(address)[0] ?? expect.fail());
  for (const tables of [["stock"], ["notes"], [], ["stock"]]) {
    for (const asText of [true, false]) {
      const responses = await collect(client.changes({ ...range, tables, asText }));
      const changes = responses.filter(({ change, changeText }) => (asText ? changeText : change));
      expect(changes).toHaveLength(tables.length || 2);
    }
  }
});

test("feeds with the same view hold one copy of a change between them", async () => {
  const { replica } = await startShop();
  await replica.commands.add(TEA);
  // Holding the changes, as a slow reader does, makes the result independent of garbage collection.
  const held: unknown[] = [];
  const holding: Interceptor = (next) => async (request) => {
    const response = await next(request);
    if (!response.stream) return response;
    const message = (async function* () {
      for await (const sent of response.message) {
        if ("change" in sent && sent.change !== undefined) held.push(sent.change);
        yield sent;
      }
    })();
    return { ...response, message };
  };
  const exposure = checkExposure(expose, shop);
  const folders = () => ({ asOf: 0n, folders: new Map() });
  const handle = { textQueries: new Map() };
  const routes = databaseRoutes({
    replica,
    handle,
    exposure,
    folders,
    maxInputBytes: 1_000,
    clock: systemClock,
  });
  const client = createClient(
    DatabaseService,
    createRouterTransport(routes, { router: { interceptors: [holding] } }),
  );
  for (const _ of [1, 2]) await collect(client.changes({ after: 0n, until: replica.node.commit }));
  expect(held).toHaveLength(2);
  expect(held[1]).toBe(held[0]);
});

test("the feed does not skip the change of a handler of previous, which has no rows", async () => {
  const tables = { stock: table<string, number>() };
  const previous = defineDurableMachine({
    tables,
    commands: { drop: { input: z.string(), apply: ({ stock }, item) => void stock.delete(item) } },
  });
  const machine = defineDatabase({ previous, tables, commands: { drop: { input: z.string(), apply() {} } } });
  const releases = [
    { machine, expose: { changes: ["stock"] } },
    { machine: previous, expose: undefined },
  ];
  const members = await addressesFor(2);
  const [, old] = await Promise.all(members.map((at, i) => startShopNode(at, members, Object(releases[i]))));
  await old?.commands.drop("tea");
  const feed = connectShop([members[0].address]).changes({ after: 0n });
  await expect(feed.next()).rejects.toThrow(ChangesCompacted);
});

test("curl calls the service with ordinary JSON, and bad input gets a clear error", async () => {
  const { replica } = await startShop({ http: "127.0.0.1:0" });
  const post = async (method: string, body: string, headers = {}): Promise<unknown> => {
    const url = `http://${formatAddress(replica.httpAddress ?? expect.fail())}/raftnode.v1.DatabaseService/${method}`;
    const init = { method: "POST", body, headers: { "content-type": "application/json", ...headers } };
    return (await fetch(url, init)).json();
  };
  const add = '{"name":"add","input":{"item":"tea","count":2}}';
  for (const _ of [1, 2])
    expect(await post("Command", add, { "idempotency-key": "a" })).toMatchObject({ result: 2 });
  expect(await post("Query", '{"name":"count","input":"tea"}')).toEqual({ result: 2 });
  const note = (input: string): string => `{"name":"note","input":${input}}`;
  const id = (fields: string): string => `{"name":"note","id":{"clientId":"${"A".repeat(22)}",${fields}}}`;
  const tenTimes = (position: number): string => `[${Array(10).fill(`{"$":"ref","v":${position}}`)}]`;
  const billions = `[[],${Array.from({ length: 12 }, (_, at) => tenTimes(at + 1))}]`;
  const bigint = (digits: number): string => `{"$":"bigint","v":"${"9".repeat(digits)}"}`;
  const refusal = (code: string, text: string) => ({ code, message: expect.stringContaining(text) });
  const cases: readonly (readonly [string, object])[] = [
    [note('{ "v": "7", "$": "bigint" }'), { result: { $: "bigint", v: "7" } }],
    [note("null"), { result: null }],
    [note("[9007199254740991,1.5e300]"), { result: [Number.MAX_SAFE_INTEGER, 1.5e300] }],
    [note("[9007199254740993]"), refusal("invalid_argument", "rounded")],
    [
      '{"name":"option","input":{"negativeIntValue":-9007199254740993}}',
      refusal("invalid_argument", "rounded"),
    ],
    ['{"name":"option","input":{"positive_int_value":"7"}}', { result: { positiveIntValue: { v: "7" } } }],
    ['{"name":"option","input":{"misspelt":1}}', refusal("invalid_argument", "misspelt")],
    [add.replace("2", "-9"), { message: "tea is sold out", details: [{ debug: { code: "soldOut" } }] }],
    [
      '{"name":"crash"}',
      { code: "internal", message: "command crash failed, and the log of a node has the reason" },
    ],
    [note('{"$":"class"}'), refusal("invalid_argument", "is reserved")],
    [note('[{"$":"ref","v":0}]'), refusal("invalid_argument", "cannot contain itself")],
    [note(billions), refusal("resource_exhausted", "exceeds")],
    [
      `{"name":"note","inputText":"${"[".repeat(1e4) + "]".repeat(1e4)}"}`,
      refusal("invalid_argument", "nested"),
    ],
    [note(bigint(5_000)), { result: { $: "bigint" } }],
    [note(bigint(5_001)), refusal("invalid_argument", "a bigint may have")],
    [note(`[[${bigint(5_000)}],${Array(200).fill(tenTimes(1))}]`), refusal("resource_exhausted", "exceeds")],
    [id('"sequence":1'), refusal("invalid_argument", "finished_below")],
    [id('"sequence":0'), refusal("invalid_argument", "sequence")],
    [id('"sequence":1,"finishedBelow":2'), refusal("invalid_argument", "finished_below")],
  ];
  for (const [body, response] of cases)
    expect(await post("Command", body), body.slice(0, 80)).toMatchObject(response);
  expect(await post("Query", note("1"))).toMatchObject(refusal("invalid_argument", "takes no input"));
  await post("Command", note('{"__proto__":{"isPolluted":true}}'));
  expect(Reflect.get({}, "isPolluted")).toBe(undefined);
});

test.each([
  [{ tables: ["stock"] }, "expose.tables is not an option"],
  [{ commands: "add" }, "expose.commands must be a list"],
  [{ commands: ["constructor"] }, '"constructor", which is no command'],
  [{ queries: ["count"] }, "expose.queries must give each query's schema"],
  [{ queries: { add: {} } }, '"add", which is no query'],
  [{ queries: { count: z.string() } }, "write { input: SCHEMA }"],
  [{ queries: { count: { input: String } } }, "expose.queries.count.input must be"],
  [{ changes: ["Stock"] }, '"Stock", which is no table'],
  [{ changes: { rowsOnly: true } }, "expose.changes.tables must be a list"],
  [{ changes: { tables: ["stock"], rowOnly: true } }, "expose.changes.rowOnly is not an option"],
  [{ changes: { tables: ["stock"], rowsOnly: "yes" } }, "rowsOnly must be true or false"],
  [{ commands: ["add"], changes: ["stock"] }, "rowsOnly must be true or false"],
  [{ commands: ["add"], changes: { tables: ["stock"] } }, "rowsOnly must be true or false"],
  [true, "expose must be an object"],
  [["add"], "expose must be an object"],
  [{ authorize: true }, "expose.authorize must be a function"],
])("a node does not start with a wrong list (%#)", async (expose, message) => {
  await expect(startShop(Object({ expose }))).rejects.toThrow(message);
});
