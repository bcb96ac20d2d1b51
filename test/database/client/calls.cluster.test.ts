// `connectDatabase` against real nodes: it behaves as a replica does, and survives the loss of responses, sessions and nodes.

import { randomBytes } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { create } from "@bufbuild/protobuf";
import { UninterpretedOptionSchema } from "@bufbuild/protobuf/wkt";
import { type CallOptions, Code, ConnectError, createClient, type Interceptor } from "@connectrpc/connect";
import { assert, describe, expect, expectTypeOf, onTestFinished, test, vi } from "vitest";
import { z } from "zod";
import { ChangesCompacted, CommandFailed, clusterTransport, RaftNodeError } from "../../../src/client.js";
import { decodeValue } from "../../../src/database/protocol/values/plain-data.js";
import { ReadConsistency } from "../../../src/gen/raftnode/common_pb.js";
import { DatabaseService } from "../../../src/gen/raftnode/database_pb.js";
import type { Replica } from "../../../src/index.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { unknownGroup } from "../../../src/raft/transport/group-routing.js";
import { refusalOf, transportTo } from "../../support/calls.js";
import { failureOf } from "../../support/failure.js";
import { collect } from "../../support/iteration.js";
import { addressesFor, startHost } from "../../support/nodes.js";
import { SERVERS } from "../../support/own-servers.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { connectShop, expose, PATIENT, shop, startShop, startShopNode } from "./shop.js";

type Api = Pick<Replica<typeof shop>, "commands" | "queries">;

const TEA = { item: "tea", count: 1 };
const ABORTED = AbortSignal.abort();

test("a client returns and throws what a replica does", async () => {
  const [{ db }, { replica }] = await Promise.all([startShop(), startShop()]);
  expectTypeOf(db.commands).toEqualTypeOf(replica.commands);
  expectTypeOf(db.queries).toEqualTypeOf(replica.queries);
  const shared = { big: 2n ** 70n, rounded: 12_345_678_901_234_567e3, nan: Number.NaN, absent: undefined };
  const data = [
    Array.from({ length: 3_000 }, () => shared),
    new Map([[new Date(5), new Set([Uint8Array.of(1), Buffer.of(2)])]]),
    JSON.parse('{"$":1,"__proto__":{"a":"\\ud800\\ufeff"}}'),
  ];
  const calls: ((api: Api) => Promise<unknown>)[] = [
    ({ commands }) => commands.add(TEA),
    ({ commands }) => commands.add({ item: "tea", count: -5 }),
    ({ commands }) => commands.add({ item: "tea", count: 0.5 }),
    ({ commands }) => commands.add(TEA, { idempotencyKey: "ключ" }),
    ({ commands }) => commands.add(TEA, { idempotencyKey: "ключ" }),
    ({ commands }) => commands.drop("tea", { idempotencyKey: "ключ" }),
    ({ commands }) => commands.add(TEA, { idempotencyKey: "" }),
    ({ commands }) => commands.add(TEA, { deadlineMs: 0 }),
    ({ commands }) => commands.add(TEA, { signal: ABORTED }),
    ({ commands }) => commands.add(TEA, Object({ timeoutMs: 5 })),
    ({ commands }) => commands.note(data),
    ({ commands }) => commands.note(undefined),
    ({ commands }) => commands.note(null),
    ({ commands }) => commands.note({ at: new URL("http://a") }),
    ({ commands }) => commands.option(create(UninterpretedOptionSchema, { positiveIntValue: 7n })),
    ({ commands }) => commands.option({ name: [{ namePart: "a", isExtension: true }] }),
    ({ queries }) => queries.count("tea", { consistency: "serializable", maxStalenessMs: 0 }),
    ({ queries }) => queries.count("none", { consistency: "leaderLease" }),
    ({ queries }) => queries.count("tea", Object({ consistency: "strong" })),
    ({ queries }) => queries.part(Object({ namePart: "a", isExtension: false })),
    ({ queries }) => queries.note(),
  ];
  const described = (error: Error): object => {
    const { name, message, code, details, outcome, command } = Object(error);
    return { type: error.constructor, name, message, code, details, outcome, command };
  };
  for (const call of calls)
    expect(await call(db).catch(described), String(call)).toStrictEqual(await call(replica).catch(described));
});

test("errors keep their types, and invalid input has the issues of the schema", async () => {
  const { db } = await startShop();
  const rejection = await failureOf(db.commands.add({ item: "tea", count: -2 }));
  expect([db.commands.add.isRejection(rejection), db.commands.drop.isRejection(rejection)]).toEqual([
    true,
    false,
  ]);
  const invalid = await failureOf(db.commands.add({ item: "tea", count: 0.5 }), RaftNodeError);
  expect(invalid.cause).toEqual([{ message: expect.any(String), path: ["count"] }]);
  await expect(db.queries.count(Object(7).valueOf())).rejects.toThrow("invalid input for query count");
  await expect(db.commands.crash()).rejects.toThrow(CommandFailed);
  // The service refuses the first input, and the listener the second.
  for (const length of [2 ** 21, 18 * 2 ** 20])
    await expect(db.commands.note("x".repeat(length))).rejects.toMatchObject({
      code: "tooLarge",
      outcome: "notApplied",
    });
  expect(await Promise.resolve(db.commands)).toBe(db.commands);
  db.close();
  await expect(db.commands.add(TEA)).rejects.toMatchObject({ code: "nodeStopped", outcome: "notApplied" });
});

test("a client still sends large commands after a listener has refused many", async () => {
  const { db } = await startShop();
  const input = "x".repeat(35 * 2 ** 20);
  for (let count = 0; count < 5; count += 1)
    await expect(db.commands.note(input)).rejects.toMatchObject({ code: "tooLarge" });
  await db.commands.note("x".repeat(300_000));
});

test("a command that exceeds a limit of the library names it, as on a replica", async () => {
  const { db, replica } = await startShop();
  const calls: ((api: Api) => Promise<unknown>)[] = [
    ({ commands }) => commands.note("x".repeat(600_000)),
    ({ commands }) => commands.add({ item: "x".repeat(5_000), count: 1 }),
  ];
  const messageOf = async (call: Promise<unknown>): Promise<string> =>
    (await failureOf(call, CommandFailed)).message.replace(/have \d+ bytes/, "have N bytes");
  for (const call of calls) expect(await messageOf(call(db))).toBe(await messageOf(call(replica)));
  await expect(db.commands.crash()).rejects.toThrow("the log of the leader has the reason");
});

test("input arrives unchanged through a follower and on the leader, with tags and without", async () => {
  const members = await addressesFor(2);
  await Promise.all(members.map((at) => startShopNode(at, members)));
  const inputs = [
    [' { "a": [1, -0, "\\ud800"], "__proto__": {} } ', JSON.parse('{"a":[1,-0,"\\ud800"],"__proto__":{}}')],
    ['{ "v": "7", "\\u0024": "bigint" }', 7n],
    ['[{ "v": "7", "$": "bigint" }]', [7n]],
  ] as const;
  for (const at of members) {
    const client = createClient(DatabaseService, transportTo(at));
    for (const [value, expected] of inputs) {
      const argument = { case: "inputText", value } as const;
      const { resultText } = await client.command({ name: "note", argument, asText: true });
      expect(decodeValue(resultText)).toEqual(expected);
    }
  }
});

test("a command whose cluster has no leader fails as not applied", async () => {
  const members = await addressesFor(2);
  const [one, two] = await Promise.all(members.map((at) => startShopNode(at, members)));
  const db = connectShop(members.map(({ address }) => address));
  await db.commands.add(TEA);
  await two?.close();
  await expect.poll(() => one?.node.leaderId).toBe(undefined);
  const error = await failureOf(db.commands.add(TEA, { deadlineMs: 1_500 }), RaftNodeError);
  // On a busy machine, the client's deadline can pass before the node's response arrives.
  expect([
    ["noLeader", "notApplied"],
    ["deadlineExceeded", "unknown"],
  ]).toContainEqual([error.code, error.outcome]);
  const keyed = db.commands.add(TEA, { deadlineMs: 100, idempotencyKey: "k" });
  await expect(keyed).rejects.toMatchObject({ outcome: "unknown" });
});

test("a client gets the result of a query that the node's program has wrapped", async () => {
  const { db, replica } = await startShop();
  await db.commands.add(TEA);
  const { count } = replica.queries;
  vi.spyOn(replica.queries, "count").mockImplementation(async (...args) => ((await count(...args)) ?? 0) + 1);
  expect(await db.queries.count("tea")).toBe(2);
});

test("a query whose deadline passes during its validation does not run", async () => {
  const input = z.string().transform((item) => sleep(200, item));
  const { replica } = await startShop({ http: "127.0.0.1:0", expose: { queries: { count: { input } } } });
  const response = await fetch(
    `http://127.0.0.1:${replica.httpAddress?.port}/${DatabaseService.typeName}/Query`,
    {
      method: "POST",
      headers: { "content-type": "application/json", "connect-timeout-ms": "100" },
      body: JSON.stringify({ name: "count", input: "tea", consistency: ReadConsistency.SERIALIZABLE }),
    },
  );
  expect(await response.json()).toMatchObject({ code: "deadline_exceeded" });
});

test("a node that stops during a query does not say that the caller has cancelled it", async () => {
  const members = await addressesFor(2);
  const [one, two] = await Promise.all(members.map((at) => startShopNode(at, members)));
  assert(one !== undefined);
  await one.commands.add(TEA);
  await two?.close();
  const query = vi.spyOn(one.queries, "note");
  const client = createClient(DatabaseService, transportTo(one));
  const failure = failureOf(client.query({ name: "note" }), ConnectError);
  await expect.poll(() => query).toHaveBeenCalled();
  await one.close();
  expect(await failure).toMatchObject({ code: Code.Unavailable });
});

describe("sessions", () => {
  /** Runs a command for each of more clients than the ledger keeps. */
  async function displaceSessions(address: string, knownRevision: bigint): Promise<void> {
    const transport = clusterTransport({ endpoints: [address], ...PATIENT });
    onTestFinished(() => transport.close());
    const client = createClient(DatabaseService, transport);
    const argument = { case: "inputText", value: '"none"' } as const;
    const id = () => ({ clientId: randomBytes(16), sequence: 1n, finishedBelow: 1n, knownRevision });
    await Promise.all(
      Array.from({ length: 1_000 }, () => client.command({ name: "drop", argument, id: id() })),
    );
  }

  /** Makes the replica apply the next `add`, and lose its response after `meanwhile`. */
  function loseResponse({ commands }: Api, meanwhile: () => Promise<void>): void {
    const { add } = commands;
    vi.spyOn(commands, "add").mockImplementationOnce(async (...args) => {
      await add(...args);
      await meanwhile();
      throw new RaftNodeError("outcomeUnknown", "the response was lost");
    });
  }

  test("a retried command takes effect once, and stores no idempotency key", async () => {
    const keys: string[] = [];
    const recordKey: Interceptor = (next) => (request) => {
      keys.push(request.header.get("idempotency-key") ?? "");
      return next(request);
    };
    const { replica, address } = await startShop();
    const db = connectShop([address], { interceptors: [recordKey] });
    loseResponse(replica, async () => {});
    expect([await db.commands.add(TEA), await db.queries.count("tea")]).toEqual([1, 1]);
    const idempotencyKey = keys.find((key) => key !== "") ?? expect.fail();
    expect(await replica.commands.add(TEA, { idempotencyKey })).toBe(2);
  });

  test("a forgotten client continues, but never repeats a command that may have been applied", async () => {
    const { db, replica, address } = await startShop();
    await db.commands.add(TEA);
    await displaceSessions(address, replica.node.commit);
    expect(await db.commands.add(TEA)).toBe(2);
    loseResponse(replica, () => displaceSessions(address, replica.node.commit));
    await expect(db.commands.add(TEA)).rejects.toMatchObject({ code: "outcomeUnknown", outcome: "unknown" });
    expect(await db.queries.count("tea")).toBe(3);
  });
});

describe("the feed", () => {
  test("begins at the time of the call, and has the changes of a replica's feed", async () => {
    const { db, replica } = await startShop();
    await db.commands.add(TEA);
    const [remote, local] = [db.changes(), replica.changes()];
    await Promise.all([db.commands.note(new Date(7)), db.commands.drop("tea")]);
    for (const _ of [1, 2]) expect(await remote.next()).toStrictEqual(await local.next());
    const waiting = remote.next();
    await remote.return?.();
    expect(await waiting).toEqual({ done: true, value: undefined });
    expect(await collect(db.changes({ signal: ABORTED }))).toEqual([]);
    const closed = failureOf(db.changes({ after: replica.node.commit }).next());
    db.close();
    expect(await closed).toMatchObject({ code: "nodeStopped" });
  });

  test("throws ChangesCompacted for a position that is too old, or of another history", async () => {
    const { db, replica } = await startShop();
    await Promise.all(Array.from({ length: 60 }, () => db.commands.add(TEA)));
    for (const after of [1n, { index: replica.node.commit - 5n, now: 1 }]) {
      const own = await failureOf(replica.changes({ after }).next(), ChangesCompacted);
      const error = await failureOf(db.changes({ after }).next(), ChangesCompacted);
      expect({ ...error, message: error.message }).toEqual({ ...own, message: own.message });
    }
  });

  test("a reader that stalls delays no command, and learns that it has fallen behind", async () => {
    const { db } = await startShop();
    const feed = db.changes();
    await db.commands.add(TEA);
    await feed.next();
    for (let count = 0; count < 80; count += 1) await db.commands.note("x".repeat(100_000));
    await expect(collect(feed)).rejects.toThrow(ChangesCompacted);
  });

  test("resumes behind more hidden changes than the history keeps, but not on a node that lists fewer tables", async () => {
    const [members, dataDir] = [await addressesFor(1), temporaryFolder()];
    const at = members[0] ?? expect.fail();
    let position: unknown;
    const recordPosition: Interceptor = (next) => async (request) => {
      const response = await next(request);
      if (!response.stream) return response;
      const messages = response.message;
      async function* recorded() {
        for await (const message of messages) {
          position = Reflect.get(message, "index");
          yield message;
        }
      }
      return { ...response, message: recorded() };
    };
    let replica = await startShopNode(at, members, { dataDir });
    const db = connectShop([at.address], { interceptors: [recordPosition] });
    const feed = db.changes();
    const first = feed.next();
    await expect.poll(() => position).toBeDefined();
    await Promise.all(Array.from({ length: 60 }, () => replica.commands.secretOnly("")));
    const last = await replica.changes({ after: replica.node.commit - 5n }).next();
    await expect.poll(() => position).toBeGreaterThanOrEqual(last.value.index);
    await replica.close();
    replica = await startShopNode(at, members, { dataDir });
    await db.commands.add(TEA);
    expect((await first).value).toMatchObject({ command: "add", result: 1 });
    await replica.close();
    await startShopNode(at, members, { dataDir, expose: { changes: ["stock"] } });
    await expect(feed.next()).rejects.toThrow('does not expose the table "notes"');
  });
});

test("a client avoids a leader that serves no database, as one of an earlier version", async () => {
  const members = await addressesFor(2);
  const [old, upgraded] = await Promise.all(
    members.map((at) => startShopNode(at, members, at.id === 1n ? { expose: undefined } : {})),
  );
  const db = connectShop(members.map(({ address }) => address));
  await db.commands.add(TEA);
  await expect
    .poll(async () => {
      await upgraded?.node.transferLeadership(1n).catch(() => {});
      return old?.node.isLeader;
    })
    .toBe(true);
  const feed = db.changes();
  expect([await db.commands.add(TEA), await db.queries.count("tea")]).toEqual([2, 2]);
  expect((await feed.next()).value).toMatchObject({ result: 2 });
});

test("a cluster that exposes nothing says what is missing", async () => {
  const { db } = await startShop({ expose: undefined });
  for (const call of [
    () => db.commands.add(TEA),
    () => db.queries.note(),
    () => db.changes({ after: 0n }).next(),
  ]) {
    const error = await failureOf(call(), ConnectError);
    expect([error.code, error.message]).toEqual([
      Code.Unimplemented,
      expect.stringContaining("option expose"),
    ]);
  }
});

test.each(["own", "mounted"])(
  "each group of a host has its own state and list, on a listener that is %s",
  async (kind) => {
    const members = await addressesFor(1);
    const [{ address }] = members;
    const host = await startHost(members[0], {
      clusterId: "shop",
      ...(kind === "mounted" && { listen: false, advertise: address }),
      logger: SILENT,
      machine: shop,
      expose: { ...expose, authorize: ({ group, kind }) => group === 1n || kind === "command" },
      group: (id) => ({ tickIntervalMs: 10, ...(id === 3n && { expose: { commands: ["drop"] } }) }),
    });
    if (kind === "mounted") {
      const server = await SERVERS.connectNodeAdapter(host.adapterOptions(), host.address.port);
      onTestFinished(() => server.close());
    }
    await Promise.all([1, 2, 3].map((id) => host.createGroup({ id, members })));
    const [one, two, three] = [1, 2, 3].map((group) => connectShop([address], { group }));
    const feed = one?.changes();
    expect([await two?.commands.add({ item: "tea", count: 5 }), await one?.commands.add(TEA)]).toEqual([
      5, 1,
    ]);
    expect((await feed?.next())?.value).toMatchObject({ result: 1 });
    await expect(two?.queries.note()).rejects.toMatchObject({ code: Code.PermissionDenied });
    await expect(three?.commands.add(TEA)).rejects.toThrow('does not expose the command "add"');
  },
);

test("a replica with 1,000 feeds refuses another one until one of them has ended", async () => {
  const { address } = await startShop();
  const client = createClient(DatabaseService, transportTo({ address }));
  /** A feed has its place once its first response has arrived. */
  const open = (options: CallOptions = {}) => client.changes({}, options)[Symbol.asyncIterator]().next();
  const reader = new AbortController();
  await open({ signal: reader.signal });
  await Promise.all(Array.from({ length: 999 }, () => open()));
  const refusal = { reason: "inboxFull", message: expect.stringContaining("use another node") };
  expect(await refusalOf(open())).toMatchObject(refusal);
  reader.abort();
  await expect.poll(() => open()).toMatchObject({ done: false });
  expect(await refusalOf(open())).toMatchObject(refusal);
});

test("a feed waits for a restarted node to open its group, but not for a group that is gone", async () => {
  const { replica, address } = await startShop();
  /** What happens to the next calls of Changes. A lost one ends after its first response. */
  let fates: ("lost" | "missing")[] = [];
  const restarting: Interceptor = (next) => async (request) => {
    const fate = request.stream ? fates.shift() : undefined;
    if (fate === "missing") throw unknownGroup(7n);
    const response = await next(request);
    if (fate === undefined || !response.stream) return response;
    const message = (async function* () {
      for await (const first of response.message) {
        yield first;
        throw new ConnectError("the node has stopped", Code.Unavailable);
      }
    })();
    return { ...response, message };
  };
  await replica.commands.add(TEA);
  const follow = (deadlineMs: number): Promise<unknown[]> => {
    const db = connectShop([address], { interceptors: [restarting], deadlineMs });
    return collect(db.changes({ after: 0n, until: replica.node.commit }));
  };
  fates = ["lost", "missing", "missing"];
  expect(await follow(PATIENT.deadlineMs)).toMatchObject([{ result: 1 }]);
  fates = ["missing"];
  await expect(follow(PATIENT.deadlineMs)).rejects.toMatchObject({ code: Code.NotFound });
  fates = ["lost", ...Array<"missing">(1_000).fill("missing")];
  await expect(follow(200)).rejects.toMatchObject({ code: Code.NotFound });
});
