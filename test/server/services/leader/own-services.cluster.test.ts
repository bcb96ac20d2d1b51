// Tests what a client sees when it calls an application's Connect service on a follower of three real nodes.

import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { StringValueSchema } from "@bufbuild/protobuf/wkt";
import { Code, ConnectError, createClient, type Interceptor, type ServiceImpl } from "@connectrpc/connect";
import { createAsyncIterable } from "@connectrpc/connect/protocol";
import { connectNodeAdapter, createConnectTransport } from "@connectrpc/connect-node";
import { describe, expect, onTestFinished, test } from "vitest";
import { ErrorDetail_Outcome } from "../../../../src/advanced.js";
import {
  ChangesCompacted,
  CommandRejected,
  forwardToLeader,
  type RaftGroup,
  RaftNodeError,
} from "../../../../src/index.js";
import { errorDetail } from "../../../../src/protocol/connect-errors.js";
import { callUnary } from "../../../../src/rpc/dialing/unary.js";
import { errorOf, PROTOCOLS, transportTo } from "../../../support/calls.js";
import { addressesFor, leaderOf, startWords } from "../../../support/nodes.js";
import type { TextStateMachine } from "../../../support/text-state-machine.js";
import { Topics } from "../own-service.js";

type Replica = RaftGroup<TextStateMachine>;
type Implementation = (replica: Replica) => Partial<ServiceImpl<typeof Topics>>;

async function cluster(implement: Implementation, interceptors?: Interceptor[]) {
  const members = await addressesFor(3);
  const nodes = await Promise.all(
    members.map((at) =>
      startWords(at, {
        members,
        shutdownGraceMs: 0,
        routes: (replica) => (router) =>
          router.service(Topics, implement(replica), interceptors && { interceptors }),
      }),
    ),
  );
  const leader = await leaderOf(nodes);
  const [follower, other] = nodes.filter((embedded) => embedded !== leader);
  if (follower === undefined || other === undefined) throw new Error("there are three nodes");
  return { leader, follower, other, client: createClient(Topics, transportTo(follower)) };
}

function forwarded(implement: Implementation): Implementation {
  return (replica) => forwardToLeader(replica, Topics, implement(replica));
}

async function valuesOf(stream: AsyncIterable<{ value: string }>): Promise<string[]> {
  const values: string[] = [];
  for await (const { value } of stream) values.push(value);
  return values;
}

const addsHeader: Interceptor = (next) => async (request) => {
  const response = await next(request);
  response.header.set("x-intercepted", "yes");
  return response;
};

const CODES = Object.values(Code).filter((code) => typeof code === "number");

function ownError(code: Code): ConnectError {
  const details = [{ desc: StringValueSchema, value: { value: "orders" } }];
  return new ConnectError("the topic exists", code, { "x-owner": "shop" }, details);
}

function expectOwnError(error: ConnectError, code: Code): void {
  expect(error).toMatchObject({ code, rawMessage: "the topic exists", details: { length: 1 } });
  expect(error.findDetails(StringValueSchema)).toMatchObject([{ value: "orders" }]);
  expect(error.metadata.get("x-owner")).toBe("shop");
}

/** Returns a call of another server, which fails with a cookie and the headers of HTTP/1.1. */
async function failingService(): Promise<() => Promise<{ value: string }>> {
  const create = (): never => {
    const error = ownError(Code.NotFound);
    error.metadata.set("set-cookie", "session=secret");
    throw error;
  };
  const server = createServer(connectNodeAdapter({ routes: (router) => router.service(Topics, { create }) }));
  onTestFinished(() => void server.close());
  await once(server.listen(0, "127.0.0.1"), "listening");
  const baseUrl = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const client = createClient(Topics, createConnectTransport({ httpVersion: "1.1", baseUrl }));
  return () => client.create({});
}

describe.each([
  ["without interceptors", undefined],
  ["with an interceptor", [addsHeader]],
])("an application's service %s", (_, interceptors) => {
  test("forwarding preserves request headers, the deadline, response headers and trailers", async () => {
    const seen: { headers: Record<string, string>; timeoutMs: number | undefined }[] = [];
    const { leader, follower } = await cluster(
      forwarded(({ node, write }) => ({
        async create({ value }, { requestHeader, responseHeader, responseTrailer, timeoutMs }) {
          seen.push({ headers: Object.fromEntries(requestHeader), timeoutMs: timeoutMs() });
          responseHeader.set("x-served-by", `${node.id}`);
          responseTrailer.set("x-cost", "3");
          await write("word");
          return { value };
        },
      })),
      interceptors,
    );
    const headers = { traceparent: "00-ab-cd-01", "x-tenant": "shop", authorization: "Basic c2hvcA==" };
    for (const protocol of PROTOCOLS) {
      const received: Headers[] = [];
      const keep = (each: Headers) => void received.push(each);
      const options = { headers, timeoutMs: 40_000, onHeader: keep, onTrailer: keep };
      const client = createClient(Topics, transportTo(follower, protocol));
      const value = protocol === "gRPC" ? "large".repeat(200_000) : "small";
      expect((await client.create({ value }, options)).value === value).toBe(true);
      expect(received[0]?.get("x-served-by")).toBe(`${leader.node.id}`);
      expect(received[0]?.get("x-intercepted")).toBe(interceptors === undefined ? null : "yes");
      expect(received[1]?.get("x-cost")).toBe("3");
      expect(seen.at(-1)?.headers).toMatchObject(headers);
      expect(seen.at(-1)?.timeoutMs).toSatisfy((ms: number) => ms > 5_000 && ms < 40_000);
    }
  });

  test("a handler's error arrives unchanged whatever its code, and the handler runs once", async () => {
    let runs = 0;
    const fail = ({ value }: { value: string }): never => {
      runs += 1;
      throw value === "bug" ? new TypeError("a secret") : ownError(Number(value));
    };
    const { leader, follower, client } = await cluster(
      forwarded(() => ({ create: fail, touch: fail, watch: fail })),
      interceptors,
    );
    const direct = createClient(Topics, transportTo(leader));
    const grpc = createClient(Topics, transportTo(follower, "gRPC"));
    for (const code of CODES) {
      const request = { value: `${code}` };
      expectOwnError(await errorOf(direct.create(request)), code);
      expectOwnError(await errorOf(grpc.create(request)), code);
      expectOwnError(await errorOf(client.touch(request)), code);
      expectOwnError(await errorOf(valuesOf(client.watch(request))), code);
    }
    const unexpected = { code: Code.Internal, rawMessage: "internal error" };
    expect(await errorOf(client.touch({ value: "bug" }))).toMatchObject(unexpected);
    expect(runs).toBe(4 * CODES.length + 1);
  });

  test("another service's error keeps its code, message and details, but none of its headers", async () => {
    const call = await failingService();
    async function* watch(): AsyncGenerator<{ value: string }> {
      yield await call();
    }
    const { leader, follower } = await cluster(
      (replica) => ({
        ...forwardToLeader(replica, Topics, { create: call, watch }),
        touch: (_, context) => replica.calls.own(context, call),
      }),
      interceptors,
    );
    const transports = PROTOCOLS.flatMap((protocol) => [
      transportTo(leader, protocol),
      transportTo(follower, protocol),
    ]);
    for (const transport of transports) {
      const client = createClient(Topics, transport);
      const calls = [client.create({}), client.touch({}), valuesOf(client.watch({}))];
      for (const error of await Promise.all(calls.map((each) => errorOf(each)))) {
        expect(error).toMatchObject({ code: Code.NotFound, rawMessage: "the topic exists" });
        expect(error.findDetails(StringValueSchema)).toMatchObject([{ value: "orders" }]);
        expect([error.metadata.get("set-cookie"), error.metadata.get("x-owner")]).toEqual([null, null]);
      }
    }
  });

  test("a RaftNodeError in a route that is not forwarded says whether a retry is safe", async () => {
    const fail = (): never => {
      throw new RaftNodeError("deadlineExceeded", "too late");
    };
    const { client } = await cluster(
      ({ node }) => ({
        create: () => node.propose(Buffer.from("word")).then(() => ({})),
        watch: fail,
      }),
      interceptors,
    );
    const error = await errorOf(client.create({}));
    expect(error.code).toBe(Code.FailedPrecondition);
    expect(errorDetail(error)).toMatchObject({
      reason: "notLeader",
      outcome: ErrorDetail_Outcome.NOT_APPLIED,
    });
    expect(errorDetail(await errorOf(valuesOf(client.watch({}))))?.outcome).toBe(ErrorDetail_Outcome.UNKNOWN);
  });
});

test("`calls.write` preserves a handler's error, and does not repeat the handler for it", async () => {
  let runs = 0;
  const { client } = await cluster(
    ({ calls }) => ({
      create: (request, context) =>
        calls.write(context, {
          repeatable: true,
          here: () => {
            runs += 1;
            return Promise.reject(ownError(Code.Unavailable));
          },
          there: (transport, options) => callUnary(transport, Topics.method.create, request, options),
        }),
    }),
    [addsHeader],
  );
  expectOwnError(await errorOf(client.create({})), Code.Unavailable);
  expect(runs).toBe(1);
});

test("errors of a typed state machine get matching codes", async () => {
  const { client } = await cluster(
    forwarded(() => ({
      create: ({ value }) => Promise.reject(new CommandRejected("create", value, "refused", undefined)),
      touch: () => Promise.reject(new ChangesCompacted(1n, 5n)),
    })),
  );
  const exists = await errorOf(client.create({ value: "alreadyExists" }));
  expect(exists).toMatchObject({ code: Code.AlreadyExists, rawMessage: "refused" });
  expect((await errorOf(client.create({ value: "tooFewBrokers" }))).code).toBe(Code.FailedPrecondition);
  expect((await errorOf(client.touch({}))).code).toBe(Code.OutOfRange);
});

test("the leader's interceptors see a handler's own error, and their replacement reaches the client", async () => {
  const translate: Interceptor = (next) => (request) =>
    next(request).catch((error: unknown) => {
      throw error instanceof RangeError ? ownError(Code.ResourceExhausted) : error;
    });
  const { client } = await cluster(
    forwarded(() => ({ touch: () => Promise.reject(new RangeError("over quota")) })),
    [translate],
  );
  expectOwnError(await errorOf(client.touch({})), Code.ResourceExhausted);
});

test("only an idempotent method runs again after a transient error", async () => {
  const runs = { create: 0, touch: 0 };
  const failOnce = (method: keyof typeof runs) => () => {
    runs[method] += 1;
    if (runs[method] === 1) throw new RaftNodeError("proposalDropped", "leadership is being transferred");
    return {};
  };
  const { client } = await cluster(
    forwarded(() => ({ create: failOnce("create"), touch: failOnce("touch") })),
  );
  expect(errorDetail(await errorOf(client.create({})))?.reason).toBe("proposalDropped");
  await client.touch({});
  expect(runs).toEqual({ create: 1, touch: 2 });
});

test("when the leader is lost during a call, only an idempotent method runs on the next one", async () => {
  const runs: string[] = [];
  const { leader, client } = await cluster(
    forwarded(({ node }) => {
      const run = async ({ value }: { value: string }) => {
        runs.push(value);
        if (node.id === leader.node.id) await new Promise(() => {});
        return { value };
      };
      return { create: run, touch: run };
    }),
  );
  const created = errorOf(client.create({ value: "create" }, { timeoutMs: 30_000 }));
  const touched = client.touch({ value: "touch" }, { timeoutMs: 30_000 });
  await expect.poll(() => runs.length).toBe(2);
  await leader.close();
  expect(errorDetail(await created)?.outcome).toBe(ErrorDetail_Outcome.UNKNOWN);
  await touched;
  expect(runs.sort()).toEqual(["create", "touch", "touch"]);
});

test("cancelling a call fires the handler's signal on the leader", async () => {
  const cancel = new AbortController();
  let hasEnded = false;
  const { client } = await cluster(
    forwarded(() => ({
      async create(_, { signal }) {
        cancel.abort();
        await once(signal, "abort");
        hasEnded = true;
        return {};
      },
    })),
  );
  await errorOf(client.create({}, { signal: cancel.signal, timeoutMs: 60_000 }));
  await expect.poll(() => hasEnded).toBe(true);
});

test("streams of every kind run on the leader, and end when it changes", async () => {
  const { leader, other, client } = await cluster(
    forwarded(({ node }) => ({
      async *watch(_, { signal }) {
        yield { value: `${node.id}` };
        if (!signal.aborted) await once(signal, "abort");
      },
      upload: async (requests) => ({ value: `${node.id}:${await valuesOf(requests)}` }),
      async *chat(requests) {
        for await (const { value } of requests) yield { value: `${node.id}:${value}` };
      },
    })),
  );
  const { id } = leader.node;
  const words = () => createAsyncIterable([{ value: "a" }, { value: "b" }]);
  expect((await client.upload(words())).value).toBe(`${id}:a,b`);
  expect(await valuesOf(client.chat(words()))).toEqual([`${id}:a`, `${id}:b`]);
  expect(await valuesOf(client.chat(words(), { timeoutMs: 30_000 }))).toHaveLength(2);
  const watches = [client, createClient(Topics, transportTo(leader))].map((each) =>
    each.watch({})[Symbol.asyncIterator](),
  );
  for (const watch of watches) expect((await watch.next()).value).toMatchObject({ value: `${id}` });
  await leader.node.transferLeadership(other.node.id);
  for (const watch of watches) expect(errorDetail(await errorOf(watch.next()))?.reason).toBe("notLeader");
});
