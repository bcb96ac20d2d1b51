// Ends a server stream that cannot continue in the cluster where it began. Its request may hold a position, such as a log index,
// after which another cluster would silently skip changes.

import { clone, type DescMessage, equals, type Message } from "@bufbuild/protobuf";
import { DISPLACED, OTHER_HISTORY } from "../known-cluster.js";
import type { KnownNodes } from "../known-nodes.js";
import { CannotContinue } from "./failures.js";

/** The calls of one `resumeStream` are recognised by their signal. */
const resumed = new WeakMap<AbortSignal, StreamOrigin>();

export class StreamOrigin {
  /** Whether the caller opens the stream again after a failure. */
  isResumed = false;
  /** Whether the caller does so too when the stream falls silent. */
  noticesSilence = false;
  /** How often the stream has left a closing connection since it last advanced. */
  fruitlessMoves = 0;
  #lastRequest: Message | undefined;
  readonly #startedMs = performance.now();
  /** The history in which each transport first sent the request. */
  readonly #histories = new WeakMap<KnownNodes, number>();

  /** Makes all calls with this signal count as one stream. */
  static share(signal: AbortSignal, origin: StreamOrigin = new StreamOrigin()): void {
    origin.isResumed = true;
    resumed.set(signal, origin);
  }

  static of(signal: AbortSignal | undefined): StreamOrigin {
    return (signal && resumed.get(signal)) ?? new StreamOrigin();
  }

  /** A response may only repeat the position, so the stream has advanced only if it continues with another request. */
  noteRequest(schema: DescMessage, request: Message): void {
    const last = this.#lastRequest ?? request;
    // A request that contains NaN does not even equal its copy.
    const isComparable = equals(schema, request, clone(schema, request));
    if (isComparable && !equals(schema, last, request)) this.fruitlessMoves = 0;
    this.#lastRequest = request;
  }

  sending(nodes: KnownNodes): void {
    this.#histories.set(nodes, nodes.history);
  }

  /** @throws CannotContinue if the stream must not be opened again */
  require(nodes: KnownNodes): void {
    if ((this.#histories.get(nodes) ?? nodes.history) !== nodes.history)
      throw new CannotContinue("compacted", OTHER_HISTORY);
    if (nodes.isDisplacedSince(this.#startedMs)) throw new CannotContinue("otherCluster", DISPLACED);
  }
}
