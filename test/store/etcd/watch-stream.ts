// The client side of an etcd Watch stream to an in-memory node.

import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { createClient } from "@connectrpc/connect";
import {
  Watch,
  type WatchRequest,
  WatchRequestSchema,
  type WatchResponse,
} from "../../../src/gen/etcd/rpc_pb.js";
import { type MemoryNode, soon, turnsUntil } from "../memory-node.js";
import { Outbox } from "./outbox.js";

export class Stream {
  readonly #requests = new Outbox<WatchRequest>();
  readonly #leaving = new AbortController();
  readonly #responses: AsyncIterator<WatchResponse>;

  constructor({ transport }: MemoryNode, headers: HeadersInit = {}) {
    const options = { signal: this.#leaving.signal, headers };
    const call = createClient(Watch, transport).watch(this.#requests, options);
    this.#responses = call[Symbol.asyncIterator]();
  }

  send(requestUnion: NonNullable<MessageInitShape<typeof WatchRequestSchema>["requestUnion"]>): void {
    void this.#requests.push(create(WatchRequestSchema, { requestUnion }));
  }

  /** Half-closes the stream. */
  endRequests(): void {
    this.#requests.end();
  }

  async next(): Promise<WatchResponse> {
    const step = await soon(this.#responses.next());
    if (step?.done !== false) throw new Error(step === undefined ? "no response" : "the stream has ended");
    return step.value;
  }

  /** Sends a progress request and returns all responses before its reply, which needs every watch to have caught up. */
  async settled(): Promise<readonly WatchResponse[]> {
    this.send({ case: "progressRequest", value: {} });
    const received: WatchResponse[] = [];
    for (;;) {
      const response = await this.next();
      if (response.watchId === -1n && !response.created) return received;
      received.push(response);
    }
  }

  /** Like `settled`, but for a stream whose progress request is dropped. A watch from an invalid revision marks the end. */
  async settledWithoutProgress(after?: Promise<void>): Promise<readonly WatchResponse[]> {
    this.send({ case: "progressRequest", value: {} });
    void Promise.resolve(after)
      .then(() => turnsUntil(() => false))
      .then(() => this.send({ case: "createRequest", value: { startRevision: -1n } }));
    const responses: WatchResponse[] = [];
    for (;;) {
      const { done, value } = await this.#responses.next();
      if (done === true) throw new Error("the stream has ended");
      if (value.created && value.cancelReason.endsWith("has been compacted")) return responses;
      responses.push(value);
    }
  }

  async leave(): Promise<void> {
    this.#leaving.abort();
    await this.#responses.next().catch(() => undefined);
  }
}
