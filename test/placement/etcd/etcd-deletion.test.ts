// A range that is too much for one revision, in number or in bytes, is deleted all the same.

import { Code, createClient } from "@connectrpc/connect";
import { expect, onTestFinished, test, vi } from "vitest";
import { KV } from "../../../src/gen/etcd/rpc_pb.js";
import { ErrorDetail_Outcome } from "../../../src/gen/service_pb.js";
import { RaftNodeError } from "../../../src/node/errors.js";
import { etcdError } from "../../../src/placement/etcd/etcd-errors.js";
import { TOO_MANY_KEYS } from "../../../src/placement/kv/commands/kv-delete-range.js";
import { MAX_DELETED_BYTES, MAX_DELETED_KEYS } from "../../../src/placement/kv/kv-limits.js";
import { errorDetail } from "../../../src/services/connect-errors.js";
import { startMemoryNode } from "../memory-node.js";

const bytes = (text: string) => Uint8Array.from(Buffer.from(text));
const VALUE_BYTES = 1024 * 1024;

test("a few keys with more in them than one revision may lose go in parts, as long as the caller may delete them", async () => {
  const { transport, parts } = await startMemoryNode(onTestFinished);
  const kv = createClient(KV, transport);
  const value = new Uint8Array(VALUE_BYTES);
  const count = MAX_DELETED_BYTES / VALUE_BYTES + 5;
  for (let at = 0; at < count; at += 1) await kv.put({ key: bytes(`k${at}`), value });
  await kv.put({ key: bytes("l") });
  const range = { key: bytes("k"), rangeEnd: bytes("l") };
  const denied = etcdError("etcdserver: permission denied", Code.PermissionDenied, "permissionDenied");
  vi.spyOn(parts, "reauthorize")
    .mockImplementationOnce(() => {})
    .mockImplementationOnce(() => {
      throw denied;
    });
  await expect(kv.deleteRange(range)).rejects.toThrow(
    "request timed out, possibly due to previous leader failure",
  );
  const left = parts.machine.recordCount - 1n;
  expect(left).toBeGreaterThan(MAX_DELETED_BYTES / VALUE_BYTES);
  expect(await kv.deleteRange(range)).toMatchObject({ deleted: left });
  expect(parts.machine.recordCount).toBe(1n);
  expect(await kv.deleteRange(range)).toMatchObject({ deleted: 0n });
});

test("whichever step of a deletion in parts fails, its outcome is called unknown if keys are gone, and only then", async () => {
  const { transport, parts } = await startMemoryNode(onTestFinished);
  const { node, machine } = parts;
  const kv = createClient(KV, transport);
  // One key in each part, so that few are enough.
  const range = machine.range.bind(machine);
  vi.spyOn(machine, "range").mockImplementation((query) => range({ ...query, limit: 1 }));
  const propose = node.propose.bind(node);
  const readIndex = node.readIndex.bind(node);
  const keys = ["a", "b", "c"].map(bytes);
  const told: unknown[] = [];
  for (let failing = 2; told.at(-1) !== "done"; failing += 1) {
    for (const key of keys) await kv.put({ key });
    let step = 0;
    const next = async () => {
      step += 1;
      if (step === 1) throw new RaftNodeError("tooLarge", TOO_MANY_KEYS);
      if (step === failing) throw new RaftNodeError("inboxFull", "too many wait");
    };
    const proposing = vi
      .spyOn(node, "propose")
      .mockImplementation((...call) => next().then(() => propose(...call)));
    const reading = vi
      .spyOn(node, "readIndex")
      .mockImplementation((...call) => next().then(() => readIndex(...call)));
    const outcome = await kv.deleteRange({ key: bytes("a"), rangeEnd: bytes("z") }).then(
      () => "done",
      (error: unknown) => errorDetail(error)?.outcome,
    );
    proposing.mockRestore();
    reading.mockRestore();
    told.push(outcome);
    if (outcome === "done") continue;
    const isPartlyDone = machine.recordCount < BigInt(keys.length);
    expect(outcome === ErrorDetail_Outcome.UNKNOWN, `step ${failing}`).toBe(isPartlyDone);
  }
  // Each key is read and deleted.
  expect(told).toHaveLength(2 * keys.length + 1);
  expect(machine.recordCount).toBe(0n);
});

test("each part ends right behind its last key, so that keys which begin alike are neither passed over nor taken along", async () => {
  const { transport, parts } = await startMemoryNode(onTestFinished);
  const { node, machine } = parts;
  const kv = createClient(KV, transport);
  const inside = [bytes("b"), bytes("b\0"), bytes("b\0\0"), Uint8Array.of(0x62, 0xff), bytes("c")];
  for (const key of [bytes("a"), ...inside, bytes("d")]) await kv.put({ key });
  const before = machine.revision;
  const range = machine.range.bind(machine);
  const pages = vi.spyOn(machine, "range").mockImplementation((query) => range({ ...query, limit: 1 }));
  vi.spyOn(node, "propose").mockRejectedValueOnce(new RaftNodeError("tooLarge", TOO_MANY_KEYS));
  expect(await kv.deleteRange({ key: bytes("b"), rangeEnd: bytes("d") })).toMatchObject({
    deleted: 5n,
    header: { revision: before + 5n },
  });
  expect(machine.recordCount).toBe(2n);
  expect(pages.mock.lastCall?.[0].limit, "a part leaves room for new keys").toBeLessThan(MAX_DELETED_KEYS);
});

test("a deletion that fails for another reason than its size is not tried again in parts", async () => {
  const { transport, parts } = await startMemoryNode(onTestFinished);
  const kv = createClient(KV, transport);
  await kv.put({ key: bytes("a") });
  vi.spyOn(parts.node, "propose").mockRejectedValueOnce(new RaftNodeError("outcomeUnknown", "who knows"));
  await expect(kv.deleteRange({ key: bytes("a"), rangeEnd: bytes("z") })).rejects.toThrow(
    "request timed out",
  );
  expect(parts.machine.recordCount).toBe(1n);
});
