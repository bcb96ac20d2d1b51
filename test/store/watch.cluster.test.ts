// Tests watches on three real nodes over HTTP/2, across restarts, leader changes and compaction.

import { expect, onTestFinished, test } from "vitest";
import { PlacementError } from "../../src/client/error.js";
import type { PlacementClient } from "../../src/store/client/client.js";
import type { KeySelection } from "../../src/store/client/key-space.js";
import type { WatchClientOptions, WatchedChange } from "../../src/store/client/watch.js";
import { clientOf } from "../support/client.js";
import { TestCluster } from "./cluster.js";

/** Collects a watch's updates from the moment it is established until the test ends. */
async function watching(client: PlacementClient, keys: KeySelection, options: WatchClientOptions = {}) {
  const controller = new AbortController();
  const changes: WatchedChange[] = [];
  const marks: bigint[] = [];
  const updates = client.watch(keys, { ...options, signal: controller.signal });
  await updates.next();
  const ended = (async () => {
    for await (const update of updates) {
      changes.push(...update.changes);
      if (update.changes.length === 0) marks.push(update.revision);
    }
  })();
  const stop = async () => {
    controller.abort();
    await ended;
  };
  onTestFinished(stop);
  return { changes, marks, stop };
}

function shown(change: WatchedChange): string {
  const before = change.previous === undefined ? "" : ` was ${text(change.previous.value)}`;
  if (change.kind === "delete") return `-${change.key}@${change.modRevision}${before}`;
  const { key, value, modRevision, version } = change.entry;
  return `${key}=${text(value)}@${modRevision} v${version}${before}`;
}

function text(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString();
}

test("no change is lost or duplicated during a rolling restart", async () => {
  const cluster = await TestCluster.start(onTestFinished, 3);
  const writer = clientOf(cluster.endpoints);
  const watches = await Promise.all(
    cluster.endpoints.map((endpoint, at) =>
      // Each client lists a different node first, and may fail over to any.
      watching(clientOf([endpoint, ...cluster.endpoints.filter((_, other) => other !== at)]), {
        prefix: "n/",
      }),
    ),
  );
  const stop = new AbortController();
  const revisions: bigint[] = [];
  const writing = (async () => {
    for (let number = 0; !stop.signal.aborted; number += 1) {
      revisions.push((await writer.set(`n/${number % 10}`, `${number}`)).revision);
    }
  })();
  const first = await cluster.leader();
  for (const id of [first, ...[1n, 2n, 3n].filter((other) => other !== first)]) {
    await cluster.stopNode(id);
    const before = revisions.length;
    await expect.poll(() => revisions.length).toBeGreaterThan(before + 20);
    await cluster.startNode(id);
  }
  stop.abort();
  await writing;
  expect(revisions).toEqual(revisions.map((_, at) => BigInt(at) + 1n));
  for (const { changes } of watches) {
    await expect.poll(() => changes.length).toBe(revisions.length);
    const seen = changes.map((change) => (change.kind === "set" ? change.entry.modRevision : 0n));
    expect(seen).toEqual(revisions);
  }
});

test("an idle, up-to-date watch survives a rolling restart", async () => {
  const cluster = await TestCluster.start(onTestFinished, 3);
  const writer = clientOf(cluster.endpoints);
  const areAllowed = () => cluster.nodes.every(({ store }) => store.commandFormats.allowed > 1);
  await expect.poll(areAllowed).toBe(true);
  const options = { progressIntervalMs: 600_000 };
  const watches = await Promise.all(
    cluster.endpoints.map(() => watching(clientOf(cluster.endpoints), { prefix: "quiet/" }, options)),
  );
  for (const id of [1n, 2n, 3n]) {
    for (let number = 0; number < 20; number += 1) await writer.set("busy", `${number}`);
    await cluster.stopNode(id);
    await cluster.startNode(id);
    await cluster.leader();
  }
  await writer.set("quiet/now", "");
  for (const { changes } of watches) {
    await expect.poll(() => changes.map(shown)).toEqual(["quiet/now=@61 v1"]);
  }
});

test("a watch fails as compacted only if no node retains its revision", async () => {
  const cluster = await TestCluster.start(onTestFinished, 3, {
    perNode: (id) => ({ limits: { historyRevisions: id === 1n ? 1 : 10 } }),
  });
  const writer = clientOf(cluster.endpoints);
  for (let number = 0; number < 30; number += 1) await writer.set(`k${number}`, "v");
  const updates = writer.watch({ prefix: "k" }, { fromRevision: 5n });
  const failure = await updates.next().then(
    () => undefined,
    (error: unknown) => error,
  );
  if (!(failure instanceof PlacementError)) throw new Error("the watch began");
  expect([failure.reason, failure.outcome]).toEqual(["compacted", "notApplied"]);
  expect(failure.message).toMatch(/revision 5 was compacted: this node keeps changes from \d+ on/);

  // The first node that is tried retains less history than the others.
  const client = clientOf(cluster.endpoints, { random: () => 0 });
  const resumed = await watching(client, { prefix: "k" }, { fromRevision: 28n });
  await expect.poll(() => resumed.changes.map(shown)).toEqual(["k27=v@28 v1", "k28=v@29 v1", "k29=v@30 v1"]);
});
