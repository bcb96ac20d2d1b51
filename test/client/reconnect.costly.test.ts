// A client replaces its connection to an address only once another one works, and without harm to the calls in flight.

import { once } from "node:events";
import { createServer, type ServerHttp2Session } from "node:http2";
import type { AddressInfo } from "node:net";
import { createClient, type HandlerContext } from "@connectrpc/connect";
import { connectNodeAdapter } from "@connectrpc/connect-node";
import { expect, onTestFinished, test, vi } from "vitest";
import { clientDialer } from "../../src/client/client-dialer.js";
import { clusterTransport } from "../../src/client/cluster/node-transport.js";
import { resumeStream } from "../../src/client/cluster/resume-stream.js";
import { KvService } from "../../src/gen/raftnode/kv_pb.js";
import { RaftMetricsService } from "../../src/gen/raftnode/metrics_pb.js";
import { type Connection, connectionKey } from "../../src/rpc/connection.js";
import { systemClock } from "../../src/util/system-clock.js";
import { Wakeup } from "../../src/util/wakeup.js";
import { serve } from "../support/calls.js";

/** Every response of this server has the number of its connection as its revision. */
async function numberedConnections() {
  const release = new Wakeup();
  const released = release.wait();
  const connections: Connection[] = [];
  const numberOf = ({ values }: HandlerContext): { revision: bigint } => {
    const connection = values.get(connectionKey);
    if (!connections.includes(connection)) connections.push(connection);
    return { revision: BigInt(connections.indexOf(connection) + 1) };
  };
  const { address } = await serve((router) =>
    router.service(KvService, {
      set: (_, context) => numberOf(context),
      get: (_, context) => released.then(() => numberOf(context)),
      async *watch(_, context) {
        yield {};
        await released;
        yield numberOf(context);
      },
    }),
  );
  const dialer = clientDialer({});
  onTestFinished(() => dialer.close());
  const client = createClient(KvService, dialer.dial(address));
  await client.set({});
  const candidate = dialer.dialCandidate(address);
  await createClient(KvService, candidate.transport).set({});
  const [firstClosed, candidateClosed] = connections.map(
    (connection) => new Promise<void>((resolve) => connection.onClose?.(resolve)),
  );
  return { dialer, client, candidate, release, firstClosed, candidateClosed };
}

test("later calls use an adopted connection, and the old one closes when its calls and streams have ended", async () => {
  const { client, candidate, release, firstClosed } = await numberedConnections();
  const stream = client.watch({})[Symbol.asyncIterator]();
  await stream.next();
  const call = client.get({});
  expect((await client.set({})).revision).toBe(1n);

  candidate.adopt();
  expect((await client.set({})).revision).toBe(2n);
  release.wake();
  expect([(await call).revision, (await stream.next()).value.revision]).toEqual([1n, 1n]);
  await stream.next();
  await firstClosed;
});

test("calls keep their connection when a candidate is closed", async () => {
  const { client, candidate, candidateClosed } = await numberedConnections();
  candidate.close();
  await candidateClosed;
  expect((await client.set({})).revision).toBe(1n);
});

test.each([false, true])("closing a client ends all of its connections (adopted: %s)", async (adopts) => {
  const { dialer, client, candidate, firstClosed, candidateClosed } = await numberedConnections();
  const stream = client.watch({})[Symbol.asyncIterator]();
  await stream.next();
  if (adopts) candidate.adopt();
  await Promise.all([dialer.close(), firstClosed, candidateClosed, expect(stream.next()).rejects.toThrow()]);
});

test("a silent stream with resumeStream stays on its connection for minutes after GOAWAY", async () => {
  let opened = 0;
  const release = new Wakeup();
  const handler = connectNodeAdapter({
    routes: (router) =>
      router.service(RaftMetricsService, { leader: () => ({ isLeader: true }) }).service(KvService, {
        async *watch() {
          opened += 1;
          const released = release.wait();
          yield { revision: 1n };
          await released;
          yield { revision: 2n };
        },
      }),
  });
  const sessions: ServerHttp2Session[] = [];
  const server = createServer(handler).on("session", (session) => sessions.push(session));
  await once(server.listen(0, "127.0.0.1"), "listening");
  const endpoints = [`127.0.0.1:${(server.address() as AddressInfo).port}`];
  const transport = clusterTransport({ endpoints, deadlineMs: 60_000 });
  onTestFinished(async () => {
    await transport.close();
    for (const session of sessions) session.destroy();
    server.close();
  });
  const stream = resumeStream(createClient(KvService, transport).watch, {}, () => ({}))[
    Symbol.asyncIterator
  ]();
  await stream.next();
  const next = stream.next();

  // The client reads a clock that runs a hundred times as fast. Its timers keep their pace.
  let aheadMs = 0;
  using _clock = vi.spyOn(systemClock, "nowMs").mockImplementation(() => performance.now() + aheadMs);
  const [session = expect.fail()] = sessions;
  session.goaway();
  const passing = setInterval(() => {
    aheadMs += 10_000;
  }, 100);
  onTestFinished(() => clearInterval(passing));
  for (let probes = 0; probes < 2; probes += 1) await once(session, "remoteSettings");
  release.wake();
  expect([(await next).value.revision, opened]).toEqual([2n, 1]);
});
