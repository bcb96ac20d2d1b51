// Lets the feeds of a replica share the response for a change. Encoding it is most of a feed's work.

import type { MessageInitShape } from "@bufbuild/protobuf";
import type { DatabaseChangesResponseSchema } from "../../../gen/raftnode/database_pb.js";

export type FeedResponse = MessageInitShape<typeof DatabaseChangesResponseSchema>;

const MAX_RESPONSES = 1_000;

export class SharedResponses {
  /** The oldest comes first. The references are weak, so a response takes memory only until the next full collection. */
  readonly #recent = new Map<string, WeakRef<FeedResponse>>();

  /** @param key identifies the change, and everything in a request that affects the response */
  get(key: string, encode: () => FeedResponse): FeedResponse {
    const known = this.#recent.get(key)?.deref();
    if (known !== undefined) return known;
    const response = encode();
    this.#recent.set(key, new WeakRef(response));
    const [oldest = key] = this.#recent.keys();
    if (this.#recent.size > MAX_RESPONSES) this.#recent.delete(oldest);
    return response;
  }
}
