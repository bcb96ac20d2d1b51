// What a node's process and its supervisor believe of each other's messages, and when nothing is sent.

import { expect, test, vi } from "vitest";
import { isNodeReport, reportToSupervisor } from "../../../src/cli/processes/supervision.js";
import { replace } from "../surroundings.js";

const FAILED = { kind: "failed", message: "no room", exitStatus: 1 };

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

test("a report that finds the channel closed is no error, and none is sent once that is known", () => {
  const send = vi.fn();
  replace(process, "send", send);
  // Only for a moment: the test runner needs the channel of this process.
  const { connected } = process;
  for (const now of [true, false]) {
    Reflect.set(process, "connected", now);
    reportToSupervisor({ kind: "listening" });
    Reflect.set(process, "connected", connected);
  }
  // Without a callback, the error would be thrown at the process.
  expect(send.mock.calls).toEqual([[{ kind: "listening" }, expect.any(Function)]]);
});
