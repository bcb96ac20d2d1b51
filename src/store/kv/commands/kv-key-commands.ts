// Applies the commands that set or delete one key, or delete a range. Pure.

import { create } from "@bufbuild/protobuf";
import {
  type DeleteCommand,
  type DeleteRangeCommand,
  type KvResult,
  KvResultSchema,
  type SetCommand,
} from "../../../gen/records/store_pb.js";
import type { Work } from "../../../util/work.js";
import { hasFeature } from "../kv-formats.js";
import { keyText } from "../kv-key.js";
import { keySpan } from "../kv-key-range.js";
import { keyValues } from "../kv-record.js";
import { deleteRange, isBounded, tooManyKeys, visitDeletion } from "./kv-delete-range.js";
import { compareModRevision } from "./kv-restores.js";
import { newResult } from "./kv-result.js";
import type { KvView } from "./kv-view.js";

/** The field has no effect before command format 5. */
export function binaryKeyOf({ binaryKey }: SetCommand, format: number): Uint8Array | undefined {
  return hasFeature(format, "binaryKeys") && binaryKey?.length !== 0 ? binaryKey : undefined;
}

export function applySet(view: KvView, command: SetCommand): KvResult {
  const { value, ifModRevision, leaseId } = command;
  const binary = binaryKeyOf(command, view.commandFormat);
  const key = binary === undefined ? command.key : keyText(binary);
  const refusal = refusalOf(view, key, ifModRevision);
  if (refusal !== undefined) return refusal;
  const problem = leaseId === 0n ? undefined : view.leases.problemOf([{ key, leaseId }], view.limits);
  if (problem !== undefined) return create(KvResultSchema, { revision: view.revision, ...problem });
  const previous = view.reader.get(key);
  view.put(key, value, leaseId, previous);
  return newResult(view.revision, previous !== undefined, view.revision);
}

export function applyDelete(view: KvView, { key, ifModRevision }: DeleteCommand): KvResult {
  const refusal = refusalOf(view, key, ifModRevision);
  if (refusal !== undefined) return refusal;
  const previous = view.reader.get(key);
  if (previous !== undefined) view.remove(key, previous);
  return newResult(view.revision, previous !== undefined);
}

export function* applyDeleteRange(view: KvView, command: DeleteRangeCommand): Work<KvResult> {
  const { range, ifUnchangedSince, previousEntries, limit } = command;
  const { revision, restoredRevisions } = view;
  const deletion = { span: keySpan(range), returnsPrevious: previousEntries, limit };
  if (ifUnchangedSince !== undefined || (limit === 0 && isBounded(view, deletion))) {
    let refused = false;
    const more = yield* visitDeletion(view, deletion, ({ record }) => {
      refused ||=
        ifUnchangedSince !== undefined &&
        compareModRevision(record.modRevision, ifUnchangedSince, restoredRevisions) > 0;
    });
    if (more && limit === 0) return create(KvResultSchema, { revision, overLimit: tooManyKeys(view.limits) });
    if (refused) return create(KvResultSchema, { revision, refused });
  }
  const { count, previous, more } = yield* deleteRange(view, deletion);
  return create(KvResultSchema, {
    revision: view.revision,
    deleted: BigInt(count),
    entries: keyValues(previous),
    more,
  });
}

function refusalOf(view: KvView, key: string, ifModRevision: bigint | undefined): KvResult | undefined {
  if (ifModRevision === undefined) return undefined;
  const modRevision = view.reader.get(key)?.modRevision ?? 0n;
  if (modRevision === ifModRevision) return undefined;
  return create(KvResultSchema, { revision: view.revision, refused: true, modRevision });
}
