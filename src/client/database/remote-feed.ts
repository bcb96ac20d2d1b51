// Follows the change feed of a cluster, and continues on another node from the last position that it has received.

import type { MessageInitShape } from "@bufbuild/protobuf";
import { type CallOptions, Code, ConnectError } from "@connectrpc/connect";
import type { DatabaseChangesRequestSchema, DatabaseChangesResponse } from "../../gen/service_pb.js";
import { errorDetail } from "../../protocol/connect-errors.js";
import {
  type ChangesOptions,
  checkedPosition,
  checkUntil,
  type FeedPosition,
} from "../../protocol/typed/changes.js";
import { decodeValue } from "../../protocol/values/plain-data.js";
import { invalid } from "../../raft/runtime/errors.js";
import { checkedSignal } from "../../util/shared-signal.js";
import { systemClock } from "../../util/system-clock.js";
import { cancellable } from "../abort.js";
import { resumeStream } from "../cluster/resume-stream.js";
import type { DatabaseCalls } from "./database-calls.js";
import { feedError } from "./remote-errors.js";

type Request = MessageInitShape<typeof DatabaseChangesRequestSchema>;

/** @throws RaftNodeError `invalidArgument` */
export function remoteFeed(calls: DatabaseCalls, options: ChangesOptions): AsyncGenerator<object> {
  const { after, until } = options;
  checkUntil(until);
  const signal = checkedSignal(options.signal, invalid);
  // "From now on" means the time of this call, so the position is fixed before the first iteration.
  const start: Promise<FeedPosition> =
    after === undefined
      ? calls.position(signal).then((index) => ({ index, now: undefined }))
      : Promise.resolve(checkedPosition(after));
  start.catch(() => {});
  return cancellable(signal, async function* (ending) {
    try {
      yield* follow(calls, await start, until, ending.signal);
    } catch (error) {
      if (!ending.signal.aborted) throw error;
    }
  });
}

async function* follow(
  calls: DatabaseCalls,
  start: FeedPosition,
  until: bigint | undefined,
  signal: AbortSignal,
): AsyncGenerator<object> {
  let { index } = start;
  let tables: string[] = [];
  const resume = (last: FeedPosition | DatabaseChangesResponse): Request => ({
    after: last.index,
    ...(last.now !== undefined && { afterNow: last.now }),
    tables,
  });
  const request: Request = { ...resume(start), ...(until !== undefined && { until }), asText: true };
  const advance = (response: DatabaseChangesResponse): Request => {
    ({ index } = response);
    if (response.tables.length > 0) ({ tables } = response);
    return resume(response);
  };
  try {
    for await (const { now, changeText } of resumeStream(awaitingGroup(calls), request, advance, {
      signal,
    })) {
      if (signal.aborted) return;
      if (changeText !== "") yield { index, now, ...Object(decodeValue(changeText)) };
    }
  } catch (error) {
    throw feedError(error, index, calls.isClosed);
  }
}

/**
 * A node that restarts listens before it has opened its groups, and reports them as unknown meanwhile. So a feed that has been
 * served waits for its group, but only for the client's deadline, because the group may have been deleted.
 */
function awaitingGroup(
  calls: DatabaseCalls,
): (request: Request, options?: CallOptions) => AsyncGenerator<DatabaseChangesResponse> {
  let wasServed = false;
  let missingSinceMs: number | undefined;
  return async function* (request, options) {
    try {
      for await (const response of calls.service.changes(request, options)) {
        wasServed = true;
        missingSinceMs = undefined;
        yield response;
      }
    } catch (error) {
      const isMissing = wasServed && errorDetail(error)?.reason === "unknownGroup";
      missingSinceMs = isMissing ? (missingSinceMs ?? systemClock.nowMs()) : undefined;
      if (missingSinceMs === undefined || systemClock.nowMs() - missingSinceMs >= calls.deadlineMs)
        throw error;
      throw new ConnectError("the group is not open yet", Code.Unavailable);
    }
  };
}
