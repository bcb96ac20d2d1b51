// Tests how the client handles node failures: failover, following the leader, safe retries, and the outcome that it reports when
// it gives up. Uses real HTTP/2, with scripted servers where the response matters and a real cluster otherwise.

import { Code, ConnectError, type ConnectRouter } from "@connectrpc/connect";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { PlacementError } from "../../../src/client/error.js";
import { ErrorDetailSchema } from "../../../src/gen/raftnode/common_pb.js";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { ERROR_TABLE } from "../../../src/protocol/connect-errors.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import type { ErrorReason } from "../../../src/raft/runtime/outcomes.js";
import { transportLimits } from "../../../src/raft/transport/limits.js";
import { listenHttp2 } from "../../../src/raft/transport/listeners.js";
import { PlacementClient, type PlacementClientOptions } from "../../../src/store/client/client.js";
import { createAuthority, type Identity } from "../../raft/transport/support/certificates.js";
import { clientOf } from "../../support/client.js";
import { failureOf } from "../../support/failure.js";
import { inSimulatedTime } from "../../support/simulated-time.js";
import { TestCluster } from "../cluster.js";

/** Starts a server whose `set` and `get` follow a script, and succeed after it ends. */
async function scripted(script: readonly (() => ConnectError)[] = [], tls?: Identity) {
  const calls: string[] = [];
  const next = <T>(name: string, response: T): T => {
    const step = script[calls.length];
    calls.push(name);
    if (step !== undefined) throw step();
    return response;
  };
  const routes = (router: ConnectRouter) => {
    router.service(KvService, {
      set: () => next("set", { revision: 7n }),
      get: () => next("get", { found: true }),
    });
  };
  const listener = await listenHttp2({
    host: "127.0.0.1",
    port: 0,
    routes,
    tls,
    logger: SILENT,
    shutdownGraceMs: 100,
  });
  onTestFinished(() => listener.close());
  return { calls, address: `127.0.0.1:${listener.address.port}` };
}

function failsWith(reason: ErrorReason, leaderAddress = "", retryAfterMs = 0): () => ConnectError {
  const { code, outcome } = ERROR_TABLE[reason];
  return () =>
    new ConnectError(`failed with ${reason}`, code, undefined, [
      { desc: ErrorDetailSchema, value: { reason, outcome, leaderAddress, retryAfterMs } },
    ]);
}

/** Creates a client that tries the endpoints in the given order. */
function orderedClient(
  endpoints: readonly string[],
  options: Partial<PlacementClientOptions> = {},
): PlacementClient {
  return clientOf(endpoints, { deadlineMs: 10_000, random: () => 0, ...options });
}

describe("retries", () => {
  test("a call fails at once if the advised delay would pass its deadline", async () => {
    const full = await scripted([failsWith("noSpace", "", 60_000)]);
    const failure = await failureOf(orderedClient([full.address]).set("k", "v"), PlacementError);
    expect(failure).toMatchObject({ reason: "noSpace", outcome: "notApplied" });
    expect(full.calls).toEqual(["set"]);
  });

  test("an unimplemented call is tried on each node once", async () => {
    const older = () =>
      scripted(Array(20).fill(() => new ConnectError("outcome unknown", Code.Unimplemented)));
    const [one, two] = [await older(), await older()];
    const failure = await failureOf(orderedClient([one.address, two.address]).set("k", "v"), PlacementError);
    expect(failure).toMatchObject({ reason: "unimplemented", outcome: "notApplied" });
    expect([one.calls, two.calls]).toEqual([["set"], ["set"]]);
    const newer = await scripted();
    expect(await orderedClient([one.address, newer.address]).set("k", "v")).toMatchObject({ revision: 7n });
  });

  test("a call fails fast when no node's certificate is trusted", async () => {
    const authority = createAuthority("theirs");
    const nodes = await Promise.all([1, 2].map((id) => scripted([], authority.issue(`node-${id}`))));
    const addresses = nodes.map(({ address }) => address);
    const ca = createAuthority("ours").certificate;
    const failure = await failureOf(
      orderedClient(addresses, { deadlineMs: 3_600_000, tls: { ca } }).get("k"),
      PlacementError,
    );
    expect(failure).toMatchObject({ reason: "unreachable", outcome: "notApplied" });
    expect(failure.message).toMatch(/its certificate is signed by an untrusted CA/);
  });

  test("a new watch fails when no node's certificate is trusted", async () => {
    const authority = createAuthority("theirs");
    const nodes = await Promise.all([1, 2].map((id) => scripted([], authority.issue(`node-${id}`))));
    const addresses = nodes.map(({ address }) => address);
    const ca = createAuthority("ours").certificate;
    const failure = await failureOf(
      orderedClient(addresses, { tls: { ca } }).watch({ key: "k" }).next(),
      PlacementError,
    );
    expect(failure).toMatchObject({ reason: "unreachable", outcome: "notApplied" });
    expect(failure.message).toMatch(/untrusted CA/);
  });

  test("follows a leader hint outside its endpoints, and keeps using that leader", async () => {
    const leader = await scripted();
    const first = await scripted([failsWith("notLeader", leader.address)]);
    const client = orderedClient([first.address]);
    await client.set("k", "v");
    await client.set("k", "v");
    expect([first.calls, leader.calls]).toEqual([["set"], ["set", "set"]]);
  });

  test("reports an unknown outcome if any attempt may have been applied", async () => {
    const first = await scripted([
      failsWith("outcomeUnknown"),
      ...Array.from({ length: 99 }, () => failsWith("noLeader")),
    ]);
    const client = orderedClient([first.address], { deadlineMs: 300 });
    const failure = await failureOf(
      inSimulatedTime(() => client.set("k", "v")),
      PlacementError,
    );
    expect(failure).toMatchObject({ reason: "noLeader", outcome: "unknown" });
    expect(failure.message).toMatch(
      /^the call did not succeed within 300 ms; last error: failed with noLeader/,
    );
  });
});

describe("unreachable nodes", () => {
  test("sends nothing while the token function throws, and calls it again later", async () => {
    const first = await scripted();
    let isSealed = true;
    const token = () => {
      if (isSealed) throw new Error("the vault is sealed");
      return "t0ken";
    };
    const client = orderedClient([first.address], { token });
    expect(
      await failureOf(
        inSimulatedTime(() => client.set("k", "v", { deadlineMs: 200 })),
        PlacementError,
      ),
    ).toMatchObject({
      reason: "unreachable",
      outcome: "notApplied",
      message: expect.stringContaining("the vault is sealed"),
    });
    expect(first.calls).toEqual([]);
    isSealed = false;
    await client.set("k", "v");
    expect(first.calls).toEqual(["set"]);
  });

  test("the constructor rejects malformed or missing endpoints", () => {
    expect(() => new PlacementClient({ endpoints: ["nowhere"] })).toThrow(
      'endpoint "nowhere" has no port: write host:port, as in 127.0.0.1:7001',
    );
    expect(() => new PlacementClient({ endpoints: [] })).toThrow("endpoints is empty");
    expect(() => new PlacementClient({ endpoints: "h:0" })).toThrow('endpoint "h:0" has port 0');
    expect(() => new PlacementClient({ endpoints: "h:1", deadlineMs: 0 })).toThrow("deadlineMs");
    expect(new PlacementClient({ endpoints: "h:1, h:2" }).endpoints).toEqual(["h:1", "h:2"]);
  });
});

describe("a cluster that loses nodes", () => {
  test("no write fails during a graceful stop of the leader", async () => {
    const cluster = await TestCluster.start(onTestFinished, 3);
    const leader = await cluster.leader();
    const others = [...cluster.addresses].filter(([id]) => id !== leader).map(([, address]) => address);
    const client = orderedClient(others, { deadlineMs: 20_000 });
    const stop = new AbortController();
    let acknowledged = 0;
    const writers = Array.from({ length: 8 }, async (_, writer) => {
      for (let number = 0; !stop.signal.aborted; number += 1) {
        await client.set(`${writer}-${number}`, "v");
        acknowledged += 1;
      }
    });
    await expect.poll(() => acknowledged).toBeGreaterThan(20);
    await cluster.stopNode(leader);
    const before = acknowledged;
    await expect.poll(() => acknowledged).toBeGreaterThan(before + 20);
    stop.abort();
    const outcomes = await Promise.allSettled(writers);
    expect(outcomes.filter(({ status }) => status === "rejected")).toEqual([]);
  });
});

test("an idle client releases its connection unless it is watching, and reconnects", async () => {
  let isWatched = false;
  const listener = await listenHttp2({
    host: "127.0.0.1",
    port: 0,
    limits: transportLimits({ maxConnections: 1 }),
    logger: SILENT,
    shutdownGraceMs: 100,
    routes: (router) =>
      router.service(KvService, {
        get: () => ({ found: true }),
        watch: async function* (_, { signal }) {
          isWatched = true;
          yield { revision: 1n };
          await new Promise((resolve) => signal.addEventListener("abort", resolve));
          isWatched = false;
        },
      }),
  });
  onTestFinished(() => listener.close());
  const address = `127.0.0.1:${listener.address.port}`;
  const first = orderedClient([address]);
  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout", "performance"] });
  onTestFinished(() => void vi.useRealTimers());
  const updates = first.watch({ key: "k" });
  await updates.next();
  await first.get("k");
  await vi.advanceTimersByTimeAsync(1_200_000);
  expect(isWatched).toBe(true);
  await updates.return(undefined);
  await vi.advanceTimersByTimeAsync(1_200_000);
  vi.useRealTimers();
  const second = orderedClient([address]);
  expect(await second.get("k")).toBeDefined();
  await second.close();
  expect(await first.get("k")).toBeDefined();
});
