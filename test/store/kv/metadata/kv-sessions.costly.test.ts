// Exactly-once writes: a command that appears in the log several times is applied only the first time, across other writes,
// restarts and snapshots. Sessions are bounded, and writes of an evicted session are rejected.

import { create, fromBinary } from "@bufbuild/protobuf";
import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { type WriteId, WriteIdSchema } from "../../../../src/gen/raftnode/common_pb.js";
import { type TxnRequest, TxnRequestSchema } from "../../../../src/gen/raftnode/kv_pb.js";
import {
  KvCallerSchema,
  KvSessionSchema,
  KvStoreStateSchema,
  SessionProblem,
} from "../../../../src/gen/records/store_pb.js";
import { withCaller } from "../../../../src/store/kv/commands/command-caller.js";
import {
  decodeResult,
  encodeAllowFormat,
  encodeDelete,
  encodeSet,
  encodeTxn,
} from "../../../../src/store/kv/commands/kv-command.js";
import { formatWith, NEWEST_COMMAND_FORMAT } from "../../../../src/store/kv/kv-formats.js";
import { MAX_SESSION_IDLE_ENTRIES } from "../../../../src/store/kv/kv-limits.js";
import type { KvStateMachine } from "../../../../src/store/kv/kv-state-machine.js";
import { KvSessions, writeIdProblem } from "../../../../src/store/kv/metadata/kv-sessions.js";
import { finish } from "../../../../src/util/work.js";
import { propertyRuns } from "../../../support/property.js";
import { openMachine } from "../open-machine.js";
import { memoryStore, textOf } from "../support.js";

function writeId(
  client: number,
  sequence: bigint,
  rest: { readonly finishedBelow?: bigint; readonly knownRevision?: bigint } = {},
): WriteId {
  const clientId = Buffer.alloc(16, client);
  return create(WriteIdSchema, { clientId, sequence, finishedBelow: 1n, ...rest });
}

/** Applies the commands as the next log entries. */
async function applyNext(machine: KvStateMachine, ...commands: Uint8Array[]) {
  const first = machine.appliedIndex + 1n;
  const entries = commands.map((data, at) => ({ index: first + BigInt(at), term: 1n, data }));
  const results = await machine.apply(entries, machine.appliedIndex + BigInt(entries.length));
  return results.map(decodeResult);
}

function set(key: string, value: string, id?: WriteId): Uint8Array {
  return encodeSet(key, Buffer.from(value), { writeId: id });
}

describe("duplicate writes", () => {
  test("a kept result does not retain the memory around it", () => {
    const sessions = new KvSessions();
    const id = writeId(1, 1n);
    sessions.record(id, 1n, 1n, Buffer.alloc(8_192, 7).subarray(0, 2));
    const admission = sessions.admit(id);
    const kept = admission.kind === "known" ? admission.result.buffer : new ArrayBuffer(0);
    expect(kept.byteLength).toBe(2);
    expect([...new Uint8Array(kept)]).toEqual([7, 7]);
  });

  test("duplicate deletes, conditional writes and transactions get the first result", async () => {
    const { machine } = await openMachine();
    await applyNext(machine, set("a", "1"), set("b", "1"));
    const txn: TxnRequest = create(TxnRequestSchema, {
      compare: [{ key: "c", target: { case: "exists", value: false } }],
      success: [
        { operation: { case: "set", value: { key: "c", value: Buffer.from("1") } } },
        { operation: { case: "get", value: { key: "b" } } },
      ],
      writeId: writeId(1, 3n),
    });
    const commands = [
      encodeDelete("a", { writeId: writeId(1, 1n) }),
      encodeSet("d", Buffer.from("1"), { ifModRevision: 0n, writeId: writeId(1, 2n) }),
      encodeTxn(txn),
    ];
    const first = await applyNext(machine, ...commands);
    expect(first.slice(0, 3)).toMatchObject([
      { existed: true },
      { refused: false },
      { txn: { succeeded: true } },
    ]);
    const { revision } = machine;
    expect(await applyNext(machine, ...commands.toReversed())).toEqual(first.toReversed());
    expect(machine.revision).toBe(revision);
  });

  test("another write under a used number is refused, also after a restart", async () => {
    const { machine, dir } = await openMachine();
    await applyNext(machine, encodeAllowFormat(NEWEST_COMMAND_FORMAT));
    const [first] = await applyNext(machine, set("k", "ada", writeId(1, 2n)));
    await machine.close();
    const { machine: reopened } = await openMachine({ dir });
    const retry = set("k", "ada", writeId(1, 2n, { finishedBelow: 2n }));
    const [other, again] = await applyNext(reopened, set("k", "bob", writeId(1, 2n)), retry);
    expect(other?.rejected).toContain("already used for a different request");
    expect([again, textOf(reopened, "k")]).toEqual([first, "ada"]);
  });

  test("an identical write under a used number is refused if its caller has other rights", async () => {
    const { machine } = await openMachine();
    await applyNext(machine, encodeAllowFormat(NEWEST_COMMAND_FORMAT));
    const writeAs = (prefix: string): Uint8Array =>
      withCaller(set("key", "ada", writeId(1, 1n)), create(KvCallerSchema, { prefixes: [prefix] }));
    const [first, other, again] = await applyNext(machine, writeAs("k"), writeAs("ke"), writeAs("k"));
    expect(other?.rejected).toContain("already used for a different request");
    expect(again).toEqual(first);
  });

  test("a duplicate is rejected once its client has marked it finished", async () => {
    const { machine } = await openMachine();
    const late = set("k", "late", writeId(1, 1n));
    const [, , again] = await applyNext(
      machine,
      late,
      set("k", "next", writeId(1, 2n, { finishedBelow: 2n })),
      late,
    );
    expect(again?.sessionProblem).toBe(SessionProblem.EXPIRED);
    expect(textOf(machine, "k")).toBe("next");
  });

  test("a duplicate is rejected if its session expired and was recreated since", async () => {
    const { machine, dir } = await openMachine();
    await applyNext(machine, encodeAllowFormat(NEWEST_COMMAND_FORMAT));
    const write = set("k", "mine", writeId(1, 1n));
    await applyNext(machine, write, set("k", "yours"));
    // Simulates that many writes by other clients.
    await machine.apply([], machine.appliedIndex + BigInt(MAX_SESSION_IDLE_ENTRIES));
    const next = { knownRevision: machine.revision };
    const [other] = await applyNext(machine, set("other", "1", writeId(1, 2n, next)));
    expect(other?.sessionProblem).toBe(SessionProblem.NONE);
    await machine.close();
    const { machine: reopened } = await openMachine({ dir });
    const [again, later] = await applyNext(reopened, write, set("other", "2", writeId(1, 3n, next)));
    expect([again?.sessionProblem, textOf(reopened, "k")]).toEqual([SessionProblem.EXPIRED, "yours"]);
    expect([later?.sessionProblem, textOf(reopened, "other")]).toEqual([SessionProblem.NONE, "2"]);
  });

  test("under the older format, a duplicate from a recreated session is applied again", async () => {
    const { machine } = await openMachine();
    await applyNext(machine, encodeAllowFormat(formatWith("linkedSessions") - 1));
    const write = set("k", "mine", writeId(1, 1n));
    await applyNext(machine, write, set("k", "yours"));
    await machine.apply([], machine.appliedIndex + BigInt(MAX_SESSION_IDLE_ENTRIES));
    await applyNext(machine, set("other", "1", writeId(1, 2n, { knownRevision: machine.revision })), write);
    expect(textOf(machine, "k")).toBe("mine");
  });

  test("a duplicate whose result was too large to keep is still not applied", async () => {
    const { machine } = await openMachine();
    await applyNext(machine, set("large", "x".repeat(20_000)));
    const command = encodeTxn(
      create(TxnRequestSchema, {
        success: [
          { operation: { case: "set", value: { key: "k", value: Buffer.from("1") } } },
          { operation: { case: "get", value: { key: "large" } } },
        ],
        writeId: writeId(1, 1n),
      }),
    );
    const [first, second] = await applyNext(machine, command, command);
    expect(first?.txn?.results).toHaveLength(2);
    expect([second?.sessionProblem, second?.revision]).toEqual([SessionProblem.ANSWER_LOST, 2n]);
    expect(machine.get("k")?.version).toBe(1n);
  });

  test("an invalid write id is rejected and changes nothing", async () => {
    const { machine } = await openMachine();
    const results = await applyNext(
      machine,
      set("k", "1", create(WriteIdSchema, { clientId: Buffer.alloc(3), sequence: 1n })),
      set("k", "1", writeId(1, 0n, { finishedBelow: 0n })),
      set("k", "1", writeId(1, 1n, { finishedBelow: 2n })),
    );
    expect(results.map(({ rejected }) => rejected)).toEqual([
      "client_id has 3 bytes: give 16 random ones, the same for all writes of a client",
      "sequence is missing: number the writes of a client from 1 on",
      "finished_below is above the sequence of this very write",
    ]);
    expect([machine.revision, machine.sessionCount]).toEqual([0n, 0]);
    expect(writeIdProblem(writeId(1, 1n))).toBeUndefined();
  });
});

describe("session limits", () => {
  const result = Buffer.from("result");

  test("evicts the least recently used session, and rejects writes that may belong to it", () => {
    const sessions = new KvSessions({ maxSessions: 2 });
    sessions.record(writeId(1, 1n), 1n, 10n, result);
    sessions.record(writeId(2, 1n), 2n, 11n, result);
    sessions.record(writeId(1, 2n), 3n, 12n, result);
    sessions.record(writeId(3, 1n), 4n, 13n, result);
    expect(sessions.count).toBe(2);
    expect(sessions.admit(writeId(1, 1n)).kind).toBe("known");
    expect(sessions.forgottenRevision).toBe(11n);
    expect(sessions.admit(writeId(2, 1n)).kind).toBe("expired");
    // The client saw revision 11 before its first attempt, so the evicted session cannot include that attempt.
    expect(sessions.admit(writeId(2, 2n, { knownRevision: 11n })).kind).toBe("new");
    expect(sessions.admit(writeId(9, 1n, { knownRevision: 10n })).kind).toBe("expired");
  });

  test("limits the total bytes and the results per client", () => {
    const sessions = new KvSessions({ maxBytes: 5_000, maxResults: 3 });
    for (let client = 1; client <= 20; client += 1) {
      sessions.record(writeId(client, 1n), BigInt(client), 1n, Buffer.alloc(500));
      expect(sessions.bytes).toBeLessThanOrEqual(5_000);
    }
    for (let sequence = 2n; sequence <= 9n; sequence += 1n) {
      sessions.record(writeId(20, sequence), 20n + sequence, 1n, result);
    }
    const kinds = [5n, 6n, 7n, 8n, 9n, 10n].map(
      (sequence) => sessions.admit(writeId(20, sequence, { knownRevision: 1n })).kind,
    );
    expect(kinds).toEqual(["expired", "expired", "known", "known", "known", "new"]);
  });

  test("drops the lowest sequence first, and handles a large jump at once", () => {
    const sessions = new KvSessions({ maxResults: 3 });
    for (const sequence of [3n, 1n, 4n, 2n]) sessions.record(writeId(1, sequence), 1n, 1n, result);
    const kinds = () => [1n, 2n, 3n, 4n].map((sequence) => sessions.admit(writeId(1, sequence)).kind);
    expect(kinds()).toEqual(["expired", "known", "known", "known"]);
    // No node could iterate up to this number.
    const far = 2n ** 63n;
    sessions.record(writeId(1, far, { finishedBelow: far }), 2n, 2n, result);
    expect(new Set(kinds())).toEqual(new Set(["expired"]));
  });

  test("keeps exactly the results that the client has not finished", async () => {
    const step = fc.record({ skipped: fc.nat(5), open: fc.nat(12) });
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 30 }), (steps) => {
        const sessions = new KvSessions();
        let [sequence, finishedBelow] = [0n, 0n];
        let kept: bigint[] = [];
        for (const { skipped, open } of steps) {
          sequence += BigInt(skipped) + 1n;
          const oldest = sequence - BigInt(open);
          if (oldest > finishedBelow) finishedBelow = oldest;
          sessions.record(writeId(1, sequence, { finishedBelow }), sequence, 1n, result);
          kept = [...kept, sequence].filter((each) => each >= finishedBelow);
        }
        const expected = new KvSessions();
        for (const each of kept) expected.record(writeId(1, each), each, 1n, result);
        expect(sessions.bytes).toBe(expected.bytes);
        for (const each of kept) expect(sessions.admit(writeId(1, each)).kind).toBe("known");
      }),
      propertyRuns(100),
    );
  });

  test("evicts in the same order after a snapshot restore, whatever the earlier state", () => {
    const source = new KvSessions();
    for (const client of [1, 2, 3]) {
      source.record(writeId(client, 1n), BigInt(client), BigInt(client), Buffer.alloc(0));
    }
    const bodies = source.takeDirty().map(({ body }) => body ?? new Uint8Array());
    const [fresh, used] = [new KvSessions({ maxSessions: 3 }), new KvSessions({ maxSessions: 3 })];
    used.record(writeId(2, 1n), 2n, 2n, Buffer.alloc(0));
    const known = [fresh, used].map((sessions) => {
      sessions.load(create(KvStoreStateSchema), bodies);
      for (const [at, client] of [2, 4, 5].entries()) {
        const position = BigInt(4 + at);
        sessions.record(writeId(client, 2n), position, position, Buffer.alloc(0));
      }
      return [1, 2, 3, 4, 5].filter((client) => sessions.admit(writeId(client, 2n)).kind === "known");
    });
    expect(known).toEqual([
      [2, 4, 5],
      [2, 4, 5],
    ]);
  });

  test("expires at the same index after a snapshot restore, whatever the earlier state", () => {
    const source = new KvSessions();
    source.record(writeId(1, 1n), 95n, 95n, Buffer.alloc(0));
    const bodies = source.takeDirty().map(({ body }) => body ?? new Uint8Array());
    const [fresh, used] = [new KvSessions({ maxIdleEntries: 10 }), new KvSessions({ maxIdleEntries: 10 })];
    used.record(writeId(2, 1n), 100n, 100n, Buffer.alloc(0));
    used.expire(101n);
    for (const sessions of [fresh, used]) {
      sessions.load(create(KvStoreStateSchema), bodies);
      const counts = [105n, 106n].map((index) => {
        sessions.expire(index);
        return sessions.count;
      });
      expect(counts).toEqual([1, 0]);
    }
  });
});

test("client ids are compared by every byte and stored unchanged", () => {
  const sessions = new KvSessions();
  const idOf = (last: number) => Uint8Array.from({ length: 16 }, (_, at) => (at === 15 ? last : 0xff));
  const lasts = [0x00, 0x80, 0xfe, 0xff];
  // Ids are views into log entries, whose memory the store does not own.
  const entry = new Uint8Array(20);
  for (const last of lasts) {
    entry.set(idOf(last), 2);
    const id = create(WriteIdSchema, { clientId: entry.subarray(2, 18), sequence: 1n });
    expect(sessions.admit(id).kind).toBe("new");
    sessions.record(id, 1n, 1n, Uint8Array.of(last));
  }
  const written = sessions.takeDirty().map(({ id, body = new Uint8Array() }) => ({
    id: Uint8Array.from(id),
    clientId: fromBinary(KvSessionSchema, body).clientId,
  }));
  expect(written).toEqual(lasts.map((last) => ({ id: idOf(last), clientId: idOf(last) })));
});

test("all idle sessions expire at once, and forgottenRevision never decreases", () => {
  const sessions = new KvSessions({ maxIdleEntries: 10 });
  sessions.load(create(KvStoreStateSchema, { forgottenRevision: 7n }), []);
  for (const client of [1, 2, 3]) sessions.record(writeId(client, 1n), BigInt(client), 5n, new Uint8Array());
  sessions.expire(13n);
  expect([sessions.count, sessions.forgottenRevision]).toEqual([1, 7n]);
});

test("even an invalid command expires idle sessions", () => {
  const { state, apply } = memoryStore();
  apply(set("k", "1", writeId(1, 1n)));
  finish(
    state.apply([{ index: 2n + BigInt(MAX_SESSION_IDLE_ENTRIES), term: 1n, data: Uint8Array.of(0xff) }]),
  );
  expect([state.sessions.count, state.sessions.forgottenRevision]).toEqual([0, 1n]);
});

test("a late write does not lower a client's finishedBelow", () => {
  const sessions = new KvSessions();
  for (const [sequence, finishedBelow] of [
    [1n, 1n],
    [3n, 2n],
    [2n, 1n],
  ] as const) {
    sessions.record(writeId(1, sequence, { finishedBelow }), 1n, 1n, new Uint8Array());
  }
  expect([1n, 2n, 3n].map((sequence) => sessions.admit(writeId(1, sequence)).kind)).toEqual([
    "expired",
    "known",
    "known",
  ]);
});

test("a session expires by the index and revision of its last write, even after a load", () => {
  const running = new KvSessions({ maxIdleEntries: 10 });
  running.record(writeId(1, 1n), 1n, 3n, new Uint8Array());
  running.record(writeId(1, 2n), 5n, 4n, new Uint8Array());
  const loaded = new KvSessions({ maxIdleEntries: 10 });
  loaded.load(
    create(KvStoreStateSchema),
    running.takeDirty().flatMap(({ body }) => body ?? []),
  );
  for (const sessions of [running, loaded]) {
    const forgotten = [15n, 16n].map((index) => {
      sessions.expire(index);
      return sessions.forgottenRevision;
    });
    expect(forgotten).toEqual([0n, 4n]);
  }
});

test("the latest writer's session is kept even if it exceeds the byte limit", () => {
  const sessions = new KvSessions({ maxBytes: 1 });
  for (const client of [1, 2]) sessions.record(writeId(client, 1n), BigInt(client), 1n, new Uint8Array());
  expect([1, 2].map((client) => sessions.admit(writeId(client, 1n)).kind)).toEqual(["expired", "known"]);
});

test("a client whose session expired gets a new one", () => {
  const sessions = new KvSessions({ maxIdleEntries: 10 });
  sessions.record(writeId(1, 1n), 5n, 1n, new Uint8Array(2));
  sessions.expire(16n);
  expect(sessions.count).toBe(0);
  sessions.record(writeId(1, 2n, { knownRevision: 1n }), 16n, 2n, new Uint8Array(2));
  sessions.expire(26n);
  expect(sessions.admit(writeId(1, 2n)).kind).toBe("known");
  sessions.expire(27n);
  expect(sessions.count).toBe(0);
});

test("each write takes effect once under any mix of retries and restarts", async () => {
  const attempt = fc.record({
    client: fc.integer({ min: 1, max: 3 }),
    sequence: fc.integer({ min: 1, max: 6 }),
  });
  await fc.assert(
    fc.property(
      fc.array(fc.oneof(attempt, fc.constant("restart" as const)), { maxLength: 40 }),
      async (steps) => {
        let { machine, dir } = await openMachine();
        const firsts = new Map<string, bigint>();
        for (const step of steps) {
          if (step === "restart") {
            await machine.close();
            ({ machine, dir } = await openMachine({ dir }));
            continue;
          }
          const { client, sequence } = step;
          const name = `${client}/${sequence}`;
          const [outcome] = await applyNext(machine, set("log", name, writeId(client, BigInt(sequence))));
          const revision = outcome?.revision ?? 0n;
          expect(revision).toBe(firsts.get(name) ?? machine.revision);
          firsts.set(name, revision);
        }
        expect(machine.revision).toBe(BigInt(firsts.size));
        await machine.close();
      },
    ),
    propertyRuns(25),
  );
});
