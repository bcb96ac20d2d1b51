// Follows the change feed of a cluster, and continues on another node from the last position that it has received.

import type { MessageInitShape } from "@bufbuild/protobuf";
import { type CallOptions, Code, ConnectError } from "@connectrpc/connect";
import { cancellable } from "../../client/abort.js";
import { resumeStream } from "../../client/cluster/resume-stream.js";
import { StreamOrigin } from "../../client/cluster/stream-origin.js";
import { warnOnce } from "../../client/warn-once.js";
import type {
  DatabaseChangesRequestSchema,
  DatabaseChangesResponse,
} from "../../gen/raftnode/database_pb.js";
import type { LogIndex } from "../../raft/core/types.js";
import { invalid } from "../../raft/runtime/errors.js";
import { abortedWith } from "../../util/aborted-with.js";
import type { Clock } from "../../util/clock.js";
import { checkedSignal } from "../../util/shared-signal.js";
import { systemClock } from "../../util/system-clock.js";
import {
  type ChangesOptions,
  checkedPosition,
  checkedTables,
  checkUntil,
  FEED_PROGRESS_MS,
  type FeedPosition,
} from "../protocol/typed/changes.js";
import { decodeValue } from "../protocol/values/plain-data.js";
import type { DatabaseCalls } from "./database-calls.js";
import { feedError } from "./remote-errors.js";
import { SilenceWatch } from "./silence-watch.js";
import { StreamFailures } from "./stream-failures.js";

const SILENCE_MS = 3 * FEED_PROGRESS_MS;
const MAX_SILENCE_MS = 8 * SILENCE_MS;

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

type ChangesRequest = MessageInitShape<typeof DatabaseChangesRequestSchema>;

/** Opens the streams of one remote feed. A stream that fails or stays silent ends with `Unavailable` if the feed should reopen it. */
class FeedStreams {
  readonly #failures: StreamFailures;
  readonly #silence: SilenceWatch;
  /** Whether the current stream has had a response. */
  #hasResponded = false;
  /** Whether the last stream was silent from its start, as behind a proxy that holds a response back until it ends. */
  #mayBeBuffered = false;

  /** @param wasServed whether a node has given the feed its position */
  constructor(
    private readonly calls: DatabaseCalls,
    wasServed: boolean,
    timers: Pick<Clock, "every">,
  ) {
    this.#failures = new StreamFailures("feed", calls, wasServed);
    this.#silence = new SilenceWatch(timers, { firstMs: SILENCE_MS, longestMs: MAX_SILENCE_MS });
  }

  async *open(request: ChangesRequest, options: CallOptions = {}): AsyncGenerator<DatabaseChangesResponse> {
    this.#hasResponded = false;
    try {
      const until = this.#mayBeBuffered ? await this.#earlyEnd(request, options.signal) : undefined;
      yield* this.#untilSilent(until === undefined ? request : { ...request, until }, options);
      if (until !== undefined) throw new ConnectError("the feed has caught up", Code.Unavailable);
    } catch (thrown) {
      const error = ConnectError.from(thrown);
      if (!(await this.#failures.mayContinue(error, this.#hasResponded, options.signal))) throw thrown;
      throw new ConnectError(error.rawMessage, Code.Unavailable);
    }
  }

  /** A buffering proxy delivers only streams that end. Returns the node's applied index as an end, unless `until` comes first. */
  async #earlyEnd({ until }: ChangesRequest, signal: AbortSignal | undefined): Promise<LogIndex | undefined> {
    // If the call fails, the next stream finds the reason.
    const described = await this.calls.describe(signal).catch(() => undefined);
    return described !== undefined && (until === undefined || described.index < until)
      ? described.index
      : undefined;
  }

  /** Yields the responses of one stream, and fails if it falls silent. The time that the consumer takes does not count. */
  async *#untilSilent(
    request: ChangesRequest,
    options: CallOptions,
  ): AsyncGenerator<DatabaseChangesResponse> {
    const ending = abortedWith(options.signal);
    StreamOrigin.share(ending.signal, StreamOrigin.of(options.signal));
    let isSilent = false;
    const abandon = (): void => {
      isSilent = true;
      ending.abort();
    };
    // A node responds at once. But a proxy may buffer all of a stream that has an end, so such a stream gets the limit that doubles.
    const isEndless = request.until === undefined;
    this.#silence.start(abandon, isEndless ? SILENCE_MS : undefined);
    this.#mayBeBuffered = false;
    try {
      for await (const response of this.calls.service.changes(request, {
        ...options,
        signal: ending.signal,
      })) {
        this.#silence.stop();
        this.#silence.noteResponse(this.#hasResponded);
        this.#failures.noteResponse(!this.#hasResponded);
        this.#hasResponded = true;
        yield response;
        this.#silence.start(abandon);
      }
      if (!isSilent) return;
    } catch (error) {
      if (!isSilent) throw error;
    } finally {
      this.#silence.stop();
      ending.abort();
    }
    this.#mayBeBuffered = !this.#hasResponded;
    if (this.#hasResponded || !isEndless) this.#silence.doubleLimit();
    throw new ConnectError("the stream is silent", Code.Unavailable);
  }
}
