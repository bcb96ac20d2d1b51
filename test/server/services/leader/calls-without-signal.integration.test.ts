// A write reaches the node without an AbortSignal, and still ends when its caller is gone. The client uses real HTTP/2; the node
// never responds.

import { type ConnectRouter, createClient } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { KvService } from "../../../../src/gen/raftnode/kv_pb.js";
import { PlacementCenterService } from "../../../../src/gen/service_pb.js";
import { errorDetail } from "../../../../src/protocol/connect-errors.js";
import { type CallOptions, Calls } from "../../../../src/raft/runtime/calls/calls.js";
import { RaftNodeError } from "../../../../src/raft/runtime/errors.js";
import type { ProposeResult } from "../../../../src/raft/runtime/requests/proposals.js";
import { takeCommand } from "../../../../src/server/group/command-forwarding.js";
import { LeaderCalls } from "../../../../src/server/services/leader/leader-calls.js";
import { systemClock } from "../../../../src/util/system-clock.js";
import { serve, transportTo } from "../../../support/calls.js";
import { FAKE_DIALER, FakeNode } from "../fakes.js";

interface StartedCall {
  readonly hasSignal: boolean;
  /** Resolves with the code that the node's call ended with. */
  readonly end: Promise<string>;
}

async function setUp() {
  const open = new Calls(systemClock, 5_000, { count: () => {} });
  const hooks = { outcome: () => "nothing was done" };
  const calls = new LeaderCalls({ node: new FakeNode().lead(1n), dialer: FAKE_DIALER, clock: systemClock });
  let announce: (started: StartedCall) => void = () => {};
  const started = new Promise<StartedCall>((resolve) => {
    announce = resolve;
  });
  const here = async <T>(options: CallOptions): Promise<T> => {
    const { promise, mayHideTimeout: hasSignal } = open.open<T>("proposal", options, hooks);
    announce({ hasSignal, end: promise.then(() => "completed", codeOf) });
    return await promise;
  };
  const node = {
    id: 1n,
    clusterId: "",
    propose: (_: Uint8Array, options: CallOptions) => here<ProposeResult>(options),
  };
  const routes = (router: ConnectRouter) =>
    router
      .service(KvService, {
        set: (_request, context) =>
          calls.write(context, {
            withoutSignal: true,
            here: here<Record<string, never>>,
            there: async () => ({}),
          }),
      })
      .service(PlacementCenterService, {
        sendRaftCommand: (request, context) => takeCommand(node, calls, request, context),
      });
  const server = await serve(routes, 0);
  const transport = transportTo(server);
  const [client, follower] = [
    createClient(KvService, transport),
    createClient(PlacementCenterService, transport),
  ];
  return { server: server.listener, client, follower, started };
}

function codeOf(error: unknown): string {
  return error instanceof RaftNodeError ? error.code : String(error);
}

test("a write on its own stream has no signal, and ends when its client disconnects", async () => {
  const { client, started } = await setUp();
  const gone = new AbortController();
  const response = client.set({ key: "a" }, { signal: gone.signal }).catch(() => "gone");
  const { hasSignal, end } = await started;
  expect(hasSignal).toBe(false);
  gone.abort();
  expect(await end).toBe("aborted");
  expect(await response).toBe("gone");
});

test.each([false, true])(
  "a forwarded command has a signal only if its caller has one: %s",
  async (hasSignal) => {
    const { follower, started } = await setUp();
    const gone = new AbortController();
    follower.sendRaftCommand({ hasSignal }, { signal: gone.signal }).catch(() => {});
    const call = await started;
    gone.abort();
    expect([call.hasSignal, await call.end]).toEqual([hasSignal, "aborted"]);
  },
);

test("a write ends when the node stops, and its client is notified", async () => {
  const { server, client, started } = await setUp();
  const response = client
    .set({ key: "a" })
    .catch((error: unknown) => errorDetail(error)?.reason ?? "connection lost");
  const { end } = await started;
  await server.close();
  expect(await end).toBe("aborted");
  expect(["outcomeUnknown", "nodeStopped", "connection lost"]).toContain(await response);
});

test("a write ends at its client's deadline", async () => {
  const { client, started } = await setUp();
  // The timeout is sent as a header, because a client's own timer might fire before anything is sent.
  const headers = { "connect-timeout-ms": "100" };
  const response = client.set({ key: "a" }, { headers }).catch(() => "too late");
  const { end } = await started;
  expect(await end).toBe("deadlineExceeded");
  expect(await response).toBe("too late");
});
