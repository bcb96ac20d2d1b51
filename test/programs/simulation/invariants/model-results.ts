// Every node returns the same result for each command as a simple model of the store, and a retried command takes effect once. A
// client's transaction result matches the model at that revision.

import { create, fromBinary, toBinary, toJsonString } from "@bufbuild/protobuf";
import { RangeRequestSchema } from "../../../../src/gen/raftnode/kv_pb.js";
import { KvCommandSchema, KvResultSchema, SessionProblem } from "../../../../src/gen/records/store_pb.js";
import type { LogIndex } from "../../../../src/raft/core/types.js";
import { decodeResult } from "../../../../src/store/kv/commands/kv-command.js";
import { SKIPPED_REVISIONS } from "../../../../src/store/kv/commands/kv-restores.js";
import { hasFeature } from "../../../../src/store/kv/kv-formats.js";
import type { KvStateMachine } from "../../../../src/store/kv/kv-state-machine.js";
import { PlainStore } from "../../../store/kv/plain-store.js";
import { readRange } from "../../../store/kv/read-at-once.js";
import type { Invariant, Observation } from "../observation.js";

type Applied = Extract<Observation, { type: "applied" }>;
type Transacted = Extract<Observation, { type: "transacted" }>;

export const modelResults: Invariant = () => {
  const plain = new PlainStore();
  const results = new Map<LogIndex, Uint8Array>();
  /** The first result of each write, by write id. */
  const firstResults = new Map<string, { readonly result: Uint8Array; readonly isFinal: boolean }>();

  const nextResult = ({ index, term, data, result }: Applied): Uint8Array => {
    const command = fromBinary(KvCommandSchema, data);
    const { writeId } = command;
    if (writeId === undefined) return encode(plain.apply(command, index, term));
    // The model does not know which sessions were evicted, only that such a command must change nothing.
    if (decodeResult(result).sessionProblem !== SessionProblem.NONE) return result;
    const id = `${Buffer.from(writeId.clientId).toString("hex")} ${writeId.sequence}`;
    const first = firstResults.get(id);
    // A write that changed nothing runs again once its result is evicted, so it still takes effect only once.
    if (first !== undefined && (first.isFinal || isSame(first.result, result))) return first.result;
    const { revision } = plain;
    const next = encode(plain.apply(command, index, term));
    // Sessions created in older formats cannot tell that their client was evicted before, so a write may take effect twice.
    const isFinal = plain.revision > revision && hasFeature(plain.commandFormat, "linkedSessions");
    firstResults.set(id, { result: next, isFinal });
    return next;
  };

  const checkApplied = (applied: Applied): string | undefined => {
    const { run, index, result } = applied;
    const expected = results.get(index) ?? nextResult(applied);
    results.set(index, expected);
    if (isSame(result, expected)) return undefined;
    return `node ${run.id} returned ${shown(result)} for command ${index}; expected ${shown(expected)}`;
  };

  const checkTransacted = ({ txn, result }: Transacted): string | undefined => {
    const command = create(KvCommandSchema, { command: { case: "etcdTxn", value: txn } });
    const received = encode(result);
    // The transaction either created this revision, or ran at this revision and changed nothing.
    const possible = [result.revision - 1n, result.revision]
      .filter((revision) => revision >= 0n)
      .map((revision) => encode(asOf(plain, revision).apply(command, 0n, 0n)));
    if (possible.some((result) => isSame(result, received))) return undefined;
    return `a client received ${shown(received)} for its transaction; expected ${possible.map(shown).join(" or ")}`;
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
  const { revision, origin, restoredRevisions, compactedRevision, commandFormats } = machine;
  const leftOut = origin === 0n ? 0n : origin - 1n;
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
    skippedLeaseIds: BigInt(restoredRevisions.length) * SKIPPED_REVISIONS,
    compactedRevision,
  };
}

function encode(result: ReturnType<PlainStore["apply"]>): Uint8Array {
  return toBinary(KvResultSchema, create(KvResultSchema, result));
}

function isSame(a: Uint8Array, b: Uint8Array): boolean {
  return Buffer.compare(a, b) === 0;
}

function shown(result: Uint8Array): string {
  return toJsonString(KvResultSchema, decodeResult(result));
}
