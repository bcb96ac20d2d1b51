// Tests etcd's Lease service, in which TTLs are in seconds, ids may be negative, and clients may ask about expired leases.

import { Code, createClient } from "@connectrpc/connect";
import { expect, onTestFinished, test, vi } from "vitest";
import { Lock } from "../../../src/gen/etcd/lock_pb.js";
import { KV, Lease } from "../../../src/gen/etcd/rpc_pb.js";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { RaftNodeError } from "../../../src/raft/runtime/errors.js";
import { encodeAllowFormat } from "../../../src/store/kv/commands/kv-command.js";
import { NEWEST_COMMAND_FORMAT } from "../../../src/store/kv/kv-formats.js";
import { startMemoryNode, turnsUntil } from "../memory-node.js";

const bytes = (text: string) => Uint8Array.from(Buffer.from(text));
const UNKNOWN = { rawMessage: "etcdserver: requested lease not found", code: Code.NotFound };

async function start() {
  const { transport, clock, parts } = await startMemoryNode(onTestFinished);
  const lease = createClient(Lease, transport);
  const keepAlive = async (...ids: readonly bigint[]) => {
    const left: bigint[] = [];
    const requests = async function* () {
      for (const ID of ids) yield { ID };
    };
    for await (const { ID, TTL } of lease.leaseKeepAlive(requests())) {
      expect(ID).toBe(ids[left.length]);
      left.push(TTL);
    }
    return left;
  };
  return {
    kv: createClient(KV, transport),
    lock: createClient(Lock, transport),
    lease,
    keepAlive,
    clock,
    parts,
    own: createClient(KvService, transport),
  };
}

test("a client-chosen lease id works in every call, even if negative", async () => {
  const { kv, lock, lease, keepAlive } = await start();
  const key = bytes("k");
  for (const ID of [7n, (1n << 63n) - 1n, -5n, -(1n << 63n)]) {
    expect(await lease.leaseGrant({ ID, TTL: 60n })).toMatchObject({ ID, TTL: 60n });
    await expect(lease.leaseGrant({ ID, TTL: 60n })).rejects.toMatchObject({
      rawMessage: "etcdserver: lease already exists",
      code: Code.FailedPrecondition,
    });
    // A plain put takes a different code path than one with `prevKv`.
    for (const prevKv of [false, true]) {
      await kv.put({ key, lease: ID, prevKv });
      expect((await kv.range({ key })).kvs).toMatchObject([{ lease: ID }]);
    }
    expect((await lock.lock({ name: bytes("job"), lease: ID })).key).toBeDefined();
    expect(await lease.leaseTimeToLive({ ID, keys: true })).toMatchObject({ ID, keys: { length: 2 } });
    expect((await lease.leaseLeases({})).leases).toMatchObject([{ ID }]);
    expect(await keepAlive(ID)).toEqual([60n]);
    await lease.leaseRevoke({ ID });
    expect((await kv.range({ key: bytes("\0"), rangeEnd: bytes("\0") })).count).toBe(0n);
    await expect(lease.leaseRevoke({ ID })).rejects.toMatchObject(UNKNOWN);
  }
});

test("a lease TTL ranges from one second to centuries", async () => {
  const { lease, keepAlive, parts } = await start();
  await parts.node.propose(encodeAllowFormat(NEWEST_COMMAND_FORMAT));
  for (const [requested, given] of [
    [-5n, 1n],
    [0n, 1n],
    [1n, 1n],
    [9_000_000_000n, 9_000_000_000n],
  ] as const) {
    const { ID, TTL } = await lease.leaseGrant({ TTL: requested });
    expect([TTL, (await lease.leaseTimeToLive({ ID })).grantedTTL, ...(await keepAlive(ID))]).toEqual([
      given,
      given,
      given,
    ]);
  }
  await expect(lease.leaseGrant({ TTL: 9_000_000_001n })).rejects.toMatchObject({
    rawMessage: "etcdserver: too large lease TTL",
    code: Code.OutOfRange,
  });
});

test("a keep-alive stream reports expired leases and keeps renewing the others", async () => {
  const { lease, keepAlive, clock } = await start();
  const [{ ID }, { ID: short }] = [await lease.leaseGrant({ TTL: 10n }), await lease.leaseGrant({ TTL: 2n })];
  expect((await lease.leaseLeases({})).leases).toMatchObject([{ ID }, { ID: short }]);
  await clock.advance(1_200);
  // The time is rounded down, as in etcd.
  expect(await lease.leaseTimeToLive({ ID })).toMatchObject({ TTL: 8n, grantedTTL: 10n, keys: [] });
  await clock.advance(2_000);
  expect(await keepAlive(404n, ID, short, ID)).toEqual([0n, 10n, 0n, 10n]);
  expect(await lease.leaseTimeToLive({ ID })).toMatchObject({ TTL: 10n });
  expect(await lease.leaseTimeToLive({ ID: short })).toMatchObject({ ID: short, TTL: -1n, grantedTTL: 0n });
});

test("a temporary renewal failure is not reported as an expired lease", async () => {
  const { lease, keepAlive, parts } = await start();
  const { ID } = await lease.leaseGrant({ TTL: 10n });
  vi.spyOn(parts.writer.lessor, "keep").mockRejectedValue(
    new RaftNodeError("inboxFull", "too many pending requests"),
  );
  await expect(keepAlive(ID)).rejects.toMatchObject({ rawMessage: "etcdserver: too many requests" });
});

test("a lease's keys are returned on request, in order, including binary keys", async () => {
  const { kv, lease } = await start();
  const { ID } = await lease.leaseGrant({ TTL: 10n });
  const keys = [bytes("a"), bytes("b"), Uint8Array.of(0x63, 0xff)];
  for (const key of keys.toReversed()) await kv.put({ key, lease: ID });
  const response = await lease.leaseTimeToLive({ ID, keys: true });
  expect(response.keys.map((key) => Uint8Array.from(key))).toEqual(keys);
  expect((await lease.leaseTimeToLive({ ID })).keys).toEqual([]);
});

test("a native lease's TTL is rounded down to seconds for etcd's clients", async () => {
  const { lease, keepAlive, own } = await start();
  const { leaseId: ID } = await own.grantLease({ ttlMs: 2_900 });
  expect(await keepAlive(ID)).toEqual([2n]);
  expect(await lease.leaseTimeToLive({ ID })).toMatchObject({ grantedTTL: 2n });
});

test("a rebuilt store does not grant the lease ids of its predecessor", async () => {
  const [former, rebuilt] = [await start(), await start()];
  const { ID } = await former.lease.leaseGrant({ TTL: 60n });
  await rebuilt.lease.leaseGrant({ TTL: 60n });
  expect(await rebuilt.keepAlive(ID)).toEqual([0n]);
});

test("the renewals on one stream wait for a confirmation of leadership together", async () => {
  const { lease, keepAlive, parts, clock } = await start();
  const ids = await Promise.all(
    Array.from({ length: 300 }, async () => (await lease.leaseGrant({ TTL: 60n })).ID),
  );
  await clock.advance(1_000);
  let confirm = (_: bigint): void => {};
  const confirmation = new Promise<bigint>((resolve) => {
    confirm = resolve;
  });
  const readIndex = vi.spyOn(parts.node, "readIndex").mockReturnValue(confirmation);
  const renewed = keepAlive(...ids);
  await turnsUntil(() => readIndex.mock.calls.length >= 100);
  expect(readIndex.mock.calls.length).toBeGreaterThanOrEqual(100);
  confirm(0n);
  expect(await renewed).toEqual(ids.map(() => 60n));
});
