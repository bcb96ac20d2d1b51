// Every node returns the same result for each command as a simple model of the store, and a retried command takes effect once. A
// client's transaction result matches the model at that revision.

import { create, fromBinary, toBinary, toJsonString } from "@bufbuild/protobuf";
import type { LogIndex } from "../../../src/core/types.js";
import { KvCommandSchema, KvResultSchema, SessionProblem } from "../../../src/gen/records_pb.js";
import { RangeRequestSchema } from "../../../src/gen/service_pb.js";
import { decodeResult, LINKED_SESSIONS } from "../../../src/placement/kv/commands/kv-command.js";
import { SKIPPED_REVISIONS } from "../../../src/placement/kv/commands/kv-restores.js";
import type { KvStateMachine } from "../../../src/placement/kv/kv-state-machine.js";
import { PlainStore } from "../../placement/kv/plain-store.js";
import { readRange } from "../../placement/kv/read-at-once.js";
import type { Invariant, Observation } from "../observation.js";

type Applied = Extract<Observation, { type: "applied" }>;
type Transacted = Extract<Observation, { type: "transacted" }>;

export const plainAnswers: Invariant = () => {
  const plain = new PlainStore();
  const answers = new Map<LogIndex, Uint8Array>();
  /** The first result of each write, by write id. */
  const firstAnswers = new Map<string, { readonly answer: Uint8Array; readonly isFinal: boolean }>();

  const answerToNext = ({ index, term, data, answer }: Applied): Uint8Array => {
    const command = fromBinary(KvCommandSchema, data);
    const { writeId } = command;
    if (writeId === undefined) return encode(plain.apply(command, index, term));
    // The model does not know which sessions were evicted, only that such a command must change nothing.
    if (decodeResult(answer).sessionProblem !== SessionProblem.NONE) return answer;
    const id = `${Buffer.from(writeId.clientId).toString("hex")} ${writeId.sequence}`;
    const first = firstAnswers.get(id);
    // A write that changed nothing runs again once its result is evicted, so it still takes effect only once.
    if (first !== undefined && (first.isFinal || isSame(first.answer, answer))) return first.answer;
    const { revision } = plain;
    const next = encode(plain.apply(command, index, term));
    // Sessions created in older formats cannot tell that their client was evicted before, so a write may take effect twice.
    const isFinal = plain.revision > revision && plain.commandFormat >= LINKED_SESSIONS;
    firstAnswers.set(id, { answer: next, isFinal });
    return next;
  };

  const checkApplied = (applied: Applied): string | undefined => {
    const { run, index, answer } = applied;
    const expected = answers.get(index) ?? answerToNext(applied);
    answers.set(index, expected);
    if (isSame(answer, expected)) return undefined;
    return `node ${run.id} answered command ${index} with ${shown(answer)}; right is ${shown(expected)}`;
  };

  const checkTransacted = ({ txn, result }: Transacted): string | undefined => {
    const command = create(KvCommandSchema, { command: { case: "etcdTxn", value: txn } });
    const told = encode(result);
    // The transaction either created this revision, or ran at this revision and changed nothing.
    const possible = [result.revision - 1n, result.revision]
      .filter((revision) => revision >= 0n)
      .map((revision) => encode(asOf(plain, revision).apply(command, 0n, 0n)));
    if (possible.some((answer) => isSame(answer, told))) return undefined;
    return `a client was told ${shown(told)} of its transaction; right is ${possible.map(shown).join(" or ")}`;
  };

  return (observation) => {
    if (observation.type === "restored") Object.assign(plain, asFound(observation.machine));
    if (observation.type === "applied") return checkApplied(observation);
    return observation.type === "transacted" ? checkTransacted(observation) : undefined;
  };
};

/** Returns an independent copy of the store at a revision. */
function asOf({ states, leftOut }: PlainStore, revision: bigint): PlainStore {
  return Object.assign(new PlainStore(), {
    states: states.slice(0, Number(revision - leftOut) + 1),
    leftOut,
  });
}

/** Builds the model from a restored store. Earlier revisions are never read, so they get the same state. */
function asFound(machine: KvStateMachine): Partial<PlainStore> {
  const { revision, restoredRevisions, compactedRevision, commandFormats } = machine;
  const leftOut = BigInt(restoredRevisions.length) * SKIPPED_REVISIONS;
  const { entries } = readRange(
    machine,
    create(RangeRequestSchema, { range: { range: { case: "prefix", value: "" } } }),
  );
  const state = new Map(entries.map((entry) => [Buffer.from(entry.key).toString("hex"), entry]));
  return {
    states: Array.from({ length: Number(revision - leftOut) + 1 }, () => state),
    leases: new Map([...machine.leases].map(({ id, ttlMs }) => [id, ttlMs])),
    commandFormat: commandFormats.allowed,
    leftOut,
    compactedRevision,
  };
}

function encode(answer: ReturnType<PlainStore["apply"]>): Uint8Array {
  return toBinary(KvResultSchema, create(KvResultSchema, answer));
}

function isSame(a: Uint8Array, b: Uint8Array): boolean {
  return Buffer.compare(a, b) === 0;
}

function shown(answer: Uint8Array): string {
  return toJsonString(KvResultSchema, decodeResult(answer));
}
