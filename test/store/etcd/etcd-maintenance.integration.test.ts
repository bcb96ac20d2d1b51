// Tests etcd's Maintenance service.

import { create } from "@bufbuild/protobuf";
import { Code, createClient, createRouterTransport } from "@connectrpc/connect";
import { expect, onTestFinished, test, vi } from "vitest";
import { AlarmType, KV, Maintenance } from "../../../src/gen/etcd/rpc_pb.js";
import { RaftNodeError } from "../../../src/raft/runtime/errors.js";
import type { SpaceState } from "../../../src/raft/runtime/ports/log.js";
import { LeaderCalls } from "../../../src/server/services/leader/leader-calls.js";
import { etcdMaintenance } from "../../../src/store/etcd/etcd-maintenance.js";
import { etcdRoutes } from "../../../src/store/etcd/etcd-routes.js";
import { EtcdStore } from "../../../src/store/etcd/etcd-store.js";
import { soon, startMemoryNode, turnsUntil } from "../memory-node.js";
import { directContext } from "./direct-call.js";

const NO_SPACE = { alarms: [{ memberID: 1n, alarm: AlarmType.NOSPACE }], errors: ["etcdserver: no space"] };
const EXPECTED: Readonly<Record<SpaceState, object>> = {
  ok: { alarms: [], errors: [] },
  full: NO_SPACE,
  exhausted: NO_SPACE,
};

test.each(Object.entries(EXPECTED))("reports alarms and errors when space is %s", async (space, expected) => {
  const { transport, parts } = await startMemoryNode(onTestFinished);
  const status = parts.node.status();
  vi.spyOn(parts.node, "status").mockReturnValue(Object.assign(status, { space }));
  const maintenance = createClient(Maintenance, transport);
  const { alarms } = await maintenance.alarm({});
  const { errors } = await maintenance.status({});
  expect({ alarms, errors }).toMatchObject(expected);
});

test("status reports the node's own state", async () => {
  const { transport, parts } = await startMemoryNode(onTestFinished);
  const numbers = { leaderId: 9n, lastIndex: 8n, term: 7n, applied: 6n, promotable: false };
  const status = Object.assign(parts.node.status(), numbers);
  vi.spyOn(parts.node, "status").mockReturnValue(status);
  expect(await createClient(Maintenance, transport).status({})).toMatchObject({
    leader: 9n,
    raftIndex: 8n,
    raftTerm: 7n,
    raftAppliedIndex: 6n,
    isLearner: true,
    dbSize: BigInt(parts.machine.fileBytes),
    dbSizeInUse: BigInt(parts.machine.usedBytes),
    version: "3.7.1",
    storageVersion: "3.7.0",
  });
  Object.assign(status, { leaderId: undefined, promotable: true });
  expect(await createClient(Maintenance, transport).status({})).toMatchObject({
    leader: 0n,
    isLearner: false,
  });
});

test("defragment has a deadline of ten minutes", async () => {
  const { transport, parts } = await startMemoryNode(onTestFinished);
  const compact = vi
    .spyOn(parts.node, "compact")
    .mockResolvedValue({ firstIndex: 1n, fileBytes: 0, freeBytes: 0 });
  await createClient(Maintenance, transport).defragment({});
  expect(compact.mock.calls[0]?.[0]?.deadlineMs).toBe(10 * 60_000);
});

test("hashKV rejects a future revision", async () => {
  const { transport, parts } = await startMemoryNode(onTestFinished);
  const hashed = createClient(Maintenance, transport).hashKV({ revision: parts.machine.revision + 1n });
  await expect(hashed).rejects.toMatchObject({
    code: Code.OutOfRange,
    rawMessage: "etcdserver: mvcc: required revision is a future revision",
  });
});

test("the limit on concurrent backups is shared by all ports", async () => {
  const { parts } = await startMemoryNode(onTestFinished);
  const routes = etcdRoutes(parts);
  const ports = [1, 2].map(() => createClient(Maintenance, createRouterTransport(routes)));
  // All backups hang.
  const open = vi.spyOn(parts.node.internals, "openSnapshot").mockReturnValue(new Promise(() => {}));
  const begin = async (nth: number) => ports[nth % 2]?.snapshot({})[Symbol.asyncIterator]().next();
  for (let nth = 0; nth < 4; nth += 1) void begin(nth);
  await turnsUntil(() => open.mock.calls.length === 4);
  await expect(soon(begin(4))).rejects.toThrow("etcdserver: too many requests");
});

test("a backup reflects the current store, and each chunk reports the remaining bytes", async () => {
  const { transport, parts } = await startMemoryNode(onTestFinished);
  const sizes: bigint[] = [];
  for (const key of ["a", "b"]) {
    await createClient(KV, transport).put({ key: Buffer.from(key), value: new Uint8Array(2_000) });
    const totals = new Set<bigint>();
    let received = 0n;
    for await (const { blob, remainingBytes, header } of createClient(Maintenance, transport).snapshot({})) {
      received += BigInt(blob.length);
      totals.add(received + remainingBytes);
      expect(header?.revision).toBe(parts.machine.revision);
    }
    expect([...totals]).toEqual([received]);
    sizes.push(received);
  }
  expect(sizes[1]).toBeGreaterThan(sizes[0] ?? 0n);
});

test("moveLeader reports a failed transfer", async () => {
  const { transport, parts } = await startMemoryNode(onTestFinished);
  const late = new RaftNodeError("deadlineExceeded", "timed out");
  const transfer = vi.spyOn(parts.node, "transferLeadership").mockRejectedValue(late);
  await expect(createClient(Maintenance, transport).moveLeader({ targetID: 1n })).rejects.toThrow(
    "request timed out",
  );
  expect(transfer.mock.calls).toMatchObject([[1n, { deadlineMs: expect.any(Number) }]]);
});

test("moveLeader works on a leader that cannot apply its log", async () => {
  const { parts, transport } = await startMemoryNode(onTestFinished);
  const { node, clock } = parts;
  const dialer = { dial: () => transport, neverSent: () => true };
  const calls = new LeaderCalls({ node, dialer, clock, rulesRevision: () => 1n });
  vi.spyOn(node, "readIndex").mockRejectedValue(new RaftNodeError("inboxFull", "too many pending requests"));
  const maintenance = createClient(Maintenance, createRouterTransport(etcdRoutes({ ...parts, calls })));
  await expect(maintenance.moveLeader({ targetID: 1n })).resolves.toBeDefined();
});

test("a backup interrupted by a stop fails before its trailer is sent", async () => {
  const { parts, transport } = await startMemoryNode(onTestFinished);
  await createClient(KV, transport).put({ key: Buffer.from("a") });
  const { snapshot } = etcdMaintenance(parts, new EtcdStore(parts));
  const method = Maintenance.method.snapshot;
  const blobs = snapshot(create(method.input), directContext(method))[Symbol.asyncIterator]();
  await blobs.next();
  await parts.calls.drain(0);
  await expect(blobs.next()).rejects.toThrow("etcdserver: server stopped");
});

test("each cluster has its own id, even within one process", async () => {
  const { parts, transport } = await startMemoryNode(onTestFinished);
  const name = vi.spyOn(parts.node, "clusterId", "get");
  const numbers: unknown[] = [];
  for (const cluster of ["test", "other", "test"]) {
    name.mockReturnValue(cluster);
    numbers.push((await createClient(Maintenance, transport).status({})).header?.clusterId);
  }
  expect(numbers).toEqual([0x9f86d081884c7d65n, 0xd9298a10d1b07358n, 0x9f86d081884c7d65n]);
});
