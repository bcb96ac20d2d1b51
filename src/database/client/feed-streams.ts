// Opens the streams of one remote feed. A stream that fails or stays silent ends with `Unavailable` if the feed should reopen it.

import type { MessageInitShape } from "@bufbuild/protobuf";
import { type CallOptions, Code, ConnectError } from "@connectrpc/connect";
import { StreamOrigin } from "../../client/cluster/stream-origin.js";
import type {
  DatabaseChangesRequestSchema,
  DatabaseChangesResponse,
} from "../../gen/raftnode/database_pb.js";
import type { LogIndex } from "../../raft/core/types.js";
import { abortedWith } from "../../util/aborted-with.js";
import type { Clock } from "../../util/clock.js";
import { FEED_PROGRESS_MS } from "../protocol/typed/changes.js";
import type { DatabaseCalls } from "./database-calls.js";
import { SilenceWatch } from "./silence-watch.js";
import { StreamFailures } from "./stream-failures.js";

export type ChangesRequest = MessageInitShape<typeof DatabaseChangesRequestSchema>;

const SILENCE_MS = 3 * FEED_PROGRESS_MS;
const MAX_SILENCE_MS = 8 * SILENCE_MS;

export class FeedStreams {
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
