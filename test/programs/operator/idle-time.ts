// Simulated time for a process with real sockets and files. The clock advances whenever the process has nothing
// else to do. Waiting therefore costs nothing, and a busy machine never causes a timeout.

import crypto from "node:crypto";
import { syncBuiltinESMExports } from "node:module";
import { Server, Socket } from "node:net";
import { install } from "@sinonjs/fake-timers";
import type { Random } from "../../../src/testing/time/random.js";

/** Timers that are due within one step fire together, which saves most turns of the event loop. */
const STEP_MS = 100;

/** Replaces the timers and clocks of this process for good. */
export function simulateTime(): void {
  const { nodeTiming } = performance;
  const clock = install({
    now: Date.now(),
    toFake: ["setTimeout", "clearTimeout", "setInterval", "clearInterval", "Date", "performance"],
  });
  AbortSignal.timeout = (ms) => {
    const controller = new AbortController();
    setTimeout(() => controller.abort(new DOMException("timed out", "TimeoutError")), ms);
    return controller.signal;
  };
  syncBuiltinESMExports();
  unrefSockets();
  let events = -1;
  // Node.js emits this once no file or thread is at work. One more turn without an event shows that no socket has data either.
  process.on("beforeExit", () => {
    const seen = nodeTiming.uvMetricsInfo.events;
    const isIdle = seen === events;
    events = isIdle ? -1 : seen;
    setImmediate(() => isIdle && clock.tick(STEP_MS));
  });
}

function unrefSockets(): void {
  const { listen } = Server.prototype;
  const { connect } = Socket.prototype;
  Object.assign(Server.prototype, {
    listen(this: Server, ...args: Parameters<Server["listen"]>): Server {
      return listen
        .apply(this, args)
        .prependListener("connection", (socket) => socket.unref())
        .unref();
    },
  });
  Object.assign(Socket.prototype, {
    connect(this: Socket, ...args: Parameters<Socket["connect"]>): Socket {
      return connect.apply(this, args).unref();
    },
    ref(this: Socket): Socket {
      return this;
    },
  });
}

/** Makes election timeouts and jitter follow from the seed. */
export function seedRandomness(random: Random): void {
  Math.random = () => random.float();
  Object.assign(crypto, {
    randomInt: (min: number, max?: number) => (max === undefined ? random.int(0, min) : random.int(min, max)),
  });
  syncBuiltinESMExports();
}

export function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}
