// Tests `clusterTransport` against real nodes whose connections and handlers fail.

import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { Code, ConnectError, createClient, type Interceptor } from "@connectrpc/connect";
import { createAsyncIterable } from "@connectrpc/connect/protocol";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import {
  type ClusterTransportOptions,
  clusterTransport,
  ErrorDetail_Outcome,
  errorDetail,
  rejectionOf,
  resumeStream,
} from "../../../src/client.js";
import { RaftMetricsService } from "../../../src/gen/raftnode/metrics_pb.js";
import { commandOptions, RaftNodeError } from "../../../src/index.js";
import { createToken, tokenLines } from "../../../src/server/services/access/access-tokens.js";
import { createAuthority } from "../../raft/transport/support/certificates.js";
import { Topics } from "../../server/services/own-service.js";
import { startWordCluster, type WordClusterOptions } from "../../server/services/word-cluster.js";
import { errorOf, PROTOCOLS, serve, transportTo } from "../../support/calls.js";
import { drain } from "../../support/iteration.js";
import { addressesFor, startHost, startWords } from "../../support/nodes.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { TextStateMachine } from "../../support/text-state-machine.js";

const { NOT_APPLIED, UNKNOWN } = ErrorDetail_Outcome;

function clientOf(endpoints: string[], options?: Partial<ClusterTransportOptions>) {
  const transport = clusterTransport({ endpoints, deadlineMs: 60_000, ...options });
  onTestFinished(() => transport.close());
  return { ...createClient(Topics, transport), close: () => transport.close() };
}

/** Starts a cluster in which the first run of a handler meets the fault after its commands. */
async function clusterWith(fault: "cut" | "freeze" | "noLeader", options?: WordClusterOptions) {
  const cluster = await startWordCluster({
    ...options,
    afterCommands: (): void => {
      if (cluster.runs.length > 1) return;
      if (fault === "noLeader") throw new RaftNodeError("noLeader", "the next command was not applied");
      // The client can still reach the addresses that it has learned from the membership.
      for (const { link } of cluster.nodes) link[fault]();
    },
  });
  return cluster;
}

describe.each<[string, WordClusterOptions]>([
  ["on any node", {}],
  ["forwarded between mounted nodes", { isForwarded: true, isMounted: true }],
])("a handler %s", (_, options) => {
  test.each(["cut", "freeze", "noLeader"] as const)(
    "applies each command of an idempotent method once (%s)",
    async (fault) => {
      const { follower, runs } = await clusterWith(fault, options);
      expect((await clientOf([follower.link.address]).touch({ value: "a a b" })).value).toBe("1 2 3");
      expect(runs.length).toBeGreaterThan(1);
      expect(await follower.replica.queries.words()).toEqual(["a", "a", "b"]);
    },
  );

  test.each(["cut", "noLeader"] as const)("of an undeclared method never runs twice (%s)", async (fault) => {
    const { follower, runs } = await clusterWith(fault, options);
    const error = await errorOf(clientOf([follower.link.address]).create({ value: "a" }));
    expect([error.code, errorDetail(error)?.outcome, runs.length]).toEqual([Code.Unavailable, UNKNOWN, 1]);
  });

  test("passes a rejection's code and details to every kind of client", async () => {
    const { follower, endpoints } = await startWordCluster(options);
    const stock = PROTOCOLS.map((protocol) => createClient(Topics, transportTo(follower.link, protocol)));
    for (const client of [clientOf(endpoints), ...stock]) {
      const error = await errorOf(client.touch({ value: "!a" }));
      expect(error.code).toBe(Code.FailedPrecondition);
      expect(rejectionOf(error)).toMatchObject({
        command: "add",
        code: "banned",
        details: { word: "!a", since: "7" },
      });
      const large = await errorOf(client.create({ value: "!".repeat(100_000) }));
      expect(rejectionOf(large)).toMatchObject({ code: "banned", details: undefined });
    }
  });

  test.each(["cut", "close"] as const)(
    "resumes its stream without a gap or a repetition (%s)",
    async (fault) => {
      const { leader, follower } = await startWordCluster(options);
      // The fault may come before the client has learned the members.
      const client = clientOf([leader.link.address, follower.link.address]);
      const stream = resumeStream(client.watch, { value: "0" }, ({ value }) => ({
        value: `${Number.parseInt(value, 10)}`,
      }));
      await follower.replica.commands.add("a");
      expect((await stream.next()).value.value).toMatch(/ a$/);
      await follower.replica.commands.add("b");
      await (fault === "cut" ? leader.link.close() : leader.replica.close());
      await follower.replica.commands.add("c", { deadlineMs: 60_000 });
      for (const word of [/ b$/, / c$/]) expect((await stream.next()).value.value).toMatch(word);
      await stream.return(undefined);
    },
  );
});

test("a stream that starts at the index of a read misses nothing if its node freezes before the first response", async () => {
  const { nodes, follower, endpoints, watches } = await startWordCluster();
  await follower.replica.commands.add("old");
  const index = await follower.replica.read(({ appliedIndex }) => appliedIndex);
  const stream = resumeStream(clientOf(endpoints).watch, { value: `${index}` }, ({ value }) => ({
    value: `${Number.parseInt(value, 10)}`,
  }));
  const first = stream.next();
  await expect.poll(() => watches).toHaveLength(1);
  nodes.find(({ id }) => id === watches[0])?.link.freeze();
  for (const word of ["a", "b"]) await follower.replica.commands.add(word);
  expect((await first).value.value).toMatch(/ a$/);
  expect((await stream.next()).value.value).toMatch(/ b$/);
  expect(watches.length).toBeGreaterThan(1);
  await stream.return(undefined);
});

test.each<[string, Interceptor, number | undefined]>([
  ["the request", () => () => new Promise(() => {}), 300],
  ["the request, without timeoutMs", () => () => new Promise(() => {}), undefined],
  ["the response", (next) => (request) => next(request).then(() => new Promise(() => {})), 300],
  [
    "a message",
    (next) => async (request) => {
      const response = await next(request);
      const message = { [Symbol.asyncIterator]: () => ({ next: () => new Promise<never>(() => {}) }) };
      return response.stream ? { ...response, message } : response;
    },
    300,
  ],
])("a stream ends at its deadline if an interceptor holds %s", async (_, interceptor, timeoutMs) => {
  const { address } = await serve((router) =>
    router.rpc(Topics.method.watch, () => createAsyncIterable([{}])),
  );
  const client = clientOf([address], { interceptors: [interceptor], deadlineMs: 300 });
  const responses = client.watch({}, timeoutMs === undefined ? {} : { timeoutMs });
  expect((await errorOf(responses[Symbol.asyncIterator]().next())).code).toBe(Code.DeadlineExceeded);
});

test.each([30 * 86_400_000, Number.POSITIVE_INFINITY])(
  "a stream with a timeout of %d ms has no deadline",
  async (timeoutMs) => {
    const { address } = await serve((router) =>
      router.rpc(Topics.method.watch, (_, context) =>
        createAsyncIterable([{ value: `${context.timeoutMs()}` }]),
      ),
    );
    const values: string[] = [];
    for await (const { value } of clientOf([address]).watch({}, { timeoutMs })) values.push(value);
    expect(values).toEqual(["undefined"]);
  },
);

test("a stream passes through an interceptor to its end", async () => {
  const sent = [{ value: "a" }, { value: "b" }];
  const { address } = await serve((router) =>
    router.rpc(Topics.method.watch, () => createAsyncIterable(sent)),
  );
  const received: object[] = [];
  for await (const message of clientOf([address], { interceptors: [(next) => next] }).watch({}))
    received.push(message);
  expect(received).toMatchObject(sent);
});

test.each<[string, Interceptor, ErrorDetail_Outcome]>([
  ["ignores its signal", () => () => new Promise(() => {}), NOT_APPLIED],
  [
    "continues when its signal aborts",
    (next) => (request) => once(request.signal, "abort").then(() => next(request)),
    NOT_APPLIED,
  ],
  ["holds the response", (next) => (request) => next(request).then(() => new Promise(() => {})), UNKNOWN],
])("a call ends at its deadline if an interceptor %s", async (_, interceptor, outcome) => {
  const touch = vi.fn(() => ({}));
  const { address } = await serve((router) => router.rpc(Topics.method.touch, touch));
  const error = await errorOf(
    clientOf([address], { interceptors: [interceptor], deadlineMs: 300 }).touch({}),
  );
  expect(error.code).toBe(Code.DeadlineExceeded);
  // On a busy machine, the deadline may pass before the call is sent.
  if (outcome === NOT_APPLIED || touch.mock.calls.length > 0)
    expect(errorDetail(error)?.outcome).toBe(outcome);
  if (outcome === NOT_APPLIED) expect(touch).not.toHaveBeenCalled();
});

test("calls skip a dead node, and follow the leader", async () => {
  const { leader, follower, endpoints, runs } = await startWordCluster();
  await follower.link.close();
  const client = clientOf(endpoints);
  const servingNode = () => client.create({ value: "a" }).then(() => runs.at(-1));
  await expect.poll(servingNode).toBe(leader.id);
  await leader.replica.node.transferLeadership(follower.id);
  await expect.poll(servingNode).toBe(follower.id);
  const echoed: string[] = [];
  for await (const { value } of client.chat(createAsyncIterable([{ value: "a" }, { value: "b" }])))
    echoed.push(value);
  expect(echoed).toEqual(["a", "b"]);
});

test("an undeclared method is retried after a refusal, and interceptors see one call", async () => {
  const { follower, runs } = await startWordCluster({ isForwarded: true, forwarding: "refuse" });
  let calls = 0;
  const count: Interceptor = (next) => (request) => {
    calls += 1;
    return next(request);
  };
  await clientOf([follower.link.address], { interceptors: [count] }).create({ value: "a" });
  expect([calls, runs.length]).toEqual([1, 1]);
});

test("a command leaves a follower that refuses to forward, without waiting for its deadline", async () => {
  const { follower } = await startWordCluster({ forwarding: "refuse" });
  const { value } = await clientOf([follower.link.address]).touch({ value: "a" });
  expect(value).toBe("1");
});

test("a command is not retried on a node that is shutting down", async () => {
  const { replica } = (await startWordCluster()).follower;
  await replica.calls.drain(0);
  const options = { deadlineMs: 60_000, signal: AbortSignal.timeout(30_000) };
  await expect(replica.commands.add("a", options)).rejects.toMatchObject({ code: "nodeStopped" });
});

test("forwarding applies the commands of an idempotent method once for a client without a key", async () => {
  const { leader, runs } = await clusterWith("noLeader", { isForwarded: true });
  const { value } = await createClient(Topics, transportTo(leader.link)).touch({ value: "a b" });
  expect([value, runs.length]).toEqual(["1 2", 2]);
});

test("a handler that retries a command after an unknown outcome applies it once", async () => {
  const { leader, endpoints } = await startWordCluster({
    async afterCommands({ commands }, context) {
      await commands
        .add("b", { ...commandOptions(context), deadlineMs: 0.1 })
        .catch(() => commands.add("b", commandOptions(context)));
    },
  });
  await clientOf(endpoints).touch({ value: "a" });
  expect(await leader.replica.queries.words()).toEqual(["a", "b"]);
});

test("a handler's own error is final, and the handler gets the whole deadline", async () => {
  const deadlines: number[] = [];
  const { address } = await serve((router) =>
    router.rpc(Topics.method.touch, ({ value }, context) => {
      deadlines.push(context.timeoutMs() ?? 0);
      throw new ConnectError("no", Number(value));
    }),
  );
  const client = clientOf([address]);
  const codes = Object.values(Code).filter((code) => typeof code === "number" && code !== Code.Unavailable);
  for (const code of codes)
    expect(await errorOf(client.touch({ value: `${code}` }))).toMatchObject({
      code,
      rawMessage: "no",
      details: [],
    });
  expect(deadlines.map((ms) => ms > 30_000)).toEqual(codes.map(() => true));
});

test("a call leaves a node that has lost its leader", async () => {
  let isPartitioned = false;
  const nodes = await Promise.all(
    [0, 1].map(() => {
      let leaderId = 1n;
      return serve((router) =>
        router
          .rpc(RaftMetricsService.method.leader, () => ({ leaderId }))
          .rpc(Topics.method.touch, () => {
            if (isPartitioned) return { value: "done" };
            isPartitioned = true;
            leaderId = 0n;
            return new Promise<never>(() => {});
          }),
      );
    }),
  );
  expect((await clientOf(nodes.map(({ address }) => address)).touch({})).value).toBe("done");
});

const OWN_KEY = { "idempotency-key": "order-1" };

test.each<[string, Interceptor[], Record<string, string>]>([
  ["its caller", [], OWN_KEY],
  ["an interceptor", [(next) => (request) => next({ ...request, header: new Headers(OWN_KEY) })], {}],
  ["its caller, and an interceptor hangs", [() => () => new Promise(() => {})], OWN_KEY],
])(
  "a call that was never sent has an unknown outcome if its key is from %s",
  async (_, interceptors, headers) => {
    const { address, listener } = await serve(() => {});
    await listener.close();
    const client = clientOf([address], { interceptors, deadlineMs: 200 });
    const unary = await errorOf(client.touch({}, { headers }));
    const stream = await errorOf(client.watch({}, { headers })[Symbol.asyncIterator]().next());
    expect([errorDetail(unary)?.outcome, errorDetail(stream)?.outcome]).toEqual([UNKNOWN, UNKNOWN]);
  },
);

test("without a node, a call ends with its deadline, its signal or the transport", async () => {
  const { address, listener } = await serve(() => {});
  await listener.close();
  const client = clientOf([address]);
  const late = await errorOf(client.create({}, { timeoutMs: 500 }));
  expect([late.code, errorDetail(late)?.outcome]).toEqual([Code.DeadlineExceeded, NOT_APPLIED]);
  expect((await errorOf(client.create({}, { signal: AbortSignal.timeout(10) }))).code).toBe(Code.Canceled);
  const watch = (timeoutMs: number) =>
    errorOf(resumeStream(client.watch, {}, () => ({}), { timeoutMs }).next());
  expect((await watch(300)).code).toBe(Code.DeadlineExceeded);
  const open = [errorOf(client.touch({})), watch(0)];
  client.close();
  for (const error of await Promise.all(open)) expect(error.code).toBe(Code.Canceled);
});

test("a stream does not continue on a node that waits to be added, which may join another cluster", async () => {
  const [at = expect.fail()] = await addressesFor(1);
  const start = (id: bigint, members?: (typeof at)[]) =>
    startWords(
      { ...at, id },
      {
        members,
        routes: () => (router) =>
          router.rpc(Topics.method.watch, () => createAsyncIterable([{ value: `from node ${id}` }])),
      },
    );
  const first = await start(at.id, [at]);
  const transport = clusterTransport({ endpoints: [at.address], deadlineMs: 60_000 });
  onTestFinished(() => transport.close());
  const { watch } = createClient(Topics, transport);
  await first.node.leaderKnown({ deadlineMs: 60_000 });
  await drain(watch({}));
  // The client asks for the cluster's identity in the background, ahead of this call.
  await createClient(RaftMetricsService, transport).members({});
  await first.close();
  await start(2n);
  // On a busy host, the deadline can pass before the node has responded.
  const failure = async () => (await errorOf(drain(watch({}, { timeoutMs: 2_000 })))).message;
  await expect.poll(failure, { timeout: 60_000 }).toContain("another cluster");
});

test("calls reach the node that has their group", async () => {
  const members = await addressesFor(2);
  const hosts = await Promise.all(
    members.map((at) =>
      startHost(at, {
        group: () => ({
          stateMachine: () => new TextStateMachine(),
          routes: () => (router) => router.rpc(Topics.method.create, () => ({ value: `${at.id}` })),
        }),
      }),
    ),
  );
  await hosts[1]?.createGroup({ id: 7, members: members.slice(1) });
  const endpoints = members.map(({ address }) => address);
  expect((await clientOf(endpoints, { group: 7 }).create({})).value).toBe("2");
  const unknown = await errorOf(clientOf(endpoints, { group: 8 }).create({}));
  expect([unknown.code, errorDetail(unknown)?.reason]).toEqual([Code.NotFound, "unknownGroup"]);
  expect(() => clientOf(endpoints, { group: -1 })).toThrow("group must be");
});

test("calls use TLS and a token, and wrong credentials are not retried", async () => {
  const members = await addressesFor(1);
  const identity = createAuthority("ours").issue("node");
  const admin = createToken("operators", ["admin"]);
  const fileWith = (text: string): string => {
    const path = join(temporaryFolder(), "file");
    writeFileSync(path, text, { mode: 0o600 });
    return path;
  };
  for (const at of members) {
    await startWords(at, {
      members,
      tls: {
        certFile: fileWith(identity.cert),
        keyFile: fileWith(identity.key),
        caFile: fileWith(identity.ca),
        peerNames: ["node"],
      },
      access: { tokensFile: fileWith(tokenLines(admin).join("\n")) },
      routes: () => (router) => router.rpc(Topics.method.touch, (request) => request),
    });
  }
  const touch = (ca: string, token: string) =>
    clientOf(
      members.map(({ address }) => address),
      { tls: { ...identity, ca }, token },
    ).touch({ value: "a" });
  expect((await touch(identity.ca, admin.token)).value).toBe("a");
  expect((await errorOf(touch(identity.ca, "wrong"))).code).toBe(Code.Unauthenticated);
  const untrusted = await errorOf(touch(createAuthority("theirs").certificate, admin.token));
  expect(untrusted.message).toMatch(/failed_precondition.*untrusted CA/);
});
