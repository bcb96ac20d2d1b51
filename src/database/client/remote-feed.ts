// Follows the change feed of a cluster, and continues on another node from the last position that it has received.

import { Code, ConnectError } from "@connectrpc/connect";
import { cancellable } from "../../client/abort.js";
import { resumeStream } from "../../client/cluster/resume-stream.js";
import { warnOnce } from "../../client/warn-once.js";
import type { DatabaseChangesResponse } from "../../gen/raftnode/database_pb.js";
import { invalid } from "../../raft/runtime/errors.js";
import type { Clock } from "../../util/clock.js";
import { checkedSignal } from "../../util/shared-signal.js";
import { systemClock } from "../../util/system-clock.js";
import {
  type ChangesOptions,
  checkedPosition,
  checkedTables,
  checkUntil,
  type FeedPosition,
} from "../protocol/typed/changes.js";
import { decodeValue } from "../protocol/values/plain-data.js";
import type { DatabaseCalls } from "./database-calls.js";
import { type ChangesRequest, FeedStreams } from "./feed-streams.js";
import { feedError } from "./remote-errors.js";

/** A rebuilt or recovered cluster reuses indexes. A node detects that by `now`, the time of the last change, or else by `historyId`. */
type Position = Partial<FeedPosition> & Pick<FeedPosition, "index"> & { readonly historyId?: Uint8Array };

/** @throws RaftNodeError `invalidArgument` */
export function remoteFeed(
  calls: DatabaseCalls,
  options: ChangesOptions,
  timers: Pick<Clock, "every"> = systemClock,
): AsyncGenerator<object> {
  const { after, until } = options;
  checkUntil(until);
  const tables = checkedTables(options);
  const signal = checkedSignal(options.signal, invalid);
  // "From now on" means the time of this call, so the position is fixed before the first iteration.
  const start: Promise<Position> =
    after === undefined ? calls.position(signal) : Promise.resolve(checkedPosition(after));
  start.catch(() => {});
  return cancellable(signal, async function* (ending) {
    try {
      const streams = new FeedStreams(calls, after === undefined, timers);
      yield* follow(calls, streams, await start, { until, tables }, ending.signal);
    } catch (error) {
      if (!ending.signal.aborted) throw error;
    }
  });
}

async function* follow(
  calls: DatabaseCalls,
  streams: FeedStreams,
  start: Position,
  { until, tables: selected }: ChangesOptions,
  signal: AbortSignal,
): AsyncGenerator<object> {
  let { index } = start;
  let tables = [...(selected ?? [])];
  const compareTables = (): void => {
    const missing = calls.listedTables.filter((name) => !tables.includes(name));
    if (missing.length > 0 && !signal.aborted)
      warnOnce(
        `a node lists tables that a feed does not have and will not gain (${missing.join(", ")}), because they are new or expose.authorize refuses them: name those that you need, as in changes({ tables })`,
      );
  };
  let historyId = start.historyId ?? new Uint8Array();
  const resume = (last: Position): ChangesRequest => ({
    after: last.index,
    ...(last.now !== undefined && { afterNow: last.now }),
    historyId,
    tables,
  });
  const request: ChangesRequest = { ...resume(start), ...(until !== undefined && { until }), asText: true };
  const advance = (response: DatabaseChangesResponse): ChangesRequest => {
    ({ index } = response);
    // A position with `now` needs no id, so that clears it. If a response has neither, the last id stays.
    if (response.historyId.length > 0 || response.now !== undefined) ({ historyId } = response);
    if (response.tables.length > 0) {
      // A feed reconnects during a deployment, which may have added tables.
      if (selected === undefined && tables.length > 0) calls.describe(signal).then(compareTables, () => {});
      ({ tables } = response);
    }
    return resume(response);
  };
  try {
    for await (const { now, changeText } of resumeStream(streams.open.bind(streams), request, advance, {
      signal,
    })) {
      if (signal.aborted) return;
      if (changeText !== "") yield { index, now, ...Object(decodeValue(changeText)) };
      else if (selected === undefined) compareTables();
      else requireAllowed(selected, tables);
    }
  } catch (error) {
    throw feedError(error, index, calls.isClosed);
  }
}

/** A node leaves out the tables that `expose.authorize` refuses, but a caller that has named one relies on it. */
function requireAllowed(selected: readonly string[], served: readonly string[]): void {
  const refused = selected.find((name) => !served.includes(name));
  if (refused !== undefined)
    throw new ConnectError(
      `this caller may not follow the changes of table ${refused}`,
      Code.PermissionDenied,
    );
}
