// Tests what a page concludes from a refusal, which may be the response to a copy that its browser has resent.

import { Code, ConnectError, createClient, createRouterTransport } from "@connectrpc/connect";
import { createAsyncIterable } from "@connectrpc/connect/protocol";
import { expect, onTestFinished, test } from "vitest";
import { FailoverTransport } from "../../../src/client/cluster/failover-transport.js";
import { DatabaseCalls } from "../../../src/database/client/database-calls.js";
import { encodeValue } from "../../../src/database/protocol/values/plain-data.js";
import { notExposed, sessionExpired } from "../../../src/database/server/exposed/remote-output.js";
import { DatabaseService } from "../../../src/gen/raftnode/database_pb.js";
import { RaftMetricsService } from "../../../src/gen/raftnode/metrics_pb.js";
import { errorDetail, statedOutcome } from "../../../src/protocol/connect-errors.js";
import { markAsNotStarted } from "../../../src/protocol/retry-safety.js";
import { RaftNodeError } from "../../../src/raft/runtime/errors.js";
import { tooLarge } from "../../../src/rpc/calls/call.js";
import { Topics } from "../../server/services/own-service.js";
import { inSimulatedTime } from "../../support/simulated-time.js";
import { failsWith } from "../scripted-nodes.js";

const NO_INPUT = { case: undefined };
const EXPIRED = sessionExpired(new RaftNodeError("proposalDropped", "the session has expired"));

/** Connects to a node that refuses the first `refusals` calls that write. */
function connect(isBrowser: boolean, refusal: ConnectError, refusals = Number.POSITIVE_INFINITY) {
  const received: string[] = [];
  const write = (): void => {
    if (received.push("write") - received.filter((call) => call !== "write").length <= refusals)
      throw refusal;
  };
  const node = createRouterTransport((router) =>
    router
      .rpc(RaftMetricsService.method.leader, () => ({ isLeader: true }))
      .rpc(Topics.method.create, () => write() ?? {})
      .service(DatabaseService, {
        describe: () => ({ index: BigInt(received.push("describe")) }),
        command: () => write() ?? { resultText: encodeValue("done") },
      }),
  );
  const dialer = { dial: () => node, neverSent: () => false, close: async () => {} };
  const options = { endpoints: ["a:1"], deadlineMs: 1_000 };
  const transport = new FailoverTransport({ ...options, dialer, isBrowser }, options);
  onTestFinished(() => transport.close());
  return {
    transport,
    calls: new DatabaseCalls(transport, 1_000),
    topics: createClient(Topics, transport),
    received,
  };
}

test("a page's upload is refused before it is sent", async () => {
  const { transport, received } = connect(true, EXPIRED);
  const upload = { ...Topics.method.create, methodKind: "client_streaming" } as const;
  await expect(
    transport.stream(upload, undefined, undefined, undefined, createAsyncIterable([{}])),
  ).rejects.toMatchObject({
    code: Code.Unimplemented,
    rawMessage: expect.stringContaining("a browser cannot stream"),
  });
  expect(received).toEqual([]);
});

test("a page does not renumber a command whose session has expired, and its next command succeeds", async () => {
  const { calls, received } = connect(true, EXPIRED, 1);
  await inSimulatedTime(async () => {
    await expect(calls.command("add", NO_INPUT)).rejects.toMatchObject({ code: "outcomeUnknown" });
    expect(await calls.command("add", NO_INPUT)).toBe("done");
  });
  expect(received).toEqual(["describe", "write", "describe", "write"]);
});

test.each<[string, ConnectError, string]>([
  ["inboxFull", failsWith("inboxFull"), "unknown"],
  ["noLeader", failsWith("noLeader"), "unknown"],
  ["shuttingDown", failsWith("shuttingDown"), "unknown"],
  ["unknownGroup", failsWith("unknownGroup"), "unknown"],
  ["a proxy's 404", new ConnectError("HTTP 404", Code.Unimplemented), "unknown"],
  ["invalidArgument", failsWith("invalidArgument"), "notApplied"],
  ["a proxy's 413", new ConnectError("HTTP 413", Code.Unknown), "notApplied"],
  ["permissionDenied", failsWith("permissionDenied"), "notApplied"],
  ["an unlisted name", notExposed("command", "add"), "notApplied"],
])("the outcome of a page's command allows for a resent request (%s)", async (_, refusal, inBrowser) => {
  const outcomeOf = (isBrowser: boolean) =>
    inSimulatedTime(() => connect(isBrowser, refusal).calls.command("add", NO_INPUT)).catch(
      (error: unknown) => (error instanceof RaftNodeError ? error.outcome : "notApplied"),
    );
  expect([await outcomeOf(false), await outcomeOf(true)]).toEqual(["notApplied", inBrowser]);
});

test("a command whose response was too large to send may have been applied", async () => {
  const { calls } = connect(false, tooLarge("writeMaxBytes", 100));
  await expect(inSimulatedTime(() => calls.command("add", NO_INPUT))).rejects.toMatchObject({
    code: "tooLarge",
    outcome: "unknown",
  });
});

test("a page retries an own method that has not started, but cannot rule out an effect", async () => {
  const refusal = markAsNotStarted(failsWith("shuttingDown"), Topics.method.create);
  const outcomeOf = (isBrowser: boolean, refusals?: number) =>
    inSimulatedTime(() => connect(isBrowser, refusal, refusals).topics.create({})).then(
      () => "applied",
      (error: unknown) => statedOutcome(errorDetail(error) ?? expect.fail()),
    );
  expect([await outcomeOf(false), await outcomeOf(true), await outcomeOf(true, 1)]).toEqual([
    "notApplied",
    "unknown",
    "applied",
  ]);
});
