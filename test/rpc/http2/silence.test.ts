// A client may vanish silently, which TCP detects only when data is sent. Silent connections therefore get periodic PINGs. A live
// client is never disconnected for how it handles them.

import { expect, test } from "vitest";
import { readyConnection } from "./in-memory-connection.js";
import { ACK, frame, Type } from "./raw-client.js";

const ROUNDS = 5;
const PAYLOAD = Buffer.alloc(8);
const PING = `PING ${PAYLOAD}`;

async function open() {
  const { socket, events, receive } = await readyConnection({ streamResetBurst: 1 });
  /** Simulates an idle timeout and returns the resulting frames. */
  const timeOut = (): Promise<string[]> => {
    socket.emit("timeout");
    return receive();
  };
  return { socket, events, timeOut };
}

test.each([true, false])("each idle timeout sends one PING (acknowledged: %s)", async (isAcknowledged) => {
  const { socket, events, timeOut } = await open();
  expect(socket.timeout).toBe(60_000);
  for (let round = 0; round < ROUNDS; round += 1) {
    expect(await timeOut()).toEqual([PING]);
    if (isAcknowledged) socket.emit("data", frame(Type.ping, ACK, 0, PAYLOAD));
  }
  expect([events, socket.destroyed, socket.writableEnded]).toEqual([[], false, false]);
});

test("PINGs do not accumulate for a client that does not read", async () => {
  const { socket, events, timeOut } = await open();
  await timeOut();
  socket.isRead = false;
  const frames: string[] = [];
  for (let round = 0; round < ROUNDS; round += 1) frames.push(...(await timeOut()));
  expect(frames).toEqual([PING]);
  socket.isRead = true;
  expect(await timeOut()).toEqual([PING]);
  expect([events, socket.destroyed]).toEqual([[], false]);
});
