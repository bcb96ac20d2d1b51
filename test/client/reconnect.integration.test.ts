// A client replaces its connection to an address only once another one works, and without harm to the calls in flight.

import { once } from "node:events";
import { createServer, type ServerHttp2Session } from "node:http2";
import type { AddressInfo } from "node:net";
import { createClient, type HandlerContext } from "@connectrpc/connect";
import { connectNodeAdapter } from "@connectrpc/connect-node";
import { expect, onTestFinished, test, vi } from "vitest";
import { clientDialer } from "../../src/client/client-dialer.js";
import { clusterTransport } from "../../src/client/cluster/node.js";
import { resumeStream } from "../../src/client/cluster/resume-stream.js";
import { remoteDatabase } from "../../src/client/database/remote-database.js";
import { DatabaseService, KvService, RaftMetricsService } from "../../src/gen/service_pb.js";
import { type Connection, connectionKey } from "../../src/rpc/connection.js";
import { delay } from "../../src/util/delay.js";
import { MAX_DELAY_MS, systemClock } from "../../src/util/system-clock.js";
import { Wakeup } from "../../src/util/wakeup.js";
import { serve } from "../server/services/nodes.js";
import type { machine } from "./database/jobs.js";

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

test("a minute after GOAWAY, a silent stream with resumeStream moves to a new connection, and other streams stay", async () => {
  const RESUMED = 1n;
  const opened: string[] = [];
  const openedOne = new Wakeup();
  async function* respond(name: string, { signal }: HandlerContext) {
    opened.push(name);
    openedOne.wake();
    for (let reset = true; !signal.aborted; reset = false) {
      yield { index: 1n, revision: 1n, rowsText: "[]", reset, isComplete: true };
      await delay(systemClock, name === "resumed" || name === "plain" ? MAX_DELAY_MS : 500, signal);
    }
  }
  const handler = connectNodeAdapter({
    routes: (router) =>
      router
        .service(RaftMetricsService, { leader: () => ({ isLeader: true }) })
        .service(KvService, {
          watch: ({ storeId }, context) => respond(storeId === RESUMED ? "resumed" : "plain", context),
        })
        .service(DatabaseService, {
          describe: () => ({}),
          view: (_, context) => respond("view", context),
          changes: (_, context) => respond("feed", context),
        }),
  });
  const sessions: ServerHttp2Session[] = [];
  const server = createServer(handler).on("session", (session) => sessions.push(session));
  await once(server.listen(0, "127.0.0.1"), "listening");
  const options = { endpoints: [`127.0.0.1:${(server.address() as AddressInfo).port}`], deadlineMs: 60_000 };
  const transport = clusterTransport(options);
  const db = remoteDatabase<typeof machine>(transport, options);
  onTestFinished(() => {
    db.close();
    for (const session of sessions) session.destroy();
    server.close();
  });
  const { watch } = createClient(KvService, transport);
  const read = async (stream: AsyncIterable<unknown>): Promise<void> => {
    for await (const _ of stream);
  };
  const untilOpened = async (count: number): Promise<void> => {
    while (opened.length < count) await openedOne.wait();
  };
  const streams = [
    await db.views.ofWorker(7),
    db.changes({ after: 1n }),
    watch({}),
    resumeStream(watch, { storeId: RESUMED }, () => ({})),
  ];
  for (const stream of streams) read(stream).catch(() => {});
  await untilOpened(streams.length);

  // The client reads a clock on which a minute passes every second. Its timers keep their pace.
  const startedMs = performance.now();
  const clock = vi.spyOn(systemClock, "nowMs").mockImplementation(() => {
    const nowMs = performance.now();
    return nowMs + 60_000 * Math.floor((nowMs - startedMs) / 1_000);
  });
  onTestFinished(() => clock.mockRestore());

  // The second move shows that the other streams have had more than enough time.
  for (const moves of [1, 2]) {
    sessions.at(-1)?.goaway();
    await untilOpened(streams.length + moves);
  }
  expect(opened.slice(streams.length)).toEqual(["resumed", "resumed"]);
});
