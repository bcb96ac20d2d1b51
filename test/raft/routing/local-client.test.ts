// Tests the writes of the program in which a node runs.

import { expect, test } from "vitest";
import { LeaderRouter } from "../../../src/raft/routing/leader-router.js";
import { LocalClient } from "../../../src/raft/routing/local-client.js";
import { RaftNodeError } from "../../../src/raft/runtime/errors.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";
import { delay } from "../../../src/util/delay.js";
import { FakeNode } from "../../server/services/fakes.js";

test.each([
  { name: "TimeoutError", deadlineMs: 5_000, expected: 1 },
  { name: "TimeoutError", deadlineMs: 2_100, expected: 0 },
  { name: "AbortError", deadlineMs: 5_000, expected: 0 },
])("a timeout that the leader cannot see is reported once: %o", async ({ name, deadlineMs, expected }) => {
  const [clock, call] = [new ManualClock(), new AbortController()];
  const cancelLater = async (): Promise<never> => {
    await delay(clock, 2_000);
    call.abort(new DOMException("the caller gave up", name));
    throw new RaftNodeError("aborted", "the call was cancelled");
  };
  const warnings: string[] = [];
  const client = new LocalClient({
    router: new LeaderRouter({ node: new FakeNode().lead(1n), clock }),
    node: { isLeader: true, leaderId: 1n, propose: cancelLater, countRefusal() {}, requireCapacity() {} },
    logger: { ...SILENT, warn: (_, message) => void warnings.push(message) },
    forward: cancelLater,
  });
  const options = { deadlineMs, signal: call.signal };
  const writes = Promise.allSettled([1, 2].map((byte) => client.write(Uint8Array.of(byte), options)));
  await clock.advance(2_000);
  expect(await writes).toMatchObject(Array(2).fill({ reason: { code: "aborted" } }));
  expect(warnings).toEqual(Array(expected).fill(expect.stringContaining("deadlineMs")));
});
