// Vitest's timeouts cannot end an endless loop or a synchronous call of a program that hangs. The test's worker is then killed, and
// Vitest fails the run after the remaining files.

import { url as debuggerUrl } from "node:inspector";
import { afterAll, beforeEach, expect } from "vitest";
import { clearDeadline, setDeadline } from "./support/watchdog.js";

/** The deadline includes the hooks, which may take longer than their test. */
const MIN_TIMEOUT_MS = 360_000;
/** Vitest reports an ordinary timeout first. */
const GRACE_MS = 20_000;

if (debuggerUrl() === undefined) {
  setDeadline(`the setup of ${expect.getState().testPath}`, MIN_TIMEOUT_MS + GRACE_MS);
  beforeEach(({ task }) => {
    if (task.timeout === 0) clearDeadline();
    else setDeadline(task.fullName, Math.max(task.timeout, MIN_TIMEOUT_MS) + GRACE_MS);
  });
  afterAll(clearDeadline);
}
