// Serves DatabaseService from the nodes of a test cluster, without sockets. Clients run on fake timers, in step with the cluster.

import {
  Code,
  ConnectError,
  createRouterTransport,
  type Interceptor,
  type Transport,
} from "@connectrpc/connect";
import { expect, onTestFinished, vi } from "vitest";
import { FailoverTransport } from "../../../src/client/cluster/failover-transport.js";
import type { ClusterTransportOptions } from "../../../src/client/cluster/options.js";
import { remoteDatabase } from "../../../src/database/client/remote-database.js";
import { ViewStreams } from "../../../src/database/replica/view-streams.js";
import { databaseRoutes } from "../../../src/database/server/exposed/database-service.js";
import { checkExposure } from "../../../src/database/server/exposed/exposure.js";
import { RaftMetricsService } from "../../../src/gen/raftnode/metrics_pb.js";
import type { ExposeConfig, Machine } from "../../../src/index.js";
import type { Forwarding } from "../../../src/raft/routing/leader-router.js";
import { LocalClient } from "../../../src/raft/routing/local-client.js";
import { DEFAULT_CALL_BUDGET } from "../../../src/raft/routing/request.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { LeaderCalls } from "../../../src/server/services/leader/leader-calls.js";
import { addressOf } from "../../../src/testing/cluster/world.js";
import { Random } from "../../../src/testing/time/random.js";
import { type TestReplica, testCluster } from "../../../src/testing.js";
import { untilAborted } from "../../../src/util/until-aborted.js";
import { SIMULATED_TIMERS } from "../../support/simulated-time.js";
import { expose, machine, type Write } from "./jobs.js";
import { collectViewWarnings } from "./view-warnings.js";

const TICK_MS = 100;
const ADDRESSES = [1n, 2n, 3n].map(addressOf);

interface NodeOptions {
  /** It is called whenever a node starts. */
  readonly expose?: (id: number) => ExposeConfig<typeof machine>;
  readonly forwarding?: Forwarding;
  readonly machine?: typeof machine;
  readonly upgradeFrom?: Machine;
}

interface ClientOptions extends Partial<ClusterTransportOptions> {
  readonly isBrowser?: boolean;
  /** Gives the client one endpoint, which passes each call to the node that this function returns. */
  readonly proxy?: (method: string) => number;
}

export async function simulatedNodes(options: NodeOptions = {}) {
  vi.useFakeTimers(SIMULATED_TIMERS);
  const random = new Random(1);
  const jitter = vi.spyOn(Math, "random").mockImplementation(() => random.float());
  const transports = new Map<number, Transport>();
  const calls: { readonly id: number; readonly method: string }[] = [];
  const responses: unknown[] = [];
  /** These nodes no longer respond to clients. */
  const frozen = new Set<number>();
  const linkTo =
    (id: number): Interceptor =>
    (next) =>
    async (request) => {
      const { signal, method } = request;
      const pass = async (): Promise<void> => {
        if (frozen.has(id) && !signal.aborted)
          await new Promise((end) => signal.addEventListener("abort", end));
        signal.throwIfAborted();
      };
      calls.push({ id, method: method.name });
      await pass();
      if (cluster.nodes.every((node) => Number(node.id) !== id))
        throw new ConnectError("the connection was refused", Code.Unavailable);
      const response = await next(request);
      if (!response.stream) return response;
      const message = (async function* () {
        for await (const each of untilAborted(response.message, signal)) {
          await pass();
          responses.push(each);
          yield each;
        }
        signal.throwIfAborted();
      })();
      return { ...response, message };
    };
  const cluster = await testCluster({
    machine: options.machine ?? machine,
    upgradeFrom: options.upgradeFrom,
    logger: SILENT,
    onOpen: (node): void =>
      void transports.set(Number(node.id), serve(node, options, linkTo(Number(node.id)))),
  });
  onTestFinished(async () => {
    await cluster.close();
    jitter.mockRestore();
    vi.useRealTimers();
  });
  const to = (id: number): Transport => transports.get(id) ?? expect.fail();

  /** Advances the time until the condition holds, or for `limitMs`. */
  async function advance(limitMs: number, condition = (): boolean => false): Promise<void> {
    for (let ms = 0; ms < limitMs && !condition(); ms += TICK_MS) {
      await cluster.tick();
      await vi.advanceTimersByTimeAsync(TICK_MS);
    }
  }

  async function run<T>(work: Promise<T>, limitMs = 60_000): Promise<T> {
    let isSettled = false;
    void Promise.allSettled([work]).then(() => {
      isSettled = true;
    });
    await advance(limitMs, () => isSettled);
    return isSettled ? work : expect.fail(`the promise is still pending after ${limitMs} ms`);
  }

  function connect({ proxy, isBrowser = false, ...own }: ClientOptions = {}) {
    const dial = (endpoint: string): Transport => {
      const pick = (method: string): Transport => to(proxy?.(method) ?? ADDRESSES.indexOf(endpoint) + 1);
      return {
        unary: (method, ...rest) => pick(method.name).unary(method, ...rest),
        stream: (method, ...rest) => pick(method.name).stream(method, ...rest),
      };
    };
    const endpoints = proxy === undefined ? ADDRESSES : ["proxy:1"];
    const dialer = { dial, neverSent: () => false, close: async () => {} };
    const all = { ...own, endpoints };
    const db = remoteDatabase<typeof machine>(
      new FailoverTransport({ endpoints, dialer, isBrowser }, all),
      all,
    );
    onTestFinished(() => db.close());
    return db;
  }

  return {
    ...{ cluster, calls, responses, frozen, to, advance, run, connect },
    warnings: collectViewWarnings(),
    open: (client?: ClientOptions) => run(connect(client).views.ofWorker(7)),
    write: async (...writes: Write[]) => (await cluster.leader()).commands.write(writes),
    /** Returns the node of each stream that was requested. */
    streams: () => calls.filter(({ method }) => method === "View").map(({ id }) => id),
  };
}

function serve(replica: TestReplica<typeof machine>, options: NodeOptions, link: Interceptor): Transport {
  const { raft: node, clock, machine: stateMachine } = replica;
  const common = { node, clock, logger: SILENT, random: Math.random };
  const unused = (): never => expect.fail("a read is not forwarded");
  const dialer = { dial: unused, neverSent: unused, close: unused };
  const calls = new LeaderCalls({ ...common, dialer, forwarding: options.forwarding });
  const client = new LocalClient({ ...common, router: calls.router, forward: unused });
  const views =
    stateMachine.views &&
    new ViewStreams(stateMachine.views, stateMachine, {
      ...common,
      ...DEFAULT_CALL_BUDGET,
      wallClockMs: Date.now,
      surveyMembers: unused,
      read: (reader, call) => client.read(reader, call),
    });
  const routes = databaseRoutes({
    replica: { ...replica, ...common, calls, stateMachine, groupId: 0n, tokens: () => undefined },
    handle: { textQueries: new Map(), views },
    exposure: checkExposure({ ...expose, ...options.expose?.(Number(node.id)) }, machine),
    folders: () => ({ asOf: 0n, folders: new Map([[1n, { id: "folder", term: 1n }]]) }),
    maxInputBytes: 1_000,
    clock,
  });
  const leader = () => ({ isLeader: node.isLeader, leaderId: node.leaderId ?? 0n });
  return createRouterTransport((router) => routes(router.rpc(RaftMetricsService.method.leader, leader)), {
    transport: { interceptors: [link] },
  });
}
