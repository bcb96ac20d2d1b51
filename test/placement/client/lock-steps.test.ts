// The steps of taking and freeing a lock, each at a node that is silent or refuses it.

import { getEventListeners } from "node:events";
import { describe, expect, test, vi } from "vitest";
import { endOf, inOrder, type Script, says, scriptedClient } from "./scripted-nodes.js";

const NEXT_PAGE = { nextPageToken: "AQ==" };
/** Who was there first. */
const HOLDER = { key: "job/holder", createRevision: "1", leaseId: "9" };

/** A node at which the queue has the last key that was set, and does as `script` says where that says something. */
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
  "who gives up does not wait for the answer to %s",
  async (method) => {
    const { client, nowMs } = start(inOrder(method, "silence"));
    const leaving = new AbortController();
    setTimeout(() => leaving.abort("enough"), 100);
    expect([await endOf(client.lock("job", { signal: leaving.signal })), nowMs()]).toEqual(["enough", 100]);
  },
);

test("who waits for a lock reads no values of the others", async () => {
  const { client, callsOf } = start();
  await endOf(client.lock("job"));
  expect(callsOf("Range").map(({ request }) => request)).toEqual([
    { range: { prefix: "job/" }, keysOnly: true },
  ]);
});

test("a queue that is read again has nothing of the pages before", async () => {
  const { client, callsOf } = start(
    inOrder("Range", { entries: [HOLDER], ...NEXT_PAGE }, says("compacted"), {}),
  );
  const onWaiting = () => expect.unreachable("the holder has gone");
  expect(await endOf(client.lock("job", { onWaiting }))).toMatchObject({ lease: { id: 1n } });
  expect(callsOf("Range")).toHaveLength(3);
});

test.each([
  ["its first page is called compacted", [says("compacted")], "compacted"],
  ["a later page is refused", [NEXT_PAGE, says("permissionDenied")], "permissionDenied"],
])("a queue is not read again when %s", async (_, pages, reason) => {
  const { client } = start(inOrder("Range", ...pages, {}));
  expect(await endOf(client.lock("job"))).toMatchObject({ reason });
});

describe.each(["lock", "campaign"] as const)("a %s under a lease of the caller's", (way) => {
  async function holding(script: Script) {
    const started = start(script);
    const lease = await start().client.grantLease({ ttlMs: 600_000 });
    const { client } = started;
    const lock = await (way === "lock"
      ? client.lock("job", { lease })
      : client.campaign("job", "me", { lease }));
    return { ...started, lease, lock };
  }

  test("is freed once a second until that succeeds", async () => {
    const failure = says("unauthenticated");
    const { lock, lease, callsOf } = await holding(
      inOrder("Delete", failure, says("txnAnswerLost"), failure, {}),
    );
    await expect(lock.release()).rejects.toMatchObject({ reason: "unauthenticated" });
    await vi.advanceTimersByTimeAsync(10_000);
    const request = { key: lock.key };
    expect(callsOf("Delete")).toMatchObject([0, 1_000, 2_000, 3_000].map((atMs) => ({ atMs, request })));
    expect(getEventListeners(lease.signal, "abort"), "only the lease's client listens").toHaveLength(1);
  });

  test.each(["invalidArgument", "permissionDenied", "tooLarge"] as const)(
    "is not freed again after %s",
    async (reason) => {
      const { lock, callsOf } = await holding(inOrder("Delete", says(reason)));
      await expect(lock.release()).rejects.toMatchObject({ reason });
      await vi.advanceTimersByTimeAsync(2_000);
      expect(callsOf("Delete")).toHaveLength(1);
    },
  );

  test("is not freed again by a client that was closed", async () => {
    const { client, lock, callsOf } = await holding(inOrder("Delete", says("unauthenticated")));
    await expect(lock.release()).rejects.toThrow();
    await client.close();
    await vi.advanceTimersByTimeAsync(2_000);
    expect(callsOf("Delete")).toHaveLength(1);
  });
});
