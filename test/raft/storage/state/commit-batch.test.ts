// Failed commits to a state machine's file.

import { expect, onTestFinished, test, vi } from "vitest";
import { commitBatch } from "../../../../src/raft/storage/state/commit-batch.js";

test("a failed commit is reported within a second, even if lmdb never gives its cause", async () => {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  const failed = Object.assign(new Error("Commit failed"), { commitError: new Promise(() => {}) });
  const root = { batch: () => Promise.reject(failed), resetReadTxn: () => {} };
  const written = { commit: <T>(_: string, start: () => Promise<T>) => start(), isWaitingForThread: false };
  const outcome = commitBatch(root, written, "state.mdb", () => {}).catch((error: unknown) => error);
  await vi.advanceTimersByTimeAsync(1_000);
  expect(await Promise.race([outcome, "still waiting"])).toMatchObject({
    code: "writeFailed",
    cause: failed,
  });
});
