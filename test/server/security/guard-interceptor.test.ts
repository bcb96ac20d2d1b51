// A stream lasts only while its caller is authorized, and accepts only messages that the caller may send.

import { create } from "@bufbuild/protobuf";
import { Code, ConnectError, createContextValues, type StreamRequest } from "@connectrpc/connect";
import { expect, test } from "vitest";
import {
  CallService,
  type ExchangeRequest,
  ExchangeRequestSchema,
} from "../../../src/gen/raftnode/calls_pb.js";
import { guardInterceptor } from "../../../src/server/security/guard-interceptor.js";

const REVOKED = new ConnectError("the token was revoked", Code.Unauthenticated);
const MESSAGES = 3;

function requestOf(message: AsyncIterable<ExchangeRequest>): StreamRequest {
  return {
    stream: true,
    method: CallService.method.exchange,
    service: CallService,
    message,
    requestMethod: "POST",
    url: "http://node/",
    signal: new AbortController().signal,
    header: new Headers(),
    contextValues: createContextValues(),
  };
}

async function* nothing(): AsyncGenerator<never> {}

/** Opens a stream of three responses. Each call of `release` lets one through. */
async function open() {
  let withdraw: (error: ConnectError) => void = () => expect.unreachable("no listener was added");
  let release = (): void => undefined;
  const seen = { listeners: 0, hasReturned: false, reads: 0 };
  const messages: AsyncIterableIterator<ExchangeRequest> = {
    [Symbol.asyncIterator]: () => messages,
    next: () => {
      seen.reads += 1;
      const isOver = seen.reads > MESSAGES;
      return new Promise((resolve) => {
        release = () =>
          resolve(
            isOver ? { done: true, value: undefined } : { done: false, value: create(ExchangeRequestSchema) },
          );
      });
    },
    return: () => {
      seen.hasReturned = true;
      // No caller is left to receive this error.
      return Promise.reject(new Error("the handler fails as it ends"));
    },
  };
  const call = guardInterceptor(() => ({
    onWithdrawn: (listener) => {
      withdraw = listener;
      seen.listeners += 1;
      return () => {
        seen.listeners -= 1;
      };
    },
  }))((request) =>
    Promise.resolve({
      stream: true,
      service: request.service,
      method: CallService.method.exchange,
      message: messages,
      header: new Headers(),
      trailer: new Headers(),
    }),
  );
  const response = await call(requestOf(nothing()));
  if (!response.stream) return expect.unreachable("the response is not a stream");
  return {
    seen,
    responses: response.message[Symbol.asyncIterator](),
    withdraw: () => withdraw(REVOKED),
    release: () => release(),
  };
}

const COUNTS = Array.from({ length: MESSAGES + 1 }, (_, count) => count);

test.each(COUNTS)("revoking access while waiting ends the stream after %i responses", async (count) => {
  const { seen, responses, withdraw, release } = await open();
  for (let at = 0; at < count; at += 1) {
    const next = responses.next();
    release();
    expect((await next).done).toBe(false);
  }
  const next = responses.next();
  withdraw();
  release();
  await expect(next).rejects.toBe(REVOKED);
  expect(await responses.next()).toEqual({ done: true, value: undefined });
  expect(seen).toEqual({ listeners: 0, hasReturned: true, reads: count + 1 });
});

test.each(COUNTS.slice(1))(
  "revoking access while response %i is being written ends the stream",
  async (count) => {
    const { seen, responses, withdraw, release } = await open();
    for (let at = 0; at < count; at += 1) {
      const next = responses.next();
      release();
      expect((await next).done).toBe(false);
    }
    withdraw();
    const next = responses.next();
    release();
    await expect(next).rejects.toBe(REVOKED);
    expect(seen).toEqual({ listeners: 0, hasReturned: true, reads: count });
  },
);

test("a stream that ends or is cancelled stops listening for revocation", async () => {
  const ended = await open();
  for (const count of COUNTS) {
    const next = ended.responses.next();
    ended.release();
    expect((await next).done).toBe(count === MESSAGES);
  }
  expect(ended.seen).toEqual({ listeners: 0, hasReturned: false, reads: MESSAGES + 1 });

  const cancelled = await open();
  const next = cancelled.responses.next();
  cancelled.release();
  await next;
  await cancelled.responses.return?.();
  expect(cancelled.seen).toEqual({ listeners: 0, hasReturned: true, reads: 1 });
});

test.each(["the caller may not send", "arrives after the permission is withdrawn"])(
  "a message that %s is not served, nor are later ones",
  async (why) => {
    const sent = [1, 2, 3, 4].map((id) => create(ExchangeRequestSchema, { cancelled: [id] }));
    const isRefused = why === "the caller may not send";
    const served: unknown[] = [];
    let withdraw: (error: ConnectError) => void = () => undefined;
    const call = guardInterceptor(() => ({
      authorizeRequest: (message) => {
        if (isRefused && message === sent[2]) throw REVOKED;
      },
      onWithdrawn: (listener) => {
        withdraw = listener;
        return () => undefined;
      },
    }))(async (request) => {
      if (!request.stream) return expect.unreachable("the request is not a stream");
      for await (const message of request.message) served.push(message);
      return expect.unreachable("every message was served");
    });
    async function* messages() {
      yield* sent.slice(0, 2);
      if (!isRefused) withdraw(REVOKED);
      yield* sent.slice(2);
    }
    await expect(call(requestOf(messages()))).rejects.toBe(REVOKED);
    expect(served).toEqual(sent.slice(0, 2));
  },
);
