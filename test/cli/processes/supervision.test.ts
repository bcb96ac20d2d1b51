// Validation of the messages between a node's process and its supervisor, and sending on a closed channel.

import { expect, test, vi } from "vitest";
import { isNodeReport, reportToSupervisor } from "../../../src/cli/processes/supervision.js";
import { replace } from "../surroundings.js";

const FAILED = { kind: "failed", message: "disk full", exitStatus: 1 };

test.each<[unknown, boolean]>([
  [{ kind: "listening" }, true],
  [FAILED, true],
  [{ ...FAILED, kind: "other" }, false],
  [{ ...FAILED, message: 7 }, false],
  [{ ...FAILED, exitStatus: "1" }, false],
  [{ kind: "failed" }, false],
  ["listening", false],
  [null, false],
])("%j is a report: %s", (message, isReport) => {
  expect(isNodeReport(message)).toBe(isReport);
});

test("a report tolerates a closing channel, and none is sent once it is closed", () => {
  const send = vi.fn();
  replace(process, "send", send);
  // The value is restored at once, because the test runner needs this process's channel.
  const { connected } = process;
  for (const now of [true, false]) {
    Reflect.set(process, "connected", now);
    reportToSupervisor({ kind: "listening" });
    Reflect.set(process, "connected", connected);
  }
  // Without a callback, the error would be emitted on the process.
  expect(send.mock.calls).toEqual([[{ kind: "listening" }, expect.any(Function)]]);
});
