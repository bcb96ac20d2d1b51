// The idempotency keys of an application's own service: which commands need one, and which calls cannot take one.

import { setImmediate } from "node:timers/promises";
import { MethodOptions_IdempotencyLevel } from "@bufbuild/protobuf/wkt";
import {
  Code,
  type ConnectRouter,
  createClient,
  createRouterTransport,
  type HandlerContext,
  type Transport,
} from "@connectrpc/connect";
import { describe, expect, onTestFinished, test } from "vitest";
import { z } from "zod";
import { translateErrors } from "../../../src/advanced.js";
import { clusterTransport, connectDatabase, ErrorDetail_Outcome, errorDetail } from "../../../src/client.js";
import {
  commandOptions,
  defineDatabase,
  forwardToLeader,
  type MachineGroup,
  table,
} from "../../../src/index.js";
import { isKeyOfOneCall } from "../../../src/protocol/retry-safety.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { errorOf, serve, transportTo } from "../../support/calls.js";
import { addressesFor, quickOptions, startCluster, startWords } from "../../support/nodes.js";
import { Topics } from "./own-service.js";

const machine = defineDatabase({
  tables: { counts: table<string, number>() },
  commands: {
    count: { input: z.string(), apply: ({ counts }, name) => counts.put(name, (counts.get(name) ?? 0) + 1) },
    report: { apply: () => "x".repeat(1_000_000) },
  },
  queries: { counts: ({ counts }) => Object.fromEntries(counts.range()) },
});

type Replica = MachineGroup<typeof machine>;
type Handler = (replica: Replica, context: HandlerContext, value: string) => Promise<unknown>;

const REMEDY = "pass commandOptions(context)";
const WITH_KEY = { headers: { "idempotency-key": "order-1" } };

function topicsOf(replica: Replica, handler: Handler) {
  const run = ({ value }: { value: string }, context: HandlerContext) =>
    handler(replica, context, value).then(() => ({}));
  return { create: run, touch: run };
}

/** Starts a node on which the undeclared method `create` and the IDEMPOTENT method `touch` run the handler. */
async function start(handler: Handler, place = "routes") {
  const routes = (replica: Replica) => (router: ConnectRouter) => {
    const topics = topicsOf(replica, handler);
    router.service(Topics, place === "forwardToLeader" ? forwardToLeader(replica, Topics, topics) : topics);
  };
  const { replica } = await startCluster(1, { machine, routes });
  const transport: Transport =
    place === "translateErrors"
      ? createRouterTransport(routes(replica), { router: { interceptors: [translateErrors(replica)] } })
      : transportTo(replica);
  return { client: createClient(Topics, transport), queries: replica.queries };
}

describe.each(["routes", "forwardToLeader", "translateErrors"])("with %s, an IDEMPOTENT method", (place) => {
  test("gets its commands without a key refused, before and after an await", async () => {
    const { client, queries } = await start(async ({ commands }, { signal }, value) => {
      if (value === "late") await setImmediate();
      await commands.count(value, { signal });
    }, place);
    for (const value of ["early", "late", "late"])
      await expect(client.touch({ value }, WITH_KEY)).rejects.toThrow(REMEDY);
    await client.create({ value: "undeclared" }, WITH_KEY);
    expect(await queries.counts()).toEqual({ undeclared: 1 });
  });
});

test.each<[string, Handler, number]>([
  ["commandOptions", ({ commands }, context) => commands.count("a", commandOptions(context)), 1],
  ["a key of its own", ({ commands }) => commands.count("a", { idempotencyKey: "own" }), 1],
  ["an undefined key", ({ commands }) => commands.count("a", { idempotencyKey: undefined }), 2],
])("an IDEMPOTENT method may pass %s", async (_, handler, count) => {
  const { client, queries } = await start(handler);
  for (const _ of [1, 2]) await client.touch({}, WITH_KEY);
  expect(await queries.counts()).toEqual({ a: count });
});

test("a branch that begins with a command without a key is refused, although another branch passes keys", async () => {
  const { client } = await start(({ commands }, context, value) =>
    value === "keyed" ? commands.count(value, commandOptions(context)) : commands.count(value),
  );
  await client.touch({ value: "keyed" });
  await expect(client.touch({ value: "other" })).rejects.toThrow(REMEDY);
});

test("an IDEMPOTENT stream gets such a command refused until its first response", async () => {
  const watch = { ...Topics.method.watch, idempotency: MethodOptions_IdempotencyLevel.IDEMPOTENT };
  const { replica } = await startCluster(1, {
    machine,
    routes:
      ({ commands }) =>
      (router) =>
        router.rpc(watch, async function* () {
          for (const name of ["first", "second"]) {
            await setImmediate();
            yield { value: await commands.count(name).then(() => "applied", String) };
          }
        }),
  });
  const responses: string[] = [];
  for await (const { value } of createClient(Topics, transportTo(replica)).watch({})) responses.push(value);
  expect(responses).toEqual([expect.stringContaining(REMEDY), "applied"]);
});

test("a task that inherits the async context of an IDEMPOTENT call needs no key", async () => {
  let inherited: Promise<unknown> | undefined;
  let end = (): void => {};
  const ended = new Promise<void>((resolve) => {
    end = resolve;
  });
  const { client, queries } = await start(async ({ commands }, context, value) => {
    if (value === "without commands") {
      inherited = ended.then(() => commands.count("after the call"));
      return;
    }
    await commands.count("own", commandOptions(context));
    await commands.count("next in a queue");
  });
  await client.touch({ value: "without commands" });
  end();
  await inherited;
  await client.touch({});
  expect(await queries.counts()).toEqual({ "after the call": 1, own: 1, "next in a queue": 1 });
});

test("write honours the key of commandOptions, unless a transport has generated it for a call that is never retried", async () => {
  const members = await addressesFor(1);
  const node = await startWords(members[0], {
    ...quickOptions(members),
    routes: (own) => (router) => {
      const write = ({ value }: { value: string }, context: HandlerContext) =>
        own.write(value, commandOptions(context)).then(() => ({}));
      router.service(Topics, { create: write, touch: write });
    },
  });
  const client = createClient(Topics, transportTo(node));
  const withKey = (key: string) => ({ ...WITH_KEY, headers: { "idempotency-key": key } });
  for (const _ of [1, 2]) {
    await client.touch({ value: "a" }, withKey("order-1"));
    await client.create({ value: "b" }, withKey("order-2"));
    await client.touch({ value: "c" }, withKey("raft-call:1"));
    await client.create({ value: "d" }, withKey("raft-call:2"));
  }
  expect(`${(await node.write("e")).result}`).toBe("abcdde");
});

test("write without a key is refused in an IDEMPOTENT method, and the node logs that once", async () => {
  const members = await addressesFor(1);
  const errors: string[] = [];
  const node = await startWords(members[0], {
    ...quickOptions(members),
    logger: { ...SILENT, error: (_, message) => void errors.push(message) },
    routes: (own) => (router) => {
      const write = async ({ value }: { value: string }, { signal }: HandlerContext) => {
        if (value === "late") await setImmediate();
        return own.write(value, { signal }).then(() => ({}));
      };
      router.service(Topics, { create: write, touch: write });
    },
  });
  const client = createClient(Topics, transportTo(node));
  for (const value of ["early", "late"]) await expect(client.touch({ value })).rejects.toThrow(REMEDY);
  await client.create({ value: "undeclared" });
  expect(await node.read(({ text }) => text)).toBe("undeclared");
  expect(errors).toEqual([expect.stringContaining("ownRequestIds")]);
});

test("the write of a typed machine refuses the caller's key, also in a method that is never retried", async () => {
  const { client } = await start((replica, context) => replica.write("bytes", commandOptions(context)));
  await expect(client.create({}, WITH_KEY)).rejects.toThrow("takes no idempotencyKey");
});

test("a transport marks its key as short-lived only if the call's deadline is short", async () => {
  const { address } = await serve((router) =>
    router.rpc(Topics.method.touch, (_, { requestHeader }) => ({
      value: requestHeader.get("idempotency-key") ?? "",
    })),
  );
  const transport = clusterTransport({ endpoints: [address] });
  onTestFinished(() => transport.close());
  const keys = await Promise.all(
    [60_000, 600_000, 0].map((timeoutMs) => createClient(Topics, transport).touch({}, { timeoutMs })),
  );
  expect(keys.map(({ value }) => isKeyOfOneCall(value))).toEqual([true, false, false]);
});

test("a retry whose result is gone has the outcome unknown for every kind of caller", async () => {
  const handler: Handler = ({ commands }, context) => commands.count("a", commandOptions(context));
  const { replica, replicas, endpoints } = await startCluster(2, {
    machine,
    expose: { commands: ["count"] },
    routes: (own) => (router) => router.service(Topics, topicsOf(own, handler)),
  });
  const options = { idempotencyKey: "order-1" };
  await replica.commands.count("a", options);
  for (let key = 0; key < 35; key += 1)
    await replica.commands.report(undefined, { idempotencyKey: `${key}` });
  const db = connectDatabase<typeof machine>({ endpoints, deadlineMs: 60_000 });
  onTestFinished(() => db.close());
  for (const { commands } of [...replicas, db])
    await expect(commands.count("a", options)).rejects.toMatchObject({
      code: "invalidArgument",
      outcome: "unknown",
    });
  for (const node of replicas) {
    const error = await errorOf(createClient(Topics, transportTo(node)).touch({}, WITH_KEY));
    expect([error.code, errorDetail(error)?.outcome]).toEqual([
      Code.AlreadyExists,
      ErrorDetail_Outcome.UNKNOWN,
    ]);
  }
  expect(await replica.queries.counts()).toEqual({ a: 1 });
});
