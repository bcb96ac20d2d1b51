// Encodes the calls on a register and decodes their results. A register is a single key, or several keys that transactions always
// write together.

import { create } from "@bufbuild/protobuf";
import type { WriteId } from "../../../src/gen/raftnode/common_pb.js";
import {
  Compare_Relation,
  DeleteRangeRequestSchema,
  TxnRequestSchema,
} from "../../../src/gen/raftnode/kv_pb.js";
import type { KvRecord, KvResult } from "../../../src/gen/records/store_pb.js";
import {
  encodeDelete,
  encodeDeleteRange,
  encodeSet,
  encodeTxn,
} from "../../../src/store/kv/commands/kv-command.js";

/** A register's contents. `modRevision` is 0 if it was empty. */
export interface Held {
  readonly value: string | undefined;
  readonly modRevision: bigint;
}

export interface WriteOutcome {
  /** The condition did not hold, and nothing was changed. */
  readonly refused: boolean;
  readonly modRevision: bigint;
  /** The current contents, which a refused transaction returns. */
  readonly found?: Held;
}

export interface WriteRequest {
  /** Undefined deletes the value. */
  readonly value: string | undefined;
  /** Writes only if the register was last written at this revision, or, with 0, only if it is empty. */
  readonly ifModRevision: bigint | undefined;
  readonly writeId: WriteId | undefined;
}

export interface Register {
  readonly name: string;
  readonly hasSeveralKeys: boolean;
  encode(request: WriteRequest): Uint8Array;
  outcomeOf(result: KvResult): WriteOutcome;
  /** A register's keys start with its name. */
  read(get: (key: string) => Entry | undefined): Held;
}

type Entry = Pick<KvRecord, "value" | "modRevision">;

export class TornTransaction extends Error {
  override readonly name = "TornTransaction";
}

export function singleKey(name: string): Register {
  return {
    name,
    hasSeveralKeys: false,
    encode: ({ value, ...options }) =>
      value === undefined ? encodeDelete(name, options) : encodeSet(name, Buffer.from(value), options),
    outcomeOf: ({ refused, modRevision }) => ({ refused, modRevision }),
    read: (get) => heldIn(get(name)),
  };
}

/** @throws {TornTransaction} from `outcomeOf` and `read`, when the keys differ. */
export function keysTogether(name: string): Register {
  const keys = [`${name}-left`, `${name}-middle`, `${name}-right`] as const;
  return {
    name,
    hasSeveralKeys: true,
    encode: ({ value, ifModRevision, writeId }) => {
      if (value === undefined && ifModRevision === undefined) {
        const range = { range: { case: "prefix" as const, value: `${name}-` } };
        const id = writeId === undefined ? {} : { writeId };
        return encodeDeleteRange(create(DeleteRangeRequestSchema, { range, ...id }));
      }
      const request = create(TxnRequestSchema, {
        compare:
          ifModRevision === undefined
            ? []
            : keys.map((key) => ({
                key,
                relation: Compare_Relation.EQUAL,
                target: { case: "modRevision" as const, value: ifModRevision },
              })),
        success: keys.map((key) => ({
          operation:
            value === undefined
              ? { case: "delete" as const, value: { key } }
              : { case: "set" as const, value: { key, value: Buffer.from(value) } },
        })),
        failure: keys.map((key) => ({ operation: { case: "get" as const, value: { key } } })),
        ...(writeId === undefined ? {} : { writeId }),
      });
      return encodeTxn(request);
    },
    outcomeOf: ({ revision, txn }) => {
      // A range deletion has no transaction result.
      if (txn === undefined || txn.succeeded) return { refused: false, modRevision: revision };
      const found = txn.results.map(({ result }) =>
        heldIn(result.case === "get" ? result.value.entry : undefined),
      );
      return { refused: true, modRevision: 0n, found: same(name, found) };
    },
    read: (get) =>
      same(
        name,
        keys.map((key) => heldIn(get(key))),
      ),
  };
}

function heldIn(record: Entry | undefined): Held {
  if (record === undefined) return { value: undefined, modRevision: 0n };
  return { value: Buffer.from(record.value).toString(), modRevision: record.modRevision };
}

function same(name: string, found: readonly Held[]): Held {
  const [first] = found;
  if (first !== undefined && found.every((held) => held.modRevision === first.modRevision)) return first;
  const words = found.map(({ value, modRevision }) => `${value} of revision ${modRevision}`).join(", ");
  throw new TornTransaction(`the keys of ${name} are always written together, but hold ${words}`);
}
