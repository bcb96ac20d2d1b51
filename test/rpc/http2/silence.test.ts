// A client may vanish silently, which TCP detects only when data is sent. Silent connections therefore get periodic PINGs. A live
// client is never disconnected for how it handles them.

import { expect, test } from "vitest";
import { ServerConnection } from "../../../src/rpc/http2/server-connection.js";
import { budgetOf } from "../support/memory.js";
import { NearSocket } from "./counting-client.js";
import { ACK, FrameSplitter, frame, PREFACE, SETTINGS, Type } from "./raw-client.js";

const ROUNDS = 5;

function open() {
  const frames = new FrameSplitter();
  const socket = new NearSocket((bytes) => frames.push(bytes));
  const failures: unknown[] = [];
  new ServerConnection({
    budget: budgetOf(),
    socket,
    serve: () => undefined,
    ready: () => undefined,
    failed: (error) => failures.push(error),
    limits: {
      maxConcurrentStreams: 10,
      streamWindowBytes: 100_000,
      sessionWindowBytes: 200_000,
      streamResetBurst: 1,
      streamResetsPerSecond: 1,
    },
  });
  socket.emit("data", Buffer.concat([PREFACE, SETTINGS]));
  return {
    socket,
    failures,
    /** Simulates an idle timeout and returns the resulting PINGs. */
    beSilent: async () => {
      socket.emit("timeout");
      await new Promise((resolve) => setImmediate(resolve));
      const pings: Buffer[] = [];
      for (let next = frames.take(); next !== undefined; next = frames.take()) {
        if (next.type === Type.ping && next.flags === 0) pings.push(next.payload);
      }
      return pings;
    },
  };
}

test.each([true, false])("each idle timeout sends one PING (acknowledged: %s)", async (isResponseEnded) => {
  const { socket, failures, beSilent } = open();
  expect(socket.timeout).toBe(60_000);
  for (let round = 0; round < ROUNDS; round += 1) {
    const [ping, ...more] = await beSilent();
    expect([ping?.length, more]).toEqual([8, []]);
    if (isResponseEnded) socket.emit("data", frame(Type.ping, ACK, 0, ping));
  }
  expect([failures, socket.destroyed, socket.writableEnded]).toEqual([[], false, false]);
  socket.destroy();
});

test("PINGs do not accumulate for a client that does not read", async () => {
  const { socket, failures, beSilent } = open();
  await beSilent();
  socket.isRead = false;
  const pings: Buffer[] = [];
  for (let round = 0; round < ROUNDS; round += 1) pings.push(...(await beSilent()));
  expect(pings.length).toBe(1);
  socket.isRead = true;
  expect((await beSilent()).length).toBe(1);
  expect([failures, socket.destroyed]).toEqual([[], false]);
  socket.destroy();
});
