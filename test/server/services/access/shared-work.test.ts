// Tests work that is shared among callers, and the bogus logins that can trigger it.

import { Code } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { KvService } from "../../../../src/gen/raftnode/kv_pb.js";
import { errorDetail } from "../../../../src/protocol/connect-errors.js";
import { SILENT } from "../../../../src/raft/runtime/options.js";
import { AccessControl } from "../../../../src/server/services/access/access.js";
import { SharedWork } from "../../../../src/server/services/access/shared-work.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";

/** Half of the memory limit for waiting requests. */
const HALF_BYTES = 16 * 1_024 * 1_024;

/** Creates work that the test completes manually. */
function manualWork() {
  const ends: ((error?: Error) => void)[] = [];
  const work = () =>
    new Promise<void>((resolve, reject) => {
      ends.push((error) => (error === undefined ? resolve() : reject(error)));
    });
  return { ends, work };
}

test("callers that ask during a run share the next run", async () => {
  const { ends, work } = manualWork();
  const shared = new SharedWork(work);
  const first = shared.done();
  const later = [shared.done(), shared.done()];
  expect(ends).toHaveLength(1);
  ends[0]?.();
  await first;
  await expect.poll(() => ends.length).toBe(2);
  const last = shared.done();
  ends[1]?.();
  await Promise.all(later);
  await expect.poll(() => ends.length).toBe(3);
  ends[2]?.();
  await last;
  const again = shared.done();
  expect(ends).toHaveLength(4);
  ends[3]?.();
  await again;
});

test("a failure reaches the waiting callers, and the next caller starts a new run", async () => {
  const { ends, work } = manualWork();
  const shared = new SharedWork(work);
  const waiting = [shared.done(), shared.done()];
  ends[0]?.(new Error("no leader"));
  for (const call of waiting) await expect(call).rejects.toThrow("no leader");
  const again = shared.done();
  expect(ends).toHaveLength(2);
  ends[1]?.();
  await again;
});

/** Creates the access control of a node that must catch up before it can reject a token. */
function laggingNode() {
  const { ends, work } = manualWork();
  const users = { revision: 1n, find: () => undefined, mayBeNewUser: () => true, onChange: () => () => {} };
  const options = { users: () => users, catchUp: work, anonymous: false };
  const access = new AccessControl({ ...options, logger: SILENT, clock: new ManualClock() });
  const caller = { remoteAddress: "10.0.0.9", isLocal: false, isCertified: false, isPeer: false };
  const admit = async (token: string, bytes?: number) =>
    access.admitCall(KvService.method.get, { ...caller, authorization: `Bearer ${token}` }, bytes);
  return { ends, admit };
}

test("many bogus logins cause only one catch-up at a time", async () => {
  const { ends, admit } = laggingNode();
  const calls = Array.from({ length: 1_000 }, (_, at) => admit(`${at}`));
  const refused = Promise.allSettled(calls);
  expect(ends).toHaveLength(1);
  ends[0]?.();
  await expect.poll(() => ends.length).toBe(2);
  ends[1]?.();
  const codes = (await refused).map((call) => (call.status === "rejected" ? call.reason.code : undefined));
  expect(new Set(codes)).toEqual(new Set([Code.Unauthenticated]));
});

test("calls that wait for a catch-up stay within a memory limit, and release their share", async () => {
  const { ends, admit } = laggingNode();
  const call = () => admit("x", HALF_BYTES).catch((error: unknown) => errorDetail(error)?.reason);
  for (const _ of ["once", "and again"]) {
    const waiting = call();
    expect(await call()).toBe("noLeader");
    await expect.poll(() => ends.length).toBe(1);
    ends.pop()?.();
    expect(await waiting).toBe("unauthenticated");
  }
});
