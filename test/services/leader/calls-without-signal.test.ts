// A write reaches the node without an AbortSignal, and still ends when its caller is gone. The client uses real HTTP/2; the node
// never responds.

import { createClient } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-node";
import { expect, onTestFinished, test } from "vitest";
import { KvService } from "../../../src/gen/service_pb.js";
import { RaftNodeError } from "../../../src/node/errors.js";
import { systemClock } from "../../../src/node/loop/system-clock.js";
import { type CallOptions, Calls } from "../../../src/node/requests/calls.js";
import { errorDetail } from "../../../src/services/connect-errors.js";
import { LeaderCalls } from "../../../src/services/leader/leader-calls.js";
import { listenHttp2 } from "../../../src/transport/listeners.js";
import { RecordingLogger } from "../../transport/support/doubles.js";

interface Begun {
  readonly options: CallOptions;
  /** Resolves with the code that the node's call ended with. */
  readonly end: Promise<string>;
}

async function setUp() {
  const open = new Calls(systemClock, 5_000, { count: () => {} });
  const hooks = {
    outcome: () => "nothing was done",
  };
  const calls = new LeaderCalls({
    node: {
      id: 1n,
      isLeader: true,
      leaderId: 1n,
      leaderAddress: undefined,
      readIndex: async () => 1n,
      on: () => () => {},
    },
    dialer: {
      dial: () => {
        throw new Error("nothing is forwarded here");
      },
      neverSent: () => false,
    },
    clock: systemClock,
  });
  let announce: (begun: Begun) => void = () => {};
  const begun = new Promise<Begun>((resolve) => {
    announce = resolve;
  });
  const server = await listenHttp2({
    host: "127.0.0.1",
    port: 0,
    logger: new RecordingLogger(),
    shutdownGraceMs: 0,
    routes: (router) =>
      router.service(KvService, {
        set: (_request, context) =>
          calls.write(context, {
            lean: true,
            here: async (options) => {
              const { promise } = open.open<Record<string, never>>("proposal", options, hooks);
              announce({ options, end: promise.then(() => "answered", codeOf) });
              return await promise;
            },
            there: async () => ({}),
          }),
      }),
  });
  onTestFinished(() => server.close());
  const baseUrl = `http://127.0.0.1:${server.address.port}`;
  const client = createClient(KvService, createConnectTransport({ baseUrl, httpVersion: "2" }));
  return { server, client, begun };
}

function codeOf(error: unknown): string {
  return error instanceof RaftNodeError ? error.code : String(error);
}

test("a write on its own stream has no signal, and ends when its client disconnects", async () => {
  const { client, begun } = await setUp();
  const gone = new AbortController();
  const answer = client.set({ key: "a" }, { signal: gone.signal }).catch(() => "gone");
  const { options, end } = await begun;
  expect(options.signal).toBeUndefined();
  gone.abort();
  expect(await end).toBe("aborted");
  expect(await answer).toBe("gone");
});

test("a write ends when the node stops, and its client is notified", async () => {
  const { server, client, begun } = await setUp();
  const answer = client
    .set({ key: "a" })
    .catch((error: unknown) => errorDetail(error)?.reason ?? "broken off");
  const { end } = await begun;
  await server.close();
  expect(await end).toBe("aborted");
  expect(["outcomeUnknown", "nodeStopped", "broken off"]).toContain(await answer);
});

test("a write ends at its client's deadline", async () => {
  const { client, begun } = await setUp();
  // The timeout is sent as a header, because a client's own timer might fire before anything is sent.
  const headers = { "connect-timeout-ms": "100" };
  const answer = client.set({ key: "a" }, { headers }).catch(() => "too late");
  const { end } = await begun;
  expect(await end).toBe("deadlineExceeded");
  expect(await answer).toBe("too late");
});
