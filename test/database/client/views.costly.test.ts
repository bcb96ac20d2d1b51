// Remote views in simulated time: how they choose and leave nodes, catch up, and stay authorized.

import { inspect } from "node:util";
import { Code, ConnectError, createClient, type Interceptor } from "@connectrpc/connect";
import { describe, expect, test, vi } from "vitest";
import { z } from "zod";
import { DatabaseService } from "../../../src/gen/raftnode/database_pb.js";
import {
  type Authorization,
  defineDatabase,
  RaftNodeError,
  type RemoteCall,
  table,
} from "../../../src/index.js";
import { MessageType } from "../../../src/raft/core/index.js";
import { outOfMemory, tooLarge } from "../../../src/rpc/calls/call.js";
import { delay } from "../../../src/util/delay.js";
import { systemClock } from "../../../src/util/system-clock.js";
import { ProgressTimes } from "../../support/progress-times.js";
import { idsIn, type Job, jobsRelease, MINE, type machine, stepsOf } from "./jobs.js";
import { simulatedNodes } from "./simulated-nodes.js";

const MINUTE_MS = 60_000;
const REQUEST = { name: "ofWorker", argument: { case: "inputText", value: "7" } } as const;

test.each(
  ["program", "page"].flatMap((client) => ["crashed", "frozen", "cut off"].map((fault) => [client, fault])),
)(
  "the view of a %s leaves a node that is %s within 10 seconds, and yields what it has missed",
  async (client, fault) => {
    const { cluster, frozen, open, write, advance, run, streams } = await simulatedNodes();
    await write(["kept", MINE], ["changed", MINE], ["deleted", MINE], ["moved", MINE]);
    const view = await open({ isBrowser: client === "page" });
    const [next, [id = 0]] = [await stepsOf(view), streams()];
    if (fault === "crashed") cluster.crash(id);
    else if (fault === "frozen") frozen.add(id);
    else cluster.partition([id]);
    await advance(10_000, () => !view.isConnected);
    expect([view.isConnected, view.tables.jobs.size]).toEqual([false, 4]);
    await write(["changed", { ...MINE, data: 1 }], ["deleted"], ["moved", { worker: 8 }], ["new", MINE]);
    expect(await run(next(), 2_000)).toEqual(["+new", "-deleted", "-moved", "~changed"]);
    expect([view.isConnected, idsIn(view)]).toEqual([true, ["changed", "kept", "new"]]);
  },
);

test("many views get their progress at different times, and all end within 10 seconds of a partition", async () => {
  const { cluster, to, advance, run } = await simulatedNodes();
  await cluster.leader();
  const times = new ProgressTimes(() => cluster.now);
  const client = createClient(DatabaseService, to(1));
  const streams = Promise.allSettled(Array.from({ length: 200 }, () => times.follow(client.view(REQUEST))));
  await advance(10_000, () => times.countAfter(0) === 200);
  const loadedMs = cluster.now;
  await advance(8_000);
  expect(times.longestWaitMs).toBeLessThanOrEqual(4_000);
  expect(times.largestBurstAfter(loadedMs)).toBeLessThanOrEqual(20);
  expect(times.countAfter(loadedMs)).toBe(400);
  cluster.partition([1]);
  expect(await run(streams, 10_000)).toMatchObject(Array(200).fill({ status: "rejected" }));
});

test("a view warns once of each outage that lasts for its deadline, and names the cause", async () => {
  const { cluster, connect, advance, run, warnings } = await simulatedNodes();
  const view = await run(connect().views.ofWorker(7, { deadlineMs: 15_000 }));
  const counts: number[] = [];
  for (const outageMs of [1_000, 35_000, 16_000]) {
    for (const id of [1, 2, 3]) cluster.crash(id);
    await advance(outageMs);
    for (const id of [1, 2, 3]) await cluster.restart(id);
    await run(view.sync());
    counts.push(warnings.length);
  }
  view.close();
  await advance(16_000);
  expect([...counts, warnings.length]).toEqual([0, 1, 2, 2]);
  expect(warnings[0]).toMatch(/view ofWorker has been disconnected for 15000 ms.*refused/);
});

test("views spread over the nodes, and make no calls while they are idle", async () => {
  const { connect, calls, advance, run, streams } = await simulatedNodes();
  const db = connect();
  const views = await run(Promise.all(Array.from({ length: 15 }, (_, id) => db.views.ofWorker(id))));
  expect(new Set(streams()).size).toBe(3);
  calls.length = 0;
  await advance(20_000);
  expect([calls, views.every(({ isConnected }) => isConnected)]).toEqual([[], true]);
});

test("a view leaves a node that freezes during a load, however long the cluster was down before", async () => {
  const { frozen, open, write, advance, run, streams } = await simulatedNodes();
  let loads = 0;
  const freezing: Interceptor = (next) => async (request) => {
    const response = await next(request);
    if (request.stream && ++loads === 2) frozen.add(streams().at(-1) ?? 0);
    return response;
  };
  const view = await open({ interceptors: [freezing] });
  for (const id of [1, 2, 3]) frozen.add(id);
  await write(["a", { ...MINE, data: "x".repeat(70_000) }], ["b", MINE]);
  await advance(MINUTE_MS);
  frozen.clear();
  await advance(MINUTE_MS, () => loads === 2);
  await run(view.sync({ deadlineMs: 15_000 }));
  expect([idsIn(view), loads]).toEqual([["a", "b"], 3]);
});

test("a view spends only its deadline on each frozen node to which a proxy sends it", async () => {
  const { frozen, open, write, run, streams } = await simulatedNodes();
  const view = await open({ proxy: (method) => (method === "View" && streams().length < 3 ? 1 : 2) });
  const next = await stepsOf(view);
  frozen.add(1);
  await write(["a", MINE]);
  expect([await run(next(), 32_000), streams()]).toEqual([["+a"], [1, 1, 1, 2]]);
});

test("a view loads although a row takes 20 seconds on a slow link", async () => {
  const { connect, write, run } = await simulatedNodes();
  const slow: Interceptor = (next) => async (request) => {
    const response = await next(request);
    if (!response.stream) return response;
    const message = (async function* () {
      for await (const each of response.message) {
        await delay(systemClock, Object(each).rowsText.length / 5, request.signal);
        yield each;
      }
    })();
    return { ...response, message };
  };
  await write(["a", { ...MINE, data: "x".repeat(100_000) }]);
  const opening = connect({ interceptors: [slow] }).views.ofWorker(7, { deadlineMs: MINUTE_MS / 2 });
  expect(idsIn(await run(opening))).toEqual(["a"]);
});

test.each([
  { interruptions: 5, afterRows: true, outcome: { tables: expect.anything() }, loads: 6 },
  { interruptions: 6, afterRows: true, outcome: { code: "noLeader" }, loads: 6 },
  { interruptions: 1, afterRows: false, outcome: { code: "noLeader" }, loads: 1 },
])(
  "a load gets a new deadline up to five times if it has made progress ($interruptions interruptions, rows: $afterRows)",
  async ({ interruptions, afterRows, outcome, loads }) => {
    const { connect, write, run } = await simulatedNodes();
    let begun = 0;
    const interrupting: Interceptor = (next) => async (request) => {
      const response = await next(request);
      if (!response.stream || ++begun > interruptions) return response;
      const message = (async function* () {
        for await (const each of response.message) {
          yield Object.assign(each, { isComplete: false }, afterRows ? {} : { rowsText: "[]" });
          if (afterRows && Object(each).rowsText.length < 1_000) continue;
          await delay(systemClock, 6_000, request.signal);
          throw new ConnectError("the connection was lost", Code.Unavailable);
        }
      })();
      return { ...response, message };
    };
    await write(["a", { ...MINE, data: "x".repeat(1_000) }]);
    const opening = connect({ interceptors: [interrupting] }).views.ofWorker(7, { deadlineMs: 1_000 });
    expect(await run(opening.catch((error: unknown) => error))).toMatchObject(outcome);
    expect(begun).toBe(loads);
  },
);

describe("sync", () => {
  const passing: Interceptor = (next) => (request) => next(request);

  test.each([
    ["directly", {}, 500],
    ["through an interceptor", { interceptors: [passing] }, 500],
    [
      "through a proxy that picks another node",
      { proxy: (method: string) => (method === "View" ? 1 : 2) },
      4_500,
    ],
  ])("reaches the last command %s, and loads nothing", async (_, client, limitMs) => {
    const { cluster, open, write, run, streams } = await simulatedNodes();
    const view = await open(client);
    for (const worker of [8, 7, 8, 8, 8]) {
      await write(["a", { worker }]);
      const { commit } = (await cluster.leader()).raft;
      await run(view.sync(), limitMs);
      expect([view.index >= commit, view.tables.jobs.has("a")]).toEqual([true, worker === 7]);
    }
    expect(streams()).toHaveLength(1);
  });

  test("is prompt on a former leader that refuses to forward", async () => {
    const { cluster, open, write, run } = await simulatedNodes({ forwarding: "refuse" });
    const view = await open();
    await cluster.run((await cluster.leader()).raft.transferLeadership());
    await write(["a", { worker: 8 }]);
    await expect(run(view.sync(), 1_000)).resolves.toBeUndefined();
  });

  test("waits for a disconnected view, up to its deadline or its signal", async () => {
    const { cluster, open, write, advance, run } = await simulatedNodes();
    const view = await open();
    for (const id of [1, 2, 3]) cluster.crash(id);
    await advance(1_000);
    const controller = new AbortController();
    const [patient, cancelled] = [view.sync({ deadlineMs: MINUTE_MS }), view.sync(controller)];
    controller.abort();
    await expect(cancelled).rejects.toMatchObject({ code: "aborted" });
    await expect(run(view.sync({ deadlineMs: 25_000 }))).rejects.toThrow(/did not catch up.*refused/);
    for (const id of [1, 2]) await cluster.restart(id);
    await write(["a", MINE]);
    await run(patient);
    expect(idsIn(view)).toEqual(["a"]);
  });
});

describe("an opening", () => {
  test.each([
    ["an input that the schema refuses", JSON.parse('"7"'), "invalidArgument"],
    ["a view that throws", -1, Code.Internal],
  ])("fails at once for %s", async (_, input, code) => {
    const { connect, run } = await simulatedNodes();
    const message = expect.not.stringContaining("secret");
    await expect(run(connect().views.ofWorker(input), 1_000)).rejects.toMatchObject({ code, message });
  });

  test.each(["frozen", "cut off"])("passes a node that is %s", async (fault) => {
    const { cluster, frozen, connect, run, streams } = await simulatedNodes();
    if (fault === "frozen") frozen.add(1);
    else cluster.partition([1]);
    await run(Promise.all(Array.from({ length: 10 }, () => connect().views.ofWorker(7))));
    expect(streams()).toContain(1);
  });

  test("asks each node once if the hooks of some are unavailable", async () => {
    const outage = new ConnectError("the sessions are down", Code.Unavailable);
    const { open, calls, streams } = await simulatedNodes({
      expose: (id) => ({ authorize: () => id === 3 || Promise.reject(outage) }),
    });
    for (let opening = 0; opening < 10; opening += 1) {
      calls.length = 0;
      (await open()).close();
      expect(streams()).toEqual([...new Set(streams())]);
    }
  });

  test("without a deadline outlasts an outage", async () => {
    const { cluster, connect, advance, run } = await simulatedNodes();
    for (const id of [1, 2, 3]) cluster.crash(id);
    const opening = connect().views.ofWorker(7, { deadlineMs: Number.POSITIVE_INFINITY });
    await advance(MINUTE_MS / 2);
    for (const id of [1, 2]) await cluster.restart(id);
    expect((await run(opening)).isConnected).toBe(true);
  });

  test("fails with the code of a query if the nodes are full", async () => {
    const { connect, run } = await simulatedNodes({
      expose: () => ({ authorize: () => Promise.reject(new RaftNodeError("inboxFull", "too many")) }),
    });
    for (const deadlineMs of [undefined, 1_000]) {
      const refusal = { code: "inboxFull", message: expect.stringContaining("too many") };
      await expect(run(connect().views.ofWorker(7, { deadlineMs }))).rejects.toMatchObject(refusal);
    }
  });

  test("skips the nodes that lack the view, waits for one that is down, and fails when all lack it", async () => {
    let serving = 3;
    const { cluster, open, advance, run } = await simulatedNodes({
      expose: (id) => (id === serving ? {} : { views: {} }),
    });
    const view = await open();
    const next = await stepsOf(view);
    cluster.crash(3);
    await advance(MINUTE_MS / 2);
    await cluster.restart(3);
    await run(view.sync());
    serving = 0;
    await cluster.restart(3);
    const absent = { code: Code.Unimplemented, message: expect.stringContaining("option expose") };
    await expect(run(next())).rejects.toMatchObject(absent);
    await expect(open()).rejects.toMatchObject(absent);
  });

  test("skips the nodes that lack the view behind a proxy", async () => {
    const { open, streams } = await simulatedNodes({ expose: (id) => (id === 3 ? {} : { views: {} }) });
    await open({ proxy: () => (streams().length % 3) + 1 });
    expect(streams()).toEqual([1, 2, 3]);
  });

  test("of a page leaves the turns of a proxy to its streams", async () => {
    const { open } = await simulatedNodes({ expose: (id) => (id === 1 ? {} : { views: {} }) });
    let turn = 0;
    expect((await open({ isBrowser: true, proxy: () => (turn++ % 2) + 1 })).isConnected).toBe(true);
  });

  test("waits for an unfinished index", async () => {
    const upgradeFrom = defineDatabase({
      tables: { jobs: table<string, Job>() },
      commands: { write: { input: z.unknown(), apply: ({ jobs }) => jobs.put("a", MINE) } },
    });
    const { cluster, connect, write, run } = await simulatedNodes({ upgradeFrom });
    await write();
    await expect(cluster.node(1).views.ofWorker(7)).rejects.toThrow("earlier release");
    const follower = ((await cluster.leader()).id % 3n) + 1n;
    await cluster.tick(10);
    // Reads still succeed, but no entry can build the index.
    cluster.network.filter = ({ msgType }) => msgType !== MessageType.MsgAppend;
    await cluster.upgrade(follower);
    await cluster.tick(10);
    const { views } = connect();
    const patient = views.ofWorker(7, { deadlineMs: MINUTE_MS });
    for (const deadlineMs of [2_000, 2_000, 8_000])
      await expect(run(views.ofWorker(7, { deadlineMs }))).rejects.toThrow("index");
    cluster.heal();
    for (const id of [1n, 2n, 3n]) if (id !== follower) await cluster.upgrade(id);
    expect(idsIn(await run(patient))).toEqual(["a"]);
  });
});

test.each([
  ["refuses its input", z.number().max(1), "invalidArgument"],
  ["throws", z.number().transform(() => -1), Code.Internal],
])("a view avoids the nodes whose new release %s, until all have that release", async (_, input, code) => {
  const faulty = new Set<number>();
  const { cluster, open, advance, run, streams } = await simulatedNodes({
    expose: (id) => (faulty.has(id) ? { views: { ofWorker: { input } } } : {}),
  });
  const view = await open();
  const [next, [sound = 0]] = [await stepsOf(view), streams()];
  const deploy = (id: number): Promise<unknown> => {
    faulty.add(id);
    return cluster.restart(id);
  };
  for (const id of [1, 2, 3]) if (id !== sound) await deploy(id);
  cluster.crash(sound);
  await advance(MINUTE_MS / 2);
  await cluster.restart(sound);
  await run(view.sync());
  await deploy(sound);
  await expect(run(next(), 2 * MINUTE_MS)).rejects.toMatchObject({ code });
});

test("a view returns to a node that has refused it while the hooks of the others hang", async () => {
  let hookOf = (_id: number): Promise<boolean> => Promise.resolve(true);
  const { open, advance, run } = await simulatedNodes({ expose: (id) => ({ authorize: () => hookOf(id) }) });
  const view = await open();
  const outage = new ConnectError("the sessions are down", Code.Unavailable);
  hookOf = (id) => (id === 3 ? Promise.reject(outage) : new Promise(() => {}));
  await advance(1.5 * MINUTE_MS);
  hookOf = (id) => (id === 3 ? Promise.resolve(true) : new Promise(() => {}));
  await expect(run(view.sync({ deadlineMs: 30_000 }))).resolves.toBeUndefined();
});

test("a view behind a proxy outlasts a wrong release that is rolled back within a minute", async () => {
  let input = z.number();
  const { cluster, open, advance, run } = await simulatedNodes({
    expose: () => ({ views: { ofWorker: { input } } }),
  });
  const view = await open({ proxy: () => 1 });
  input = z.number().max(1);
  await cluster.restart(1);
  await advance(50_000);
  input = z.number();
  await cluster.restart(1);
  await expect(run(view.sync())).resolves.toBeUndefined();
});

test("a view gets the writes of a backfill", async () => {
  const raising = jobsRelease({
    raise: { table: "jobs", apply: ({ jobs }, [id, { worker }]) => jobs.put(id, { worker: worker + 1 }) },
  });
  const releases = { machine: raising, upgradeFrom: jobsRelease() };
  const { cluster, open, write, run, streams } = await simulatedNodes(releases);
  await write(["leaves", MINE], ["enters", { worker: 6 }]);
  for (const id of [1, 2]) await cluster.upgrade(id);
  await cluster.leader();
  const next = await stepsOf(await open({ proxy: () => 1 }));
  await cluster.upgrade(3);
  expect([await run(next()), streams()]).toEqual([["+enters", "-leaves"], [1]]);
});

test.each([
  ["continues", "its node has no memory", outOfMemory()],
  ["continues", "a proxy limits its rate", new ConnectError("slow down", Code.ResourceExhausted)],
  ["continues", "a proxy sends nonsense", new ConnectError("protocol error", Code.InvalidArgument)],
  ["continues", "an interceptor throws", new Error("no token yet")],
  ["ends", "a row is too large", tooLarge("writeMaxBytes", 1)],
  ["ends", "its token is unknown", new ConnectError("unknown token", Code.Unauthenticated)],
])("a view %s if, when it opens again, %s", async (fate, _, error) => {
  const { cluster, open, advance, run, streams } = await simulatedNodes();
  const errors = [undefined, error, error];
  const failing: Interceptor = (next) => (request) => {
    const failure = errors.shift();
    return failure === undefined ? next(request) : Promise.reject(failure);
  };
  const view = await open({ interceptors: [failing] });
  await cluster.restart(streams()[0] ?? 0);
  await advance(3_000);
  if (fate === "continues") await run(view.sync());
  else expect(() => view.tables).toThrow(ConnectError.from(error).rawMessage);
});

describe("with authorize", () => {
  /** The hook gives each caller the worker that `workers` has for its header. */
  async function guarded() {
    const workers = new Map([["first", 1]]);
    const session = { header: "first" };
    const authorize = vi.fn(({ headers }: RemoteCall<typeof machine>): Authorization | Promise<never> => {
      const input = workers.get(headers.get("session") ?? "");
      return input !== undefined && { input };
    });
    const withSession: Interceptor = (next) => (request) => {
      request.header.set("session", session.header);
      return next(request);
    };
    const nodes = await simulatedNodes({ expose: () => ({ authorize }) });
    await nodes.write(["one", { worker: 1 }], ["two", { worker: 2 }], ["secret", MINE]);
    const view = await nodes.open({ interceptors: [withSession] });
    return { ...nodes, workers, session, authorize, view, next: await stepsOf(view) };
  }

  test("nothing outside the hook's selection is sent", async () => {
    const { view, authorize, write, run, next, responses } = await guarded();
    expect(authorize.mock.calls).toMatchObject([[{ kind: "view", name: "ofWorker", input: 7 }]]);
    await write(
      ["secret 2", { worker: 1 }],
      ["secret 2", MINE],
      ["secret"],
      ["one", { ...MINE, data: "secret" }],
    );
    await run(view.sync());
    expect(await next()).toEqual(["-one"]);
    expect(inspect(responses).match(/one|two|secret/g)).toEqual(["one", "one"]);
  });

  test("a view keeps its stream while the hook agrees, and follows a new selection within a minute", async () => {
    const { workers, authorize, advance, run, next, streams } = await guarded();
    await advance(MINUTE_MS);
    expect([authorize.mock.calls.length, streams().length]).toEqual([2, 1]);
    workers.set("first", 2);
    expect(await run(next(), MINUTE_MS)).toEqual(["+two", "-one"]);
  });

  test("only a refusal of fresh headers is final", async () => {
    const { view, workers, session, advance, run, next, streams } = await guarded();
    workers.set("renewed", 1).delete("first");
    session.header = "renewed";
    await advance(MINUTE_MS);
    expect([view.isConnected, streams().length]).toEqual([true, 2]);
    workers.clear();
    await expect(run(next(), MINUTE_MS)).rejects.toMatchObject({ code: Code.PermissionDenied });
    expect(() => view.tables).toThrow("may not run the view");
  });

  test("a view gets no rows while the hook is unavailable, and then continues", async () => {
    const { view, authorize, write, advance, run, next } = await guarded();
    authorize.mockRejectedValue(new ConnectError("the sessions are down", Code.Unavailable));
    await advance(MINUTE_MS);
    await write(["new", { worker: 1 }]);
    await expect(run(view.sync({ deadlineMs: 30_000 }))).rejects.toThrow("the sessions are down");
    expect([view.isConnected, idsIn(view)]).toEqual([false, ["one"]]);
    authorize.mockReturnValue({ input: 1 });
    expect(await run(next())).toEqual(["+new"]);
  });

  test("an unavailable hook is asked only every few seconds, also while a node is down", async () => {
    const { cluster, authorize, advance, streams } = await guarded();
    authorize.mockRejectedValue(new ConnectError("the sessions are down", Code.Unavailable));
    cluster.crash(streams()[0] ?? 0);
    await advance(20_000);
    expect(authorize.mock.calls.length).toBeLessThan(20);
    expect(authorize.mock.calls.length).toBeGreaterThan(4);
  });

  test("a refusal is final even while a node is down", async () => {
    const { cluster, workers, run, next, streams } = await guarded();
    workers.clear();
    cluster.crash(streams()[0] ?? 0);
    await expect(run(next(), 5_000)).rejects.toMatchObject({ code: Code.PermissionDenied });
  });

  test("a stream ends within a minute if the hook hangs", async () => {
    const { view, authorize, advance, run } = await guarded();
    authorize.mockReturnValueOnce(new Promise<never>(() => {}));
    await advance(MINUTE_MS, () => !view.isConnected);
    expect(view.isConnected).toBe(false);
    await run(view.sync());
  });

  test("the hook is not asked about a stalled reader that has left", async () => {
    const { view, authorize, to, advance, run } = await guarded();
    const reader = new AbortController();
    const options = { signal: reader.signal, headers: { session: "first" } };
    await run(createClient(DatabaseService, to(1)).view(REQUEST, options)[Symbol.asyncIterator]().next());
    reader.abort();
    view.close();
    await advance(MINUTE_MS);
    expect(authorize).toHaveBeenCalledTimes(2);
  });
});
