// Continues a server stream on another node. Only the application knows which request continues after a given response.

import { type CallOptions, Code, ConnectError } from "@connectrpc/connect";
import { plainOptions } from "../../raft/core/plain-options.js";
import { type Backoff, backoffMs } from "../../util/backoff.js";
import { delay } from "../../util/delay.js";
import { checkedSignal } from "../../util/shared-signal.js";
import { systemClock } from "../../util/system-clock.js";
import { cancellable } from "../abort.js";
import { invalidCall } from "./failures.js";
import { StreamOrigin } from "./stream-origin.js";

const BACKOFF: Backoff = { firstMs: 20, longestMs: 1_000 };

/**
 * Calls a server-streaming method of a `clusterTransport` client, and calls it again whenever it fails with `Unavailable`.
 * Leaving the loop cancels the call. It fails with the reason `compacted` after a restore or a recovery, which may have lost what
 * the stream has delivered, and if the transport switches to another cluster.
 *
 * ```ts
 * const { index } = await client.listTopics({});
 * for await (const change of resumeStream(client.watch, { after: index }, ({ index }) => ({ after: index }))) apply(change);
 * ```
 * @param request is sent again until the first response arrives, so it must name where to start. "From now on" would skip
 *   whatever happens in between.
 * @param after returns the fields of the request that make the stream continue after this response
 * @param options `timeoutMs` covers all calls together
 */
export function resumeStream<Request extends object, Response>(
  method: (request: Request, options?: CallOptions) => AsyncIterable<Response>,
  request: NoInfer<Request>,
  after: (response: Response) => NoInfer<Partial<Request>>,
  options: CallOptions = {},
): AsyncGenerator<Response> {
  return cancellable(checkedSignal(options.signal, invalidCall), async function* ({ signal }) {
    const { timeoutMs = 0 } = options;
    const deadlineAtMs = systemClock.nowMs() + timeoutMs;
    StreamOrigin.share(signal);
    let next = request;
    for (let failures = 0; ; failures += 1) {
      const remainingMs = timeoutMs > 0 ? Math.ceil(deadlineAtMs - systemClock.nowMs()) : 0;
      if (timeoutMs > 0 && remainingMs <= 0) {
        throw new ConnectError(`the stream did not end within ${timeoutMs} ms`, Code.DeadlineExceeded);
      }
      try {
        for await (const response of method(next, {
          ...plainOptions(options),
          signal,
          timeoutMs: remainingMs,
        })) {
          next = { ...request, ...after(response) };
          failures = 0;
          yield response;
        }
        return;
      } catch (error) {
        if (signal.aborted || ConnectError.from(error).code !== Code.Unavailable) throw error;
      }
      await delay(systemClock, backoffMs(BACKOFF, failures, Math.random), signal);
    }
  });
}
