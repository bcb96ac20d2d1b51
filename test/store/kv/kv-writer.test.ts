// KvWriter is every service's path to the log: when it proposes a command, and how it maps the store's rejections to errors.

import { setImmediate as nextTurn } from "node:timers/promises";
import { create, type MessageInitShape, toBinary } from "@bufbuild/protobuf";
import { expect, test, vi } from "vitest";
import { KvResultSchema, SessionProblem } from "../../../src/gen/records/store_pb.js";
import { REUSED_ID } from "../../../src/protocol/sessions.js";
import { encodeCompact } from "../../../src/store/kv/commands/kv-command.js";
import { KvWriter, type KvWriterOptions } from "../../../src/store/kv/kv-writer.js";
import { KvLeases } from "../../../src/store/kv/metadata/kv-leases.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";
import { startService } from "./memory-service.js";

type Result = MessageInitShape<typeof KvResultSchema>;

const COMMAND = Uint8Array.of(1);
const CALL = { deadlineMs: 7 };
const ALLOWED = 2;

function writerOf(result: Result, formats: KvWriterOptions["formats"] = { require: async () => {} }) {
  const propose = vi.fn(async () => ({
    index: 1n,
    result: toBinary(KvResultSchema, create(KvResultSchema, result)),
  }));
  const machine = { leases: new KvLeases(), commandFormats: { allowed: ALLOWED } };
  const node = { ...startService().node, propose };
  return { writer: new KvWriter({ node, machine, formats, clock: new ManualClock() }), propose };
}

test.each<[string, Result, object]>([
  ["is invalid", { rejected: "nonsense" }, { code: "invalidArgument", message: "nonsense" }],
  ["has a used id", { rejected: REUSED_ID }, { code: "invalidArgument", outcome: "unknown" }],
  ["is over a limit", { overLimit: "too many" }, { code: "tooLarge", message: "too many" }],
  [
    "names an unknown lease",
    { missingLeaseId: 9n },
    { reason: "leaseNotFound", message: expect.stringContaining("lease 9") },
  ],
  ["has an expired session", { sessionProblem: SessionProblem.EXPIRED }, { reason: "sessionExpired" }],
  ["has lost its result", { sessionProblem: SessionProblem.ANSWER_LOST }, { reason: "answerLost" }],
])("a command that %s is rejected, with or without a format check", async (_, result, error) => {
  const { writer } = writerOf(result);
  for (const format of [ALLOWED, ALLOWED + 1]) {
    await expect(writer.propose(COMMAND, CALL, format)).rejects.toMatchObject(error);
  }
});

test("a command in a newer format is proposed only once all members support it", async () => {
  let allow = () => {};
  const require = vi.fn(() => new Promise<void>((resolve) => (allow = resolve)));
  const { writer, propose } = writerOf({ revision: 5n }, { require });
  const compacted = writer.compact(4n, CALL);
  await nextTurn();
  expect(propose).not.toHaveBeenCalled();
  allow();
  expect(await compacted).toMatchObject({ revision: 5n });
  require.mockRejectedValueOnce(new Error("node 2 is older"));
  await expect(writer.propose(COMMAND, CALL, 4)).rejects.toThrow("node 2 is older");
  expect(require.mock.calls).toEqual([[3], [4]]);
  expect(propose.mock.calls).toEqual([[encodeCompact(4n), { ...CALL, essential: true }]]);
});

test("a service uses the writer that it is given, and starts no lease timer", async () => {
  const { writer } = writerOf({ revision: 5n });
  const { client, clock } = startService({ writer });
  expect(await client.set({ key: "k" })).toMatchObject({ revision: 5n });
  expect(clock.timerCount).toBe(0);
});
