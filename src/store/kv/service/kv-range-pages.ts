// Serves a range in pages. All pages show the same revision, whichever nodes serve them.

import { create } from "@bufbuild/protobuf";
import { type RangeRequest, type RangeResponse, RangeResponseSchema } from "../../../gen/raftnode/kv_pb.js";
import { invalid, refuseIf } from "../../../raft/runtime/errors.js";
import type { Work } from "../../../util/work.js";
import { preEncoded } from "../commands/sliced-protobuf.js";
import { keyRangeProblem, keySpan } from "../kv-key-range.js";
import { DEFAULT_RANGE_ENTRIES, MAX_RANGE_ENTRIES } from "../kv-limits.js";
import { keyValues } from "../kv-record.js";
import type { KvStateMachine } from "../kv-state-machine.js";
import { type RangeQuery, readRange } from "../ranges/kv-range.js";
import type { ReadMeter } from "../ranges/read-memory.js";
import { decodePageToken, encodePageToken, spanAfter } from "./kv-page-token.js";
import { limitEntries, MAX_RESPONSE_BYTES } from "./kv-response-limits.js";
import { type IdentifiedStore, requireSameStore } from "./kv-store-id.js";

/** The start of a page. An undefined `revision` means the current one. */
export interface PageStart extends IdentifiedStore {
  readonly revision: bigint | undefined;
  /** The last key of the previous page. */
  readonly after: string | undefined;
}

/** @throws RaftNodeError `invalidArgument` */
export function checkRange(request: RangeRequest): PageStart {
  refuseIf(keyRangeProblem(request.range));
  if (request.limit > MAX_RANGE_ENTRIES) {
    throw invalid(`limit is ${request.limit}, at most ${MAX_RANGE_ENTRIES.toLocaleString("en")} is allowed`);
  }
  if (request.pageToken.length > 0) return decodePageToken(request.pageToken);
  return { revision: request.revision === 0n ? undefined : request.revision, after: undefined };
}

/** @throws the errors of `checkRange` and `KvStateMachine.read`, or RaftNodeError `invalidArgument` for a future revision */
export function readRangePage(
  machine: Pick<KvStateMachine, "read"> & IdentifiedStore,
  request: RangeRequest,
  meter?: ReadMeter,
): Work<RangeResponse> {
  const { revision: requested, after, storeId } = checkRange(request);
  requireSameStore(machine, storeId);
  const whole = keySpan(request.range);
  const query: RangeQuery = {
    span: after === undefined ? whole : spanAfter(whole, after),
    limit: request.limit === 0 ? DEFAULT_RANGE_ENTRIES : request.limit,
    maxBytes: MAX_RESPONSE_BYTES,
    keysOnly: request.keysOnly,
    meter,
  };
  return machine.read(function* (view) {
    const revision = requested ?? view.revision;
    if (revision > view.revision)
      throw invalid(`revision ${revision} is in the future: the store's is ${view.revision}`);
    const found = yield* readRange(view.at(revision), query);
    const entries = limitEntries(keyValues(found.entries));
    const more = found.more || entries.length < found.entries.length;
    const last = more ? entries.at(-1) : undefined;
    const nextPageToken =
      last === undefined
        ? new Uint8Array()
        : encodePageToken({ revision, after: last.key, storeId: machine.storeId });
    const response = create(RangeResponseSchema, { entries: [...entries], revision, nextPageToken });
    return yield* preEncoded(RangeResponseSchema, response, entries.length);
  });
}
