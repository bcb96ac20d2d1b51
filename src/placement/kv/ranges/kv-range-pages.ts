// The pages in which a range is answered: all of one revision, whichever nodes are asked for them.

import type { RangeRequest } from "../../../gen/service_pb.js";
import { RaftNodeError } from "../../../node/errors.js";
import { keyRangeProblem, keySpan } from "../kv-key-range.js";
import { DEFAULT_RANGE_ENTRIES, MAX_RANGE_ENTRIES } from "../kv-limits.js";
import type { KvStateMachine } from "../kv-state-machine.js";
import { type IdentifiedStore, requireSameStore } from "../kv-store-id.js";
import { decodePageToken, encodePageToken, spanAfter } from "./kv-page-token.js";
import { limitEntries, MAX_RESPONSE_BYTES } from "./kv-response-limits.js";

/** Where a page begins. `revision` undefined: the store as it is. */
export interface PageStart extends IdentifiedStore {
  readonly revision: bigint | undefined;
  /** The last key of the page before. */
  readonly after: string | undefined;
}

/** @throws RaftNodeError `invalidArgument` */
export function checkRange(request: RangeRequest): PageStart {
  refuse(keyRangeProblem(request.range));
  if (request.limit > MAX_RANGE_ENTRIES) {
    refuse(`limit is ${request.limit}, at most ${MAX_RANGE_ENTRIES.toLocaleString("en")} is allowed`);
  }
  if (request.pageToken.length > 0) return decodePageToken(request.pageToken);
  return { revision: request.revision === 0n ? undefined : request.revision, after: undefined };
}

/** @throws as `checkRange` and `KvStateMachine.range`; RaftNodeError `invalidArgument` for a revision that is to come */
export function readRange(
  machine: Pick<KvStateMachine, "range" | "revision"> & IdentifiedStore,
  request: RangeRequest,
) {
  const { revision: asked, after, storeId } = checkRange(request);
  requireSameStore(machine, storeId);
  const revision = asked ?? machine.revision;
  if (revision > machine.revision) {
    refuse(`revision ${revision} is in the future: the store's is ${machine.revision}`);
  }
  const whole = keySpan(request.range);
  const found = machine.range({
    span: after === undefined ? whole : spanAfter(whole, after),
    revision,
    limit: request.limit === 0 ? DEFAULT_RANGE_ENTRIES : request.limit,
    maxBytes: MAX_RESPONSE_BYTES,
    keysOnly: request.keysOnly,
  });
  const entries = limitEntries(found.entries);
  const more = found.more || entries.length < found.entries.length;
  const last = entries.at(-1);
  const nextPageToken =
    more && last !== undefined
      ? encodePageToken({ revision, after: last.key, storeId: machine.storeId })
      : new Uint8Array();
  return { entries: [...entries], revision, nextPageToken };
}

function refuse(problem: string | undefined): void {
  if (problem !== undefined) throw new RaftNodeError("invalidArgument", problem);
}
