// The hook `expose.authorize` on one node: its results and failures, retries, protobuf inputs and feeds.

import { Code, ConnectError, createClient } from "@connectrpc/connect";
import { expect, expectTypeOf, onTestFinished, test, vi } from "vitest";
import { ErrorDetail_Outcome, errorDetail, type RemoteDatabase } from "../../../../src/client.js";
import { databaseRoutes } from "../../../../src/database/server/exposed/database-service.js";
import { checkExposure } from "../../../../src/database/server/exposed/exposure.js";
import { DatabaseService } from "../../../../src/gen/raftnode/database_pb.js";
import { type ExposeConfig, RaftNodeError, type RemoteCall } from "../../../../src/index.js";
import { SILENT } from "../../../../src/raft/runtime/options.js";
import { listenHttp2 } from "../../../../src/raft/transport/listeners.js";
import { formatAddress } from "../../../../src/rpc/dialing/address.js";
import { systemClock } from "../../../../src/util/system-clock.js";
import { runInProcess } from "../../../cli/recorded-output.js";
import { budgetOf } from "../../../rpc/support/memory.js";
import { transportTo } from "../../../support/calls.js";
import { failureOf } from "../../../support/failure.js";
import { collect } from "../../../support/iteration.js";
import { addressesFor, startHost } from "../../../support/nodes.js";
import { connectShop, expose, shop, startShop } from "../../client/shop.js";

const TEA = { item: "tea", count: 1 };
const ADD_TEA = { name: "add", argument: { case: "inputText", value: JSON.stringify(TEA) } } as const;
const DENIED = { code: Code.PermissionDenied };

async function startGuardedShop() {
  const authorize = vi.fn<NonNullable<ExposeConfig<typeof shop>["authorize"]>>(() => true);
  const logError = vi.fn();
  const started = await startShop({
    expose: { ...expose, authorize },
    logger: { ...SILENT, error: logError },
  });
  const client = createClient(DatabaseService, transportTo(started));
  return { ...started, client, authorize, logError };
}

test("every result but true and { input } refuses a call", async () => {
  const { db, replica, authorize, logError } = await startGuardedShop();
  for (const verdict of [undefined, null, false, 1, "true", {}, [], TEA, { input: TEA, allow: false }]) {
    authorize.mockResolvedValue(Object([verdict])[0]);
    for (const call of [() => db.commands.add(TEA), () => db.queries.note(), () => db.changes().next()])
      await expect(call()).rejects.toMatchObject(DENIED);
  }
  expect(await replica.commands.add(TEA)).toBe(1);
  expect(logError).not.toHaveBeenCalled();
});

test("the hook sees a listed call before its schema does, and the schema sees what the hook returns", async () => {
  const { db, replica, client, authorize } = await startGuardedShop();
  await expect(db.commands.secretOnly("a")).rejects.toMatchObject({ code: Code.Unimplemented });
  const feed = replica.changes();
  authorize.mockReturnValueOnce({ input: TEA });
  await client.command(
    { name: "add", argument: { case: "inputText", value: "7" } },
    { headers: { "x-user": "u" } },
  );
  expect(authorize.mock.calls.map(([call]) => ({ ...call, headers: call.headers.get("x-user") }))).toEqual([
    { caller: undefined, kind: "command", name: "add", input: 7, group: 0n, headers: "u" },
  ]);
  expect((await feed.next()).value).toMatchObject({ input: TEA });
  authorize.mockReturnValue({ input: undefined });
  for (const call of [() => db.commands.add(TEA), () => db.queries.count("tea")])
    await expect(call()).rejects.toMatchObject({ code: "invalidArgument" });

  type Add = Extract<RemoteCall<typeof shop>, { name: "add" }>;
  expectTypeOf<Add["kind"]>().toEqualTypeOf<"command">();
  expectTypeOf<NonNullable<Add["input"]>["count"]>().toBeUnknown();
  expectTypeOf(expose).toExtend<Pick<ExposeConfig, "authorize">>();
  expectTypeOf({ authorize: undefined }).toExtend<ExposeConfig<typeof shop>>();
});

test("a ConnectError of the hook reaches the caller at once, and another exception only the log", async () => {
  const { db, authorize, logError } = await startGuardedShop();
  for (const code of [Code.Unauthenticated, Code.ResourceExhausted, Code.Internal, Code.Unimplemented]) {
    authorize.mockClear().mockRejectedValue(new ConnectError("not you", code));
    await expect(db.commands.add(TEA)).rejects.toMatchObject({ code, rawMessage: "not you" });
    await expect(db.queries.note()).rejects.toMatchObject({ code, rawMessage: "not you" });
    expect(authorize).toHaveBeenCalledTimes(2);
    await expect(db.changes().next()).rejects.toMatchObject({ code });
  }
  const error = new TypeError("secret");
  authorize.mockImplementation(() => {
    throw error;
  });
  await expect(db.queries.note()).rejects.toMatchObject({
    ...DENIED,
    message: expect.not.stringContaining("secret"),
  });
  expect(logError.mock.calls).toMatchObject([[{ error: { message: "secret" } }, expect.any(String)]]);
});

test("a client retries if the hook's own query has found no leader", async () => {
  const { db, authorize } = await startGuardedShop();
  authorize.mockRejectedValueOnce(new RaftNodeError("noLeader", "there is no leader"));
  expect(await db.commands.add(TEA)).toBe(1);
});

test("a call ends at its deadline, and its memory counts until the hook has returned", async () => {
  const { replica } = await startShop();
  const waiting: ((verdict: true) => void)[] = [];
  const authorize = () => new Promise((resolve) => waiting.push(resolve));
  const memory = budgetOf(2 ** 28);
  const routes = databaseRoutes({
    replica,
    handle: { textQueries: new Map() },
    exposure: checkExposure({ ...expose, authorize }, shop),
    folders: () => ({ asOf: 0n, folders: new Map() }),
    maxInputBytes: 2 ** 20,
    clock: systemClock,
  });
  const listener = await listenHttp2({ host: "127.0.0.1", port: 0, routes, logger: SILENT, budget: memory });
  onTestFinished(() => listener.close());
  const client = createClient(DatabaseService, transportTo({ address: formatAddress(listener.address) }));
  const value = JSON.stringify("x".repeat(300_000));
  // Only the node knows this deadline. On a busy machine, it can pass before the hook is called.
  const headers = { "connect-timeout-ms": "100" };
  while (waiting.length === 0) {
    const call = client.command({ name: "note", argument: { case: "inputText", value } }, { headers });
    await expect(call).rejects.toMatchObject({ code: Code.DeadlineExceeded });
  }
  expect(memory.usedBytes).toBeGreaterThan(value.length);
  for (const resolve of waiting) resolve(true);
  await expect.poll(() => memory.usedBytes).toBeLessThan(value.length);
  expect(await replica.queries.note()).toBeUndefined();
});

test("the refusal of a retry never says that the command had no effect", async () => {
  const { db, replica, client, address, authorize } = await startGuardedShop();
  const id = { clientId: new Uint8Array(16), sequence: 1n, finishedBelow: 1n };
  const repeatable = [
    () => client.command({ ...ADD_TEA, id }),
    () => client.command(ADD_TEA, { headers: { "idempotency-key": "plain" } }),
    () => db.commands.add(TEA, { idempotencyKey: "typed" }),
  ];
  for (const call of repeatable) await call();
  authorize.mockReturnValue(false);
  const errors = await Promise.all(repeatable.map((call) => failureOf(call(), ConnectError)));
  const { UNKNOWN, UNSPECIFIED } = ErrorDetail_Outcome;
  expect(errors).toMatchObject([DENIED, DENIED, DENIED]);
  expect(errors.map((error) => errorDetail(error)?.outcome)).toEqual([UNKNOWN, UNKNOWN, UNSPECIFIED]);
  const call = ["call", "add", JSON.stringify(TEA), "--endpoints", address, "--deadline-ms", "60000"];
  expect((await runInProcess(...call)).status).toBe(1);
  expect((await runInProcess(...call, "--idempotency-key", "typed")).status).toBe(5);

  authorize.mockReturnValueOnce(true);
  vi.spyOn(replica.commands, "add").mockRejectedValueOnce(new RaftNodeError("outcomeUnknown", "it was lost"));
  await expect(db.commands.add(TEA)).rejects.toMatchObject({ code: "outcomeUnknown", outcome: "unknown" });
});

test("a protobuf input has the hook's fields, whichever form the caller has sent", async () => {
  const { db, address, authorize } = await startGuardedShop();
  authorize.mockImplementation(({ kind, input }) => ({
    input: { ...input, [kind === "query" ? "namePart" : "identifierValue"]: "hook" },
  }));
  const option = { identifierValue: "caller", doubleValue: 2 };
  expect(await db.commands.option(option)).toMatchObject({ ...option, identifierValue: "hook" });
  const json = await runInProcess(
    "call",
    "option",
    JSON.stringify(option),
    "-e",
    address,
    "--deadline-ms",
    "60000",
  );
  expect(JSON.parse(json.lines.join())).toMatchObject({ ...option, identifierValue: "hook" });
  const part = { namePart: "caller", isExtension: false };
  expect(await db.queries.part(part)).toBe("hook");
  // These bytes are a second value of `namePart`.
  const smuggling = { ...part, $unknown: [{ no: 1, wireType: 2, data: Uint8Array.of(1, 120) }] };
  for (const call of [() => db.queries.part(smuggling), () => db.commands.option({ name: [smuggling] })])
    await expect(call()).rejects.toMatchObject({ code: "invalidArgument" });
});

test("a hook beside expose is refused, on a node, a host and a group", async () => {
  const stray = Object({ authorize: () => false });
  const members = await addressesFor(1);
  await expect(startShop(stray)).rejects.toThrow("move it into expose");
  await expect(startHost(members[0], { machine: shop, expose, ...stray })).rejects.toThrow(
    "move it into expose",
  );
  const guarded = { ...expose, authorize: () => true };
  const host = await startHost(members[0], {
    machine: shop,
    expose: guarded,
    group: () => stray,
    logger: SILENT,
  });
  await expect(host.createGroup({ id: 1, members })).rejects.toThrow("move it into expose");
});

test("a hook among the options of a host is refused if only a group has a list", async () => {
  const members = await addressesFor(1);
  const stray = Object({ authorize: () => false });
  const host = await startHost(members[0], { machine: shop, group: () => ({ expose }), ...stray });
  await expect(host.createGroup({ id: 1, members })).rejects.toThrow("move it into expose");
});

test("a group with its own list inherits the hook of its host, unless it has one", async () => {
  const members = await addressesFor(1);
  const host = await startHost(members[0], {
    clusterId: "shop",
    machine: shop,
    expose: { authorize: () => false },
    group: (id) => ({ expose: id === 1n ? expose : { ...expose, authorize: () => true } }),
    logger: SILENT,
  });
  const addIn = async (group: bigint) => {
    await host.createGroup({ id: group, members });
    return connectShop([members[0].address], { group }).commands.add(TEA);
  };
  await expect(addIn(1n)).rejects.toMatchObject(DENIED);
  await addIn(2n);
});

test("a feed has the tables that the hook allows when it opens", async () => {
  const { db, replica, client, authorize } = await startGuardedShop();
  await replica.commands.add(TEA);
  await replica.commands.note("a");
  const range = { after: 0n, until: replica.node.commit };
  const tablesSeen = async () =>
    (await collect(db.changes(range))).flatMap(({ rows }) => rows.map(({ table }) => table));
  expect(await tablesSeen()).toEqual(["stock", "notes"]);
  authorize.mockImplementation(({ name }) => name === "notes" || { input: {} });
  expect(await tablesSeen()).toEqual(["notes"]);
  await expect(collect(db.changes({ ...range, tables: ["stock", "notes"] }))).rejects.toMatchObject(DENIED);
  await expect(collect(client.changes({ ...range, tables: ["stock"] }))).rejects.toMatchObject(DENIED);
  authorize.mockImplementation(({ name }) => name === "notes" || Promise.reject(new Error("a bug")));
  await expect(tablesSeen()).rejects.toMatchObject(DENIED);
});

test("the changes of a client whose expose is untyped keep their input and result", () => {
  type Untyped = ReturnType<typeof JSON.parse>;
  expectTypeOf<RemoteDatabase<typeof shop, Untyped>["changes"]>().toExtend<
    RemoteDatabase<typeof shop>["changes"]
  >();
});
