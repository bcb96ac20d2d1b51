// Tests how streams are spread over the sessions with one peer.

import { once } from "node:events";
import type { ClientHttp2Stream } from "node:http2";
import * as fc from "fast-check";
import { expect, onTestFinished, test, vi } from "vitest";
import { transportLimits } from "../../../src/raft/transport/limits.js";
import { listenHttp2 } from "../../../src/raft/transport/listeners.js";
import { EXCHANGE_PATH } from "../../../src/rpc/exchange/exchange-codec.js";
import { Http2Session } from "../../../src/rpc/sessions/http2-session.js";
import { SessionPool } from "../../../src/rpc/sessions/session-pool.js";
import { RecordingLogger, systemClock } from "../../raft/transport/support/doubles.js";
import { freePorts } from "../../support/ports.js";
import { propertyRuns } from "../../support/property.js";
import { scriptedServer, sessionWithManualClock } from "../support/scripted-server.js";

test("failed requests do not use up the session's stream slots", async () => {
  const [port = 0] = await freePorts(1);
  const limits = transportLimits({ maxConcurrentStreams: 10 });
  const newSession = () =>
    new Http2Session({ authority: `http://127.0.0.1:${port}`, clock: systemClock, random: () => 0, limits });
  let created = 0;
  const pool = new SessionPool(newSession(), () => {
    created += 1;
    return newSession();
  });
  onTestFinished(() => pool.close());
  const isServed = () =>
    pool.request("POST", "/", {}).then(
      (stream) => {
        stream.on("error", () => undefined).close();
        return true;
      },
      () => false,
    );
  for (let failed = 0; failed < 30; failed += 1) expect(await isServed()).toBe(false);
  const logger = new RecordingLogger();
  const listener = await listenHttp2({
    host: "127.0.0.1",
    port,
    routes: () => undefined,
    logger,
    limits,
    shutdownGraceMs: 20,
  });
  onTestFinished(() => listener.close());
  await expect.poll(isServed, { interval: 20 }).toBe(true);
  expect(created).toBe(0);
});

test("a stream uses the first session with a free slot", async () => {
  const [port = 0] = await freePorts(1);
  // The pool leaves one slot in ten for other users of the session.
  const capacity = 9;
  const limits = transportLimits({ maxConcurrentStreams: 10, closeGraceMs: 1 });
  const listener = await listenHttp2({
    host: "127.0.0.1",
    port,
    routes: () => undefined,
    logger: new RecordingLogger(),
    limits,
    shutdownGraceMs: 20,
  });
  onTestFinished(() => listener.close());
  const step = fc.record({
    opens: fc.integer({ min: 0, max: 16 }),
    ends: fc.array(fc.nat(), { maxLength: 6, size: "max" }),
  });
  const property = fc.property(fc.array(step, { minLength: 5, maxLength: 12 }), async (steps) => {
    const sessions: unknown[] = [];
    const newSession = () =>
      new Http2Session({
        authority: `http://127.0.0.1:${port}`,
        clock: systemClock,
        random: () => 0,
        limits,
      });
    const pool = new SessionPool(newSession(), newSession);
    /** The open streams of each session. */
    const open: ClientHttp2Stream[][] = [];
    const request = async (): Promise<number> => {
      // An exchange stays open until its client ends it.
      const stream = await pool.request("POST", EXCHANGE_PATH, {
        "content-type": "application/connect+proto",
      });
      stream.on("error", () => undefined).resume();
      if (!sessions.includes(stream.session)) sessions.push(stream.session);
      const at = sessions.indexOf(stream.session);
      open[at] = [...(open[at] ?? []), stream];
      return at;
    };
    try {
      for (const { opens, ends } of steps) {
        for (let nth = 0; nth < opens; nth += 1) {
          const free = [...open, []].findIndex(({ length }) => length < capacity);
          expect(await request()).toBe(free);
        }
        for (const nth of ends) {
          const all = open.flat();
          const stream = all[nth % Math.max(1, all.length)];
          if (stream === undefined) continue;
          for (const [at, streams] of open.entries()) open[at] = streams.filter((each) => each !== stream);
          const closed = once(stream, "close");
          stream.close();
          await closed;
        }
      }
      // Even with concurrent requests, none waits on a full session.
      await Promise.all(Array.from({ length: 16 * capacity - open.flat().length }, request));
      expect(open.map(({ length }) => length)).toEqual(Array.from({ length: 16 }, () => capacity));
      await expect(request()).rejects.toMatchObject({ failure: "refused" });
    } finally {
      await pool.close();
    }
    expect(open.flat().filter(({ destroyed }) => !destroyed)).toHaveLength(0);
  });
  await fc.assert(property, { ...propertyRuns(2), endOnFailure: true });
});

test("a pool forwards requests and response notifications to each session", async () => {
  // This leaves the pool one stream per session.
  const server = await scriptedServer(2);
  const sessions = [
    sessionWithManualClock(server.port).session,
    sessionWithManualClock(server.port).session,
  ] as const;
  const pool = new SessionPool(sessions[0], () => sessions[1]);
  for (const session of sessions) {
    const received = vi.spyOn(session, "notifyResponseByteRead");
    const { here, headers } = await server.streamOf(pool.request("PUT", "/a", { token: "t" }));
    expect(headers).toMatchObject({ ":method": "PUT", ":path": "/a", token: "t" });
    expect(session.isCurrent(here)).toBe(true);
    pool.notifyResponseByteRead(here);
    expect(received).toHaveBeenCalledOnce();
  }
});
