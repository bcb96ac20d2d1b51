// Tests each step of acquiring and releasing a lock against a node that is silent or rejects the step.

import { getEventListeners } from "node:events";
import { describe, expect, test, vi } from "vitest";
import { endOf, failsWith, inOrder, type Script, scriptedClient } from "../../client/scripted-nodes.js";

const NEXT_PAGE = { nextPageToken: "AQ==" };
/** The contender that is first in the queue. */
const HOLDER = { key: "job/holder", createRevision: "1", leaseId: "9" };

/** Creates a client of a node whose queue contains the last key that was set. Non-empty replies from `script` take precedence. */
function start(script: Script = () => ({})) {
  let key = "";
  return scriptedClient(async (call) => {
    const [reply = {}] = [await script(call)].flat();
    if (reply === "silence" || reply instanceof Error || Object.keys(reply).length > 0) return reply;
    if (call.method === "Set") key = Object(call.request).key;
    const own = { key, createRevision: "2", leaseId: "1" };
    return { GrantLease: { leaseId: "1" }, Range: { entries: [own] } }[call.method] ?? {};
  });
}

test.each(["GrantLease", "Set", "Range"])(
  "an aborted lock call does not wait for the response to %s",
  async (method) => {
    const { client, nowMs } = start(inOrder(method, "silence"));
    const leaving = new AbortController();
    setTimeout(() => leaving.abort("enough"), 100);
    expect([await endOf(client.lock("job", { signal: leaving.signal })), nowMs()]).toEqual(["enough", 100]);
  },
);

test("a lock call reads the queue without values", async () => {
  const { client, callsOf } = start();
  await endOf(client.lock("job"));
  expect(callsOf("Range").map(({ request }) => request)).toEqual([
    { range: { prefix: "job/" }, keysOnly: true },
  ]);
});

test("rereading the queue discards the pages read before", async () => {
  const { client, callsOf } = start(
    inOrder("Range", { entries: [HOLDER], ...NEXT_PAGE }, failsWith("compacted"), {}),
  );
  const onWaiting = () => expect.unreachable("the lock has no holder to wait for");
  expect(await endOf(client.lock("job", { onWaiting }))).toMatchObject({ lease: { id: 1n } });
  expect(callsOf("Range")).toHaveLength(3);
});

test.each([
  ["its first page is compacted", [failsWith("compacted")], "compacted"],
  ["a later page is denied", [NEXT_PAGE, failsWith("permissionDenied")], "permissionDenied"],
])("the queue is not reread when %s", async (_, pages, reason) => {
  const { client } = start(inOrder("Range", ...pages, {}));
  expect(await endOf(client.lock("job"))).toMatchObject({ reason });
});

describe.each(["lock", "campaign"] as const)("a %s with a caller-provided lease", (method) => {
  async function holding(script: Script) {
    const started = start(script);
    const lease = await start().client.grantLease({ ttlMs: 600_000 });
    const { client } = started;
    const lock = await (method === "lock"
      ? client.lock("job", { lease })
      : client.campaign("job", "me", { lease }));
    return { ...started, lease, lock };
  }

  test("retries a failed release once a second until it succeeds", async () => {
    const failure = failsWith("unauthenticated");
    const { lock, lease, callsOf } = await holding(
      inOrder("Delete", failure, failsWith("txnAnswerLost"), failure, {}),
    );
    await expect(lock.release()).rejects.toMatchObject({ reason: "unauthenticated" });
    await vi.advanceTimersByTimeAsync(10_000);
    const request = { key: lock.key };
    expect(callsOf("Delete")).toMatchObject([0, 1_000, 2_000, 3_000].map((atMs) => ({ atMs, request })));
    expect(getEventListeners(lease.signal, "abort"), "abort listeners on the lease").toHaveLength(1);
  });

  test.each(["invalidArgument", "permissionDenied", "tooLarge"] as const)(
    "does not retry a release after %s",
    async (reason) => {
      const { lock, callsOf } = await holding(inOrder("Delete", failsWith(reason)));
      await expect(lock.release()).rejects.toMatchObject({ reason });
      await vi.advanceTimersByTimeAsync(2_000);
      expect(callsOf("Delete")).toHaveLength(1);
    },
  );

  test("does not retry a release after the client is closed", async () => {
    const { client, lock, callsOf } = await holding(inOrder("Delete", failsWith("unauthenticated")));
    await expect(lock.release()).rejects.toThrow();
    await client.close();
    await vi.advanceTimersByTimeAsync(2_000);
    expect(callsOf("Delete")).toHaveLength(1);
  });
});
