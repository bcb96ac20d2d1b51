// The warning about idempotency keys that are dropped for lack of room.

import { expect, test, vi } from "vitest";
import { z } from "zod";
import { defineDatabase } from "../../../src/index.js";
import { IdempotencyKeys } from "../../../src/machine/ledger/idempotency-keys.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { standalone } from "../support.js";

test("a replica warns once when large results displace recent keys", async () => {
  const machine = defineDatabase({
    tables: {},
    commands: { report: { input: z.number(), apply: (_, length) => "x".repeat(length) } },
  });
  const warn = vi.fn();
  const { commands } = await standalone(machine, { logger: { ...SILENT, warn } });
  const warnings = () => warn.mock.calls.filter(([, message]) => message.includes("idempotency key"));
  const send = async (from: number, to: number): Promise<void> => {
    for (let key = from; key < to; key += 1) await commands.report(1_000_000, { idempotencyKey: `${key}` });
  };
  await send(0, 33);
  expect(warnings()).toEqual([]);
  await send(33, 36);
  expect(warnings().map(([fields]) => fields)).toEqual([
    { ageMs: expect.any(Number), limit: "32 MiB of keys and results", needsAction: true },
  ]);
});

test.each([
  ["a recent key", 1, { ageMs: 100_000, limit: "100000 keys" }],
  ["a key of some hours", 100, undefined],
  ["an expired key", 1_000, undefined],
])("dropping %s is reported only if a retry may still come", (_, intervalMs, expected) => {
  const keys = new IdempotencyKeys(() => {});
  for (let at = 0; at <= 100_000; at += 1)
    keys.add({ key: `${at}`, index: BigInt(at), timeMs: at * intervalMs, fingerprint: "", outcome: "A" });
  expect([keys.get("0"), keys.earlyDrop]).toEqual([undefined, expected]);
});
