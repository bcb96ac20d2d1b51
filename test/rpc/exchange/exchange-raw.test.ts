// How the server treats clients that write to an exchange stream directly.

import { describe, expect, it } from "vitest";
import { buildRouting } from "../../../src/rpc/calls/routing.js";
import { connectionOf } from "../../../src/rpc/connection.js";
import { Exchange } from "../../../src/rpc/exchange/exchange.js";
import { RecordingLogger } from "../../raft/transport/support/doubles.js";
import { connectionMemory } from "../support/memory.js";

describe("a message with very many parts", () => {
  it.each([
    // Each part is a call without ID and path, or the cancellation of an unknown call.
    ["calls", [0x0a, 0x00]],
    ["cancellations", [0x10, 0x01]],
  ])("is processed over several turns of the event loop: %s", async (_, one) => {
    const shutdown = new AbortController();
    await new Promise<void>((resolve) => {
      const exchange = new Exchange({
        memory: connectionMemory().own,
        routing: buildRouting({
          routes: () => undefined,
          maxBytes: 1_000_000,
          shutdownSignal: shutdown.signal,
          logger: new RecordingLogger(),
        }),
        headers: {},
        connection: connectionOf(shutdown, () => undefined),
        send: () => true,
        onCapacity: () => undefined,
        onIdle: resolve,
        onMalformed: () => undefined,
      });
      exchange.take(Buffer.alloc(20_000, Buffer.from(one)));
      expect(exchange.hasCapacity).toBe(false);
    });
  });
});
