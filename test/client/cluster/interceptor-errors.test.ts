// Tests that an error from the caller's own code never denies a command that a node has applied.

import { Code, ConnectError, createRouterTransport, type Interceptor } from "@connectrpc/connect";
import { expect, onTestFinished, test } from "vitest";
import { FailoverTransport } from "../../../src/client/cluster/failover-transport.js";
import { DatabaseCalls } from "../../../src/database/client/database-calls.js";
import { handlerFailed, sessionExpired } from "../../../src/database/server/exposed/remote-output.js";
import { DatabaseService } from "../../../src/gen/raftnode/database_pb.js";
import { RaftMetricsService } from "../../../src/gen/raftnode/metrics_pb.js";
import { RaftNodeError } from "../../../src/raft/runtime/errors.js";
import { failureOf } from "../../support/failure.js";
import { failsWith } from "../scripted-nodes.js";

const UNKNOWN = { name: "RaftNodeError", outcome: "unknown" };
const NOT_FOUND = new ConnectError("no audit log", Code.NotFound);

/** Returns the error of a command. The node responds to each attempt with the next of `refusals`, where undefined accepts it. */
function errorOf(
  interceptor: Interceptor,
  refusals: (Error | undefined)[] = [],
  signal?: AbortSignal,
): Promise<unknown> {
  const node = createRouterTransport((router) =>
    router
      .rpc(RaftMetricsService.method.leader, () => ({ isLeader: true }))
      .service(DatabaseService, {
        describe: () => ({ index: 1n }),
        command: () => {
          const refusal = refusals.shift();
          return refusal === undefined ? {} : Promise.reject(refusal);
        },
      }),
  );
  const onCommands: Interceptor = (next) => (request) =>
    (request.method === DatabaseService.method.command ? interceptor(next) : next)(request);
  const dialer = { dial: () => node, neverSent: () => false, close: async () => {} };
  const options = { endpoints: ["a:1"], interceptors: [onCommands] };
  const calls = new DatabaseCalls(new FailoverTransport({ ...options, dialer, isBrowser: false }, options));
  onTestFinished(() => calls.close());
  return failureOf(calls.command("pay", { case: undefined }, { signal }));
}

function throwsOnceAfterCall(error: Error): Interceptor {
  const errors = [error];
  return (next) => (request) =>
    next(request).finally(() => errors.length > 0 && Promise.reject(errors.pop()));
}

const sendsTwice: Interceptor = (next) => async (request) => {
  await next(request).catch(() => {});
  return await next(request);
};

test.each([
  ...Object.values(Code).flatMap((code) => (typeof code === "number" ? new ConnectError("audit", code) : [])),
  new Error("audit"),
  failsWith("noLeader"),
  handlerFailed("command audit"),
  sessionExpired(new RaftNodeError("outcomeUnknown", "the audit's session has expired")),
])("the outcome is unknown if an interceptor throws after the call: $message", async (thrown) => {
  const message = expect.stringContaining(ConnectError.from(thrown).rawMessage);
  expect(await errorOf(throwsOnceAfterCall(thrown))).toMatchObject({ ...UNKNOWN, message });
});

test("the outcome is unknown if an interceptor throws while the call is in flight", async () => {
  const impatient: Interceptor = (next) => (request) =>
    Promise.race([next(request), Promise.reject(NOT_FOUND)]);
  expect(await errorOf(impatient)).toMatchObject(UNKNOWN);
});

test("the outcome is unknown if a node refuses only an interceptor's second attempt", async () => {
  expect(await errorOf(sendsTwice, [undefined, NOT_FOUND])).toMatchObject(UNKNOWN);
});

test("the outcome is unknown if a call in flight is aborted with the error of another call", async () => {
  const caller = new AbortController();
  const aborts: Interceptor = (next) => (request) => {
    const response = next(request);
    caller.abort(NOT_FOUND);
    return response;
  };
  expect(await errorOf(aborts, [], caller.signal)).toMatchObject({ ...UNKNOWN, code: "aborted" });
});

test.each<[string, Interceptor]>([
  ["throws before the call", () => () => Promise.reject(NOT_FOUND)],
  ["replaces a refusal", throwsOnceAfterCall(NOT_FOUND)],
  ["is refused twice", sendsTwice],
])("the error stays a ConnectError if an interceptor %s", async (_, interceptor) => {
  const refusals = [new ConnectError("no token", Code.Unauthenticated), NOT_FOUND];
  expect(await errorOf(interceptor, refusals)).toMatchObject({ name: "ConnectError", code: Code.NotFound });
});
