// Tests snapshot downloads through RaftAdminService, over real sockets and in both protocols. The body and checksum match the
// file, and a slow client costs the node no memory.

import { readdirSync } from "node:fs";
import { connect } from "node:http2";
import { join } from "node:path";
import { createClient } from "@connectrpc/connect";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { RaftAdminService } from "../../../src/gen/raftnode/admin_pb.js";
import { RaftMetricsService } from "../../../src/gen/raftnode/metrics_pb.js";
import { noDiskSpace } from "../../../src/raft/storage/snapshots/snapshot-file.js";
import { SnapshotDownloads } from "../../../src/server/services/snapshot-download.js";
import { adminRoutes } from "../../../src/start/admin-routes.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";
import { crc32 } from "../../../src/util/checksum.js";
import { PROTOCOLS, type Protocol, refusalOf, serve, transportTo } from "../../support/calls.js";
import { addressesFor, leaderOf, startGroup, startWords, untilAllHold } from "../../support/nodes.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { FAKE_DIALER } from "./fakes.js";

async function download(admin: ReturnType<typeof adminOf>, take: boolean) {
  const chunks: Uint8Array[] = [];
  let size = 0n;
  let info: { index: bigint; checksum: number; sizeBytes: bigint; clusterId: string } | undefined;
  for await (const { part } of admin.downloadSnapshot({ take })) {
    if (part.case === "snapshot") info = part.value;
    if (part.case !== "chunk") continue;
    expect(part.value.offset).toBe(size);
    chunks.push(part.value.data);
    size += BigInt(part.value.data.length);
  }
  return { info, body: Buffer.concat(chunks) };
}

function adminOf(at: Parameters<typeof transportTo>[0], protocol: Protocol) {
  return createClient(RaftAdminService, transportTo(at, protocol));
}

describe.each(PROTOCOLS)("a backup over %s", (protocol) => {
  test("contains the called node's latest snapshot, or a new one on request", async () => {
    const { nodes, leader, members } = await startGroup(3);
    const follower = nodes.find((embedded) => embedded !== leader);
    if (follower === undefined) throw new Error("the group has no follower");
    const { index } = await leader.node.propose(Buffer.from("one "));
    await expect.poll(() => follower.stateMachine.appliedIndex).toBeGreaterThanOrEqual(index);
    const admin = adminOf(follower, protocol);

    // No snapshot exists yet, so one is taken.
    const first = await download(admin, false);
    expect(first.body.toString()).toBe("one ");
    expect(first.info).toMatchObject({ sizeBytes: 4n, checksum: crc32(first.body), clusterId: "test" });
    expect(first.info?.index).toBeGreaterThanOrEqual(index);

    await leader.node.propose(Buffer.from("two"));
    await untilAllHold([follower], "one two");
    expect((await download(admin, false)).body.toString()).toBe("one ");
    const { snapshot } = await admin.takeSnapshot({});
    expect(snapshot?.membership?.members.map(({ id, address }) => ({ id, address }))).toEqual(members);
    const newest = await download(admin, false);
    expect(newest.body.toString()).toBe("one two");
    expect(newest.info).toEqual(snapshot);
    expect((await download(admin, true)).body.toString()).toBe("one two");
    // Snapshots are taken only on the node that was called.
    expect(leader.node.metrics.counters.snapshotsCreated).toBe(0);
    expect(follower.node.metrics.counters.snapshotsCreated).toBe(3);
  });

  test("is read no faster than the client consumes it", async () => {
    const { leader } = await startGroup(1);
    await leader.node.propose(Buffer.from("word"));
    const chunkCount = 256;
    let read = 0;
    const { snapshot, body } = await leader.node.internals.openSnapshot();
    await body.close();
    const chunk = new Uint8Array(256 * 1024);
    const large = { sizeBytes: chunkCount * chunk.length, close: async () => {} };
    const readChunk = () => {
      read += 1;
      return chunk;
    };
    // This body counts every chunk that is read.
    const { node } = leader;
    const counted = { ...large, read: async () => readChunk() };
    const opening = vi.spyOn(node.internals, "openSnapshot").mockResolvedValue({ snapshot, body: counted });
    onTestFinished(() => opening.mockRestore());
    const { address } = await serve(adminRoutes({ node, calls: leader.calls, dialer: FAKE_DIALER }));
    // connect-node's client reads 64 MiB ahead, so the test uses a raw session.
    const session = connect(`http://${address}`);
    onTestFinished(() => session.destroy());
    const stream = session.request({
      ":method": "POST",
      ":path": "/raftnode.v1.RaftAdminService/DownloadSnapshot",
      "content-type": protocol === "gRPC" ? "application/grpc+proto" : "application/connect+proto",
    });
    stream.end(Buffer.alloc(5));
    await new Promise((resolve) => stream.once("readable", resolve));
    // The client has stopped reading. Without backpressure, the whole body would be read during these calls.
    const others = createClient(RaftMetricsService, transportTo(leader));
    for (let call = 0; call < 100; call += 1) await others.leader({});
    expect(read).toBeLessThan(4);
    let bytes = 0;
    for await (const data of stream) bytes += Buffer.byteLength(data);
    expect(bytes).toBeGreaterThan(chunkCount * chunk.length);
    expect(read).toBe(chunkCount);
  });
});

test("a stalled download releases its snapshot after five minutes, a slow one does not", async () => {
  const members = await addressesFor(1);
  const dataDir = temporaryFolder();
  const leader = await leaderOf(await Promise.all(members.map((at) => startWords(at, { members, dataDir }))));
  await leader.node.propose(Buffer.from("word"));
  const clock = new ManualClock();
  const downloads = new SnapshotDownloads(leader.node, clock);
  const { signal } = new AbortController();
  const begin = () => downloads.download(true, signal);
  const slow = begin();
  await slow.next();
  await clock.advance(299_000);
  expect((await slow.next()).value?.part.case).toBe("chunk");
  const hanging = [slow, begin(), begin(), begin()];
  const started = hanging.slice(1).map((each) => each.next());
  // This download starts concurrently with those that fill the slots.
  await expect(begin().next()).rejects.toMatchObject({ code: "inboxFull" });
  await Promise.all(started);
  await clock.advance(300_000);
  await expect.poll(() => readdirSync(join(dataDir, "snapshots"))).toHaveLength(1);
  const another = async () => {
    const next = begin();
    const first = await next.next().catch(() => undefined);
    await next.return(undefined);
    return first?.value?.part.case;
  };
  // The slots are freed only after the files have closed, which takes real time.
  await expect.poll(another).toBe("snapshot");
  for (const each of hanging) await expect(each.next()).rejects.toMatchObject({ code: "deadlineExceeded" });
});

test("a node that has not joined a cluster rejects backups with an explanation", async () => {
  const [at] = await addressesFor(1);
  await startWords(at);
  const admin = adminOf(at, "Connect");
  const refusals = [await refusalOf(admin.takeSnapshot({})), await refusalOf(download(admin, false))];
  for (const { reason, message } of refusals) {
    expect(reason).toBe("notMember");
    expect(message).toBe("this node waits to be added to a cluster and has no data yet: use another node");
  }
});

test("a failed snapshot is reported and the node keeps working", async () => {
  const { leader } = await startGroup(1);
  await leader.node.propose(Buffer.from("word"));
  leader.stateMachine.snapshot = async () => {
    throw new Error("the application failed");
  };
  const admin = adminOf(leader, "Connect");
  const refused = await refusalOf(admin.takeSnapshot({}));
  expect(refused.message).toContain("the application failed");
  const { result } = await leader.node.propose(Buffer.from("s"));
  expect(Buffer.from(result).toString()).toBe("words");
});

test("a node whose disk is full refuses a download with noSpace, and advises another node", async () => {
  const fail = () => Promise.reject(noDiskSpace("1.tmp", "the disk is full"));
  const downloads = new SnapshotDownloads({
    clusterId: "c",
    takeSnapshot: fail,
    internals: { openSnapshot: fail },
  });
  await expect(downloads.download(true, new AbortController().signal).next()).rejects.toMatchObject({
    name: "RaftNodeError",
    message: expect.stringContaining("another node"),
  });
});
