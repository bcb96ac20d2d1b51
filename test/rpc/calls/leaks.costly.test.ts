// Long-lived objects, such as signals, other groups and liveness watches, must not retain finished work.

import { getEventListeners } from "node:events";
import { create, toBinary } from "@bufbuild/protobuf";
import { afterAll, expect, onTestFinished, test } from "vitest";
import { GetRequestSchema, KvService } from "../../../src/gen/raftnode/kv_pb.js";
import type { PeerInbox } from "../../../src/raft/runtime/ports/transport.js";
import { selectByGroup } from "../../../src/raft/transport/group-routing.js";
import { listenHttp1 } from "../../../src/raft/transport/listeners.js";
import { ProcessLiveness } from "../../../src/raft/transport/liveness/process-liveness.js";
import { CallContext } from "../../../src/rpc/calls/call-context.js";
import { buildRouting, type Routes } from "../../../src/rpc/calls/routing.js";
import { connectionOf } from "../../../src/rpc/connection.js";
import { EXCHANGE_PATH, encodeRequest } from "../../../src/rpc/exchange/exchange-codec.js";
import { ExchangeStream } from "../../../src/rpc/exchange/exchange-server.js";
import { ReceiveWindow } from "../../../src/rpc/http2/receive-window.js";
import { ServerStream, type StreamConnection } from "../../../src/rpc/http2/server-stream.js";
import { StallWatch } from "../../../src/rpc/sessions/stall-watch.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";
import type { CallEnding } from "../../../src/util/call-ending.js";
import { append, heartbeat, RecordingLogger } from "../../raft/transport/support/doubles.js";
import { startTestHost, type TestHost } from "../../raft/transport/support/hosts.js";
import { kept } from "../../support/garbage.js";
import { onLoopback } from "../support/loopback.js";
import { connectionMemory } from "../support/memory.js";
import { GATEWAY } from "../support/protocols.js";
import { inMemoryNode } from "./in-memory-node.js";

const GET = "/raftnode.v1.KvService/Get";
const HEADERS = { ":method": "POST", ":path": EXCHANGE_PATH, ":scheme": "http", ":authority": "h" };

/** A connection that sends everything immediately. */
const connection: StreamConnection = {
  memory: connectionMemory(),
  keepUntilSent: () => undefined,
  sendHeaders: () => undefined,
  sendData: () => undefined,
  sendReset: () => undefined,
  enqueue: (stream) => {
    while (!stream.hasEnded && stream.sendFrame(16_384));
  },
  release: () => undefined,
  forget: () => undefined,
};

test("a finished exchange is garbage-collected however it ended", async () => {
  const shutdown = new AbortController();
  const responders: (() => void)[] = [];
  const routing = buildRouting({
    routes: (router) =>
      router.service(KvService, {
        get: async ({ key }, { signal }) => {
          if (key !== "slow") return {};
          // Reading the signal links it to the node's shutdown signal.
          await new Promise<void>((resolve) => {
            responders.push(resolve);
            if (signal.aborted) resolve();
          });
          return {};
        },
      }),
    maxBytes: 1_000_000,
    shutdownSignal: shutdown.signal,
    logger: new RecordingLogger(),
  });
  const callOf = (key: string): Buffer => {
    const body = toBinary(GetRequestSchema, create(GetRequestSchema, { key }));
    return Buffer.concat(encodeRequest([{ id: 1, path: GET, headers: {}, body, timeoutMs: 60_000 }], []));
  };
  const isReset = (stream: ServerStream): void => stream.close();
  const protocols: Readonly<Record<string, (stream: ServerStream) => void>> = {
    "its request has ended": (stream) => stream.requestEnded(),
    "its request and response have ended": (stream) => {
      stream.take(callOf("fast"));
      stream.requestEnded();
    },
    "it was reset": isReset,
    "it was reset with a call in flight": (stream) => {
      stream.take(callOf("slow"));
      stream.close();
    },
    "it was reset in the middle of a message": (stream) => {
      stream.take(callOf("slow").subarray(0, 8));
      stream.close();
    },
    "its client sent malformed data": (stream) => {
      stream.take(Buffer.from([0, 0, 0, 0, 2, 0xff, 0xff]));
      stream.requestEnded();
    },
  };
  const open = (end: (stream: ServerStream) => void): WeakRef<object> => {
    const stream = new ServerStream(connection, 1, { ...HEADERS }, new ReceiveWindow(1_000_000), 1_000_000);
    const peer = connectionOf({}, () => undefined);
    stream.receive(new ExchangeStream(stream, peer, routing));
    end(stream);
    return new WeakRef(stream);
  };
  const streams = new Map(Object.entries(protocols).map(([name, end]) => [name, open(end)]));
  for (let turns = 0; turns < 5; turns += 1) await new Promise((resolve) => setImmediate(resolve));
  for (const respond of responders.splice(0)) respond();
  expect(await kept(streams)).toEqual([]);
  shutdown.abort();
});

test("signals, watches and routing retain no finished calls, listeners or groups", async () => {
  const clock = new ManualClock();
  const outer = new AbortController();
  const liveness = new ProcessLiveness({
    clock,
    electionTimeoutMs: 1_000,
    peers: () => [2n],
    sendHeartbeat: (to) => liveness.responded(to),
  });
  const stopWatching = liveness.watch(() => undefined);
  await clock.advance(1);
  liveness.received(2n);
  const groups = new Map<bigint, Routes>();
  /** The listeners on a caller that stays connected. */
  const ofCaller = new Set<() => void>();
  const caller: CallEnding = {
    hasEnded: false,
    onEnd: (listener) => {
      ofCaller.add(listener);
      return () => ofCaller.delete(listener);
    },
  };
  const routing = buildRouting({
    routes: () => undefined,
    selectRoutes: selectByGroup(
      () => undefined,
      (id) => groups.get(id),
    ),
    maxBytes: 1_000,
    logger: new RecordingLogger(),
    shutdownSignal: outer.signal,
  });
  const protocols: Readonly<Record<string, () => object>> = {
    "a stall watch": () => {
      const watch = new StallWatch(clock, 100, outer.signal);
      watch.stop();
      return watch;
    },
    "a call": () => {
      const context = new CallContext({
        method: KvService.method.get,
        protocolName: "connect",
        headers: HEADERS,
        deadlineMs: 60_000,
        caller,
        connection: connectionOf({}, () => undefined),
        shutdownSignal: outer.signal,
      });
      expect(context.signal.aborted).toBe(false);
      context.onEnd(() => context.finish())();
      context.finish();
      return context;
    },
    "a liveness watcher": () => {
      const listener = (): object => listener;
      liveness.watch(listener)();
      return listener;
    },
    "the routes of a closed group": () => {
      const routes: Routes = (router) => void router.service(KvService, {});
      groups.set(7n, routes);
      routing.find(GET, { "raft-group": "7" });
      groups.delete(7n);
      return routes;
    },
  };
  const all = new Map(Object.entries(protocols).map(([name, make]) => [name, new WeakRef(make())]));
  expect(await kept(all)).toEqual([]);
  // These uses keep the long-lived objects reachable until after the check.
  expect(liveness.isAlive(2n)).toBe(true);
  expect(routing.find(GET, {})).toBeUndefined();
  stopWatching();
  expect([clock.timerCount, liveness.isWatched]).toEqual([0, false]);
  expect([getEventListeners(outer.signal, "abort"), [...ofCaller]]).toEqual([[], []]);
  outer.abort();
});

test("a JSON stream leaks no listeners under backpressure", async () => {
  const warnings: string[] = [];
  const onWarning = ({ name }: Error) => void (name === "MaxListenersExceededWarning" && warnings.push(name));
  process.on("warning", onWarning);
  onTestFinished(() => void process.off("warning", onWarning));
  const PIECES = 20;
  const value = Buffer.alloc(100_000);
  const listener = await listenHttp1({
    routes: (router) =>
      router.service(KvService, {
        async *watch() {
          for (let nth = 0; nth < PIECES; nth += 1) yield { events: [{ entry: { value } }] };
        },
      }),
    ...onLoopback(),
    gateway: GATEWAY,
  });
  onTestFinished(() => listener.close());
  const headers = { "content-type": "application/json" };
  const url = `http://127.0.0.1:${listener.address.port}/json/watch`;
  const respond = await fetch(url, { method: "POST", headers, body: "{}" });
  expect((await respond.text()).match(/\n/g)).toHaveLength(PIECES);
  expect(warnings).toEqual([]);
});

test("an incomplete request does not retain the read buffer", async () => {
  const { open } = inMemoryNode({
    routes: (router) => router.rpc(KvService.method.get, ({ key }) => ({ value: Buffer.from(key) })),
  });
  const { stream, finish } = open({ path: GET, type: "application/proto" });
  const read = Buffer.alloc(64 * 1_024, "\n\x02a");
  stream.take(read.subarray(0, 3));
  // A retained buffer would show this change.
  read.fill(0);
  expect((await finish("b")).body).toContain("ab");
});

const hosts: TestHost[] = [];
afterAll(() => Promise.all(hosts.map((host) => host.close())));

test("a closed group is garbage-collected while other groups use the same peer", async () => {
  const [one, two] = [await startTestHost(1n), await startTestHost(2n)];
  hosts.push(one, two);
  const addresses = new Map([[2n, two.address]]);
  const closed = new Map<string, WeakRef<PeerInbox>>();
  const openAndClose = async (id: bigint): Promise<void> => {
    const [from, to] = [one.group(id, addresses), two.group(id)];
    from.transport.send([append(1n, 2n, 1n), heartbeat(1n, 2n)]);
    await to.inbox.until(({ stepped }) => stepped.length === 2);
    // Node 3's address is unknown.
    from.transport.send([heartbeat(1n, 3n)]);
    await Promise.all([from.transport.close(), to.transport.close()]);
    closed.set(`the sender ${id}`, new WeakRef(from.inbox));
    closed.set(`the receiver ${id}`, new WeakRef(to.inbox));
  };
  // The first group opens the connection, and another group shares it before the first one closes.
  const others = [one.group(9n), two.group(9n)];
  const first = openAndClose(1n);
  others[0]?.transport.setMembers(addresses);
  await first;
  await openAndClose(2n);
  others[0]?.transport.send([append(1n, 2n, 1n)]);
  await others[1]?.inbox.until(({ stepped }) => stepped.length === 1);
  // An envelope refers to its groups until the peer has confirmed it.
  await expect.poll(() => kept(closed)).toEqual([]);
});
