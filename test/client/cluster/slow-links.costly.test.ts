// Tests the messages of calls that fail on a slow link, where a deadline usually passes while a probe is in flight.

import { Code, ConnectError, createRouterTransport, type Interceptor } from "@connectrpc/connect";
import { expect, onTestFinished, test } from "vitest";
import { FailoverTransport } from "../../../src/client/cluster/failover-transport.js";
import { DatabaseCalls } from "../../../src/database/client/database-calls.js";
import { DatabaseService } from "../../../src/gen/raftnode/database_pb.js";
import { RaftMetricsService } from "../../../src/gen/raftnode/metrics_pb.js";
import { inSimulatedTime } from "../../support/simulated-time.js";
import { failsWith } from "../scripted-nodes.js";

const DEADLINE_MS = 10_000;

/** Returns the message of a command's failure. Every response takes `roundTripMs`, and the node refuses the command. */
function messageOf(
  link: { readonly roundTripMs: number; readonly isBrowser: boolean; readonly error?: Error },
  interceptors: Interceptor[] = [],
): Promise<unknown> {
  const slowLink: Interceptor = (next) => async (request) => {
    await new Promise((resolve) => setTimeout(resolve, link.roundTripMs));
    if (link.error !== undefined) throw link.error;
    return await next(request);
  };
  const node = createRouterTransport(
    (router) =>
      router
        .rpc(RaftMetricsService.method.leader, () => ({ isLeader: true }))
        .service(DatabaseService, {
          describe: () => ({ index: 1n }),
          command: () => Promise.reject(failsWith("noLeader")),
        }),
    { transport: { interceptors: [slowLink] } },
  );
  const dialer = { dial: () => node, neverSent: () => false, close: async () => {} };
  const options = { endpoints: ["a:1"], interceptors };
  const transport = new FailoverTransport({ ...options, dialer, isBrowser: link.isBrowser }, options);
  const calls = new DatabaseCalls(transport, DEADLINE_MS);
  onTestFinished(() => calls.close());
  return inSimulatedTime(() => calls.command("add", { case: undefined }).catch(String));
}

test.each([false, true])("a probe in flight hides no earlier cause (browser: %s)", async (isBrowser) => {
  const error = new ConnectError("the connection was refused", Code.Unavailable);
  for (const roundTripMs of [400, 800, 1_200, 3_000])
    expect(await messageOf({ roundTripMs, isBrowser, error })).toMatch(/the connection was refused$/);
});

test.each<[string, Interceptor[]]>([
  ["without", []],
  ["with", [(next) => next]],
])("a command that needs several requests names its whole deadline, %s interceptors", async (_, given) => {
  const message = await messageOf({ roundTripMs: 400, isBrowser: false }, given);
  expect(message).toContain(`within ${DEADLINE_MS} ms`);
});
