// Tests server-side locks and elections, requested through different nodes.

import { createClient } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { expect, test } from "vitest";
import { Election } from "../../../src/gen/etcd/election_pb.js";
import { Lock } from "../../../src/gen/etcd/lock_pb.js";
import { KV, Lease } from "../../../src/gen/etcd/rpc_pb.js";
import { sharedCluster } from "../shared-cluster.js";

const emptyCluster = sharedCluster();

const bytes = (text: string) => Uint8Array.from(Buffer.from(text));
const text = (value: Uint8Array | undefined) => Buffer.from(value ?? []).toString();

async function clients() {
  const cluster = await emptyCluster();
  return cluster.endpoints.map((address) => {
    const transport = createGrpcTransport({ baseUrl: `http://${address}` });
    const lease = createClient(Lease, transport);
    return {
      kv: createClient(KV, transport),
      lock: createClient(Lock, transport),
      election: createClient(Election, transport),
      grant: async () => (await lease.leaseGrant({ TTL: 60n })).ID,
      revoke: (ID: bigint) => lease.leaseRevoke({ ID }),
    };
  });
}

/** Resolves once there are `count` keys under the name. */
async function queued(
  kv: Awaited<ReturnType<typeof clients>>[number]["kv"] | undefined,
  name: string,
  count: number,
) {
  for (;;) {
    const range = await kv?.range({ key: bytes(`${name}/`), rangeEnd: bytes(`${name}0`), countOnly: true });
    if (range?.count === BigInt(count)) return;
  }
}

test("a lock is granted in request order and released with its lease", async () => {
  const [a, b, c] = await clients();
  if (a === undefined || b === undefined || c === undefined) throw new Error("expected three nodes");
  const [first, second] = [await a.grant(), await b.grant()];
  const name = bytes("job");
  const { key } = await a.lock.lock({ name, lease: first });
  const had: string[] = ["a"];
  const waiting = [b.lock.lock({ name, lease: second }).then(() => had.push("b"))];
  await queued(a.kv, "job", 2);
  waiting.push(c.lock.lock({ name }).then(() => had.push("c")));
  await queued(a.kv, "job", 3);
  expect(had).toEqual(["a"]);
  expect((await a.lock.lock({ name, lease: first })).key).toEqual(key);
  await c.lock.unlock({ key });
  await waiting[0];
  expect(had).toEqual(["a", "b"]);
  await a.revoke(second);
  await waiting[1];
  expect(had).toEqual(["a", "b", "c"]);
});

test("a waiter whose lease ends gets an error", async () => {
  const [a, b] = await clients();
  if (a === undefined || b === undefined) throw new Error("expected three nodes");
  const name = bytes("job");
  const { key } = await a.lock.lock({ name, lease: await a.grant() });
  const lease = await b.grant();
  const lost = b.lock.lock({ name, lease }).catch((error: Error) => error.message);
  await queued(a.kv, "job", 2);
  await a.revoke(lease);
  await a.lock.unlock({ key });
  expect(await lost).toContain("etcdserver: requested lease not found");
});

test("an election has one leader, visible on every node, and only it may proclaim", async () => {
  const [a, b, c] = await clients();
  if (a === undefined || b === undefined || c === undefined) throw new Error("expected three nodes");
  const name = bytes("boss");
  await expect(c.election.leader({ name })).rejects.toThrow("election: no leader");
  const controller = new AbortController();
  const seen = c.election.observe({ name }, { signal: controller.signal })[Symbol.asyncIterator]();
  const next = async () => text((await seen.next()).value?.kv?.value);
  const { leader } = await a.election.campaign({ name, lease: await a.grant(), value: bytes("A") });
  expect(await next()).toBe("A");
  const later = b.election.campaign({ name, lease: await b.grant(), value: bytes("B") });
  await queued(a.kv, "boss", 2);
  await a.election.proclaim({ leader, value: bytes("A2") });
  expect(await next()).toBe("A2");
  await a.election.resign({ leader });
  await later;
  expect(await next()).toBe("B");
  expect(text((await c.election.leader({ name })).kv?.value)).toBe("B");
  await expect(a.election.proclaim({ leader, value: bytes("A3") })).rejects.toThrow("election: not leader");
  controller.abort();
});
