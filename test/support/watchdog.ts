// Kills this process at a deadline, from a thread of its own, so that it works while the main thread is blocked.

import { once } from "node:events";
import { Worker } from "node:worker_threads";

const PROGRAM = `
let timer;
require("node:worker_threads").parentPort.on("message", (deadline) => {
  clearTimeout(timer);
  if (deadline === undefined) return;
  timer = setTimeout(() => {
    try {
      require("node:fs").writeSync(2, deadline.message);
    } finally {
      process.kill(process.pid, "SIGKILL");
    }
  }, deadline.ms);
});`;
const MAX_TIMER_MS = 2 ** 31 - 1;

const thread = new Worker(PROGRAM, { eval: true, execArgv: [] });
// Some tests count open files, and the thread opens a few as it starts.
await once(thread, "online");
thread.unref();

/** Replaces the previous deadline. */
export function setDeadline(name: string, ms: number): void {
  const message = `FAILED ${name}: it has not ended after ${ms / 1_000} s, so its process is killed\n`;
  thread.postMessage({ message, ms: Math.min(ms, MAX_TIMER_MS) });
}

export function clearDeadline(): void {
  thread.postMessage(undefined);
}
