// The leases of a database through real nodes: for `connectDatabase`, for curl, and with `authorize`.

import { once } from "node:events";
import { Code, ConnectError, type Interceptor } from "@connectrpc/connect";
import { expect, onTestFinished, test, vi } from "vitest";
import { whileActive } from "../../../examples/database/active-worker.js";
import * as registry from "../../../examples/database/registry.js";
import { type ClusterTransportOptions, connectDatabase, type LeaseRun } from "../../../src/client.js";
import type { EmbedMachineOptions, Machine } from "../../../src/index.js";
import { startCluster } from "../../support/nodes.js";
import { machine, workersRelease } from "../leases/workers.js";
import { PATIENT } from "./shop.js";

/** No lease with this TTL expires during a test. */
const ttlMs = 3_600_000;
const expose = { commands: ["join", "joinMany"], leases: ["workers", "seats"] } as const;
const REGISTRY = { commands: ["join"], leases: ["workers"] } as const;

async function start<M extends Machine>(
  options: Pick<EmbedMachineOptions<M>, "machine" | "expose" | "forwarding">,
  size = 1,
) {
  const { endpoints, replicas, replica } = await startCluster<M>(size, {
    ...options,
    clusterId: "workers",
    http: "127.0.0.1:0",
  });
  const connect = (own: Partial<ClusterTransportOptions> = {}) => {
    const db = connectDatabase<M>({ endpoints, clusterId: "workers", ...PATIENT, ...own });
    onTestFinished(() => db.close());
    return db;
  };
  /** Calls a follower, if there is one. */
  const post = async (method: string, body: object): Promise<unknown> => {
    const { httpAddress } = replicas.find(({ node }) => !node.isLeader) ?? replica;
    const response = await fetch(
      `http://127.0.0.1:${httpAddress?.port}/raftnode.v1.DatabaseService/${method}`,
      {
        method: "POST",
        headers: { "content-type": "application/json" },
        body: JSON.stringify(body),
      },
    );
    return response.json();
  };
  return { replica, db: connect(), connect, post };
}

test("a client holds and releases a lease, and gets the errors of a replica", async () => {
  const failing = workersRelease((name) => name === "stubborn" && expect.fail("a secret"));
  const { db, replica } = await start({ machine: failing, expose: { ...expose, leases: ["workers"] } });
  const hold = async (name: string, ttlMs: number) =>
    db.leases.workers.hold(name, await db.commands.join({ name, ttlMs }));
  await (await hold("w1", ttlMs)).release();
  expect(await replica.queries.ends()).toEqual(["w1 released"]);
  await expect(db.leases.workers.hold("w1", 1)).rejects.toMatchObject({
    name: "CommandRejected",
    code: "notFound",
  });
  await expect(hold("w2", Number.POSITIVE_INFINITY)).rejects.toMatchObject({
    code: "invalidArgument",
    message: expect.stringContaining("ttlMs"),
  });
  await expect((await hold("stubborn", ttlMs)).release()).rejects.toMatchObject({
    name: "CommandFailed",
    message: expect.not.stringContaining("secret"),
  });
  await expect(db.leases.seats.renew(["row", 0], 1)).rejects.toMatchObject({ code: Code.Unimplemented });
});

test("closing a client abandons its leases", async () => {
  const { db, replica } = await start({ machine, expose });
  const lease = await db.leases.workers.hold("w1", await db.commands.join({ name: "w1", ttlMs }));
  db.close();
  expect([lease.signal.aborted, lease.remainingMs]).toEqual([true, 0]);
  expect(await replica.queries.workers()).toEqual(["w1"]);
});

test("periodic renewals share requests, and one without a response is sent again", async () => {
  const { connect } = await start({ machine, expose });
  const batches: string[][] = [];
  const losingTheFirst: Interceptor = (next) => async (request) => {
    const batch: { row: { value: string } }[] = Reflect.get(request.message, "batch") ?? [];
    const keys = batch.map(({ row }) => row.value);
    if (keys.length > 0 && batches.push(keys) === 1) await new Promise(() => {});
    return next(request);
  };
  const db = connect({ interceptors: [losingTheFirst] });
  const epoch = await db.commands.joinMany(100);
  const leases = await Promise.all(
    Array.from({ length: 100 }, (_, seat) => db.leases.seats.hold(["row", seat], epoch)),
  );
  await expect.poll(() => new Set(batches.slice(1).flat()).size).toBe(100);
  expect(batches.length).toBeLessThan(100);
  expect(leases.filter(({ signal }) => signal.aborted)).toEqual([]);
});

test.each(["forward", "refuse"] as const)(
  "curl renews and releases on a follower with forwarding: %s",
  async (forwarding) => {
    const { db, post } = await start({ machine, expose, forwarding }, 2);
    const epoch = Number(await db.commands.join({ name: "w1", ttlMs }));
    const request = { name: "workers", lease: { key: "w1", epoch } };
    expect(await post("RenewLease", request)).toEqual({ ttlMs });
    expect(await post("ReleaseLease", request)).toEqual({});
    expect(await post("ReleaseLease", request)).toEqual({});
    expect(await post("RenewLease", request)).toMatchObject({ code: "not_found" });
  },
);

test("an invalid request is told what it lacks", async () => {
  const { post } = await start({ machine, expose });
  const lease = { key: "w1", epoch: 1 };
  const cases: readonly (readonly [object, string])[] = [
    [lease, "needs a lease"],
    [{ lease: { key: "w1" } }, "the epoch of a lease"],
    [{ lease: { key: { toString: 1 }, epoch: 1 } }, "the key of a lease"],
    [{ lease: { keyText: "w1", epoch: 1 } }, "invalid input"],
    [{ lease, batch: [lease] }, "either a lease"],
    [{ batch: Array(257).fill(lease) }, "up to 256"],
  ];
  for (const [fields, message] of cases) {
    const response = await post("RenewLease", { name: "workers", ...fields });
    expect(response).toMatchObject({ code: "invalid_argument", message: expect.stringContaining(message) });
  }
});

test("authorize decides each lease, and can replace its key but add no field", async () => {
  const { db, post, replica } = await start({
    machine,
    expose: {
      ...expose,
      authorize(call) {
        if (call.kind !== "lease") return true;
        const { key, epoch } = call.input;
        if (key === "me") return { input: { key: "own", epoch } };
        if (key === "tenant's") return { input: { key, epoch, tenant: "another" } };
        return call.name === "workers" && key === "own" && epoch === 7n;
      },
    },
  });
  for (const name of ["own", "other", "tenant's"]) await db.commands.join({ name, epoch: 7, ttlMs });
  const batch = ["other", "own", "tenant's", "me"].map((key) => ({ key, epoch: 7 }));
  expect(await post("RenewLease", { name: "workers", batch })).toEqual({ batchTtlMs: [0, ttlMs, 0, ttlMs] });
  await expect(db.leases.workers.hold("other", 7)).rejects.toMatchObject({ code: Code.PermissionDenied });
  for (const lease of batch) await post("ReleaseLease", { name: "workers", lease });
  expect(await replica.queries.ends()).toEqual(["own released"]);
});

/** Collects the process warnings of `whileHeld`. */
function recordWarnings(): string[] {
  const warnings: string[] = [];
  const record = ({ message }: Error): void => void (message.includes("whileHeld") && warnings.push(message));
  process.on("warning", record);
  onTestFinished(() => void process.off("warning", record));
  return warnings;
}

test("closing a client rejects whileHeld after the work, without a release or a warning", async () => {
  const { db, replica } = await start({
    machine: registry.machine,
    expose: { ...REGISTRY, views: { alive: {} } },
  });
  const warnings = recordWarnings();
  const epoch = await db.commands.join({ name: "w1", address: "a" });
  const work = vi.fn(async ({ signal }: LeaseRun) => {
    db.close();
    await db.views.alive(undefined, { signal });
  });
  for (const _ of ["during the work", "before the call"])
    await expect(db.leases.workers.whileHeld("w1", epoch, work)).rejects.toMatchObject({
      code: "nodeStopped",
    });
  expect((await replica.views.alive()).tables.workers.has("w1")).toBe(true);
  expect([work.mock.calls.length, warnings]).toEqual([1, []]);
});

test("whileHeld of a client releases although its stopped work throws an object without a prototype", async () => {
  const { db, replica } = await start({ machine: registry.machine, expose: REGISTRY });
  const warnings = recordWarnings();
  const stop = new AbortController();
  const work = (): never => {
    stop.abort();
    throw Object.create(null);
  };
  const epoch = await db.commands.join({ name: "w1", address: "a" });
  await db.leases.workers.whileHeld("w1", epoch, work, { signal: stop.signal });
  expect([(await replica.views.alive()).tables.workers.size, warnings.length]).toEqual([0, 1]);
});

test.each([
  ["waits out a proxy without a node", Code.Unimplemented, undefined],
  ["waits out a hook that cannot decide", Code.Unavailable, undefined],
  ["rejects when the hook refuses", Code.PermissionDenied, Code.PermissionDenied],
])("whileHeld of a client %s", async (_, code, result) => {
  let isFailing = false;
  const fail = (by: "proxy" | "hook"): true => {
    if (isFailing && (by === "proxy") === (code === Code.Unimplemented)) throw new ConnectError("no", code);
    return true;
  };
  const { connect } = await start({ machine, expose: { ...expose, authorize: () => fail("hook") } });
  const proxy: Interceptor = (next) => async (request) => fail("proxy") && next(request);
  const db = connect({ interceptors: [proxy] });
  const epoch = await db.commands.join({ name: "w1", ttlMs });
  await db.leases.workers.renew("w1", epoch);
  const warnings = recordWarnings();
  isFailing = true;
  const call = db.leases.workers.whileHeld("w1", epoch, () => {}).catch((error: ConnectError) => error.code);
  if (result === undefined) {
    await expect.poll(() => warnings).toEqual([expect.stringContaining("keeps trying")]);
    isFailing = false;
  }
  expect(await call).toBe(result);
});

test.each([
  ["runs its work again after an outage", Code.Unavailable, 2, undefined],
  ["rejects with a refusal in its work", Code.PermissionDenied, 1, Code.PermissionDenied],
  ["rejects with a NotFound in its work", Code.NotFound, 1, Code.NotFound],
])("whileHeld of a client %s", async (_, code, runs, result) => {
  const authorize = vi.fn((): boolean => true);
  const { db } = await start({ machine, expose: { ...expose, authorize } });
  const epoch = await db.commands.join({ name: "w1", ttlMs });
  const work = vi.fn(async (): Promise<void> => {});
  work.mockImplementationOnce(async () => {
    authorize.mockImplementation(() => {
      throw new ConnectError("no", code);
    });
    await db.commands.join({ name: "w2", ttlMs }).finally(() => authorize.mockReturnValue(true));
  });
  const outcome = await db.leases.workers
    .whileHeld("w1", epoch, work)
    .catch((error: ConnectError) => error.code);
  expect([work.mock.calls.length, outcome]).toEqual([runs, result]);
});

test("whileHeld of a client releases its lease if its work cannot reach another service", async () => {
  const { db } = await start({ machine, expose });
  const epoch = await db.commands.join({ name: "w1", ttlMs });
  const error = new ConnectError("the other service is down", Code.Unavailable);
  await expect(db.leases.workers.whileHeld("w1", epoch, () => Promise.reject(error))).rejects.toBe(error);
  await expect(db.leases.workers.renew("w1", epoch)).rejects.toMatchObject({ code: "notFound" });
});

test("whileHeld of a client rejects if no node lists the table", async () => {
  const { db } = await start({ machine, expose: { leases: ["workers"] } });
  const call = db.leases.seats.whileHeld(["row", 0], 1, () => {});
  await expect(call).rejects.toMatchObject({ code: Code.Unimplemented });
});

test("the manual's active worker hands over when it stops", async () => {
  const { db, replica } = await start({ machine: registry.machine, expose: REGISTRY });
  const events: string[] = [];
  const candidate = (address: string) => {
    const stop = new AbortController();
    const work = async ({ signal }: LeaseRun): Promise<void> => {
      events.push(`${address} starts`);
      await once(signal, "abort");
      events.push(`${address} ends`);
    };
    const running = whileActive(db, address, work, stop.signal);
    return (): Promise<void> => {
      stop.abort();
      return running;
    };
  };
  const stopFirst = candidate("a");
  await expect.poll(() => events).toEqual(["a starts"]);
  const stopSecond = candidate("b");
  await stopFirst();
  await expect.poll(() => events).toEqual(["a starts", "a ends", "b starts"]);
  await stopSecond();
  expect((await replica.views.alive()).tables.workers.size).toBe(0);
});
