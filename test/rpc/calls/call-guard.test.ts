// A stream lasts only while its caller is authorized, and accepts only messages that the caller may send.

import { create } from "@bufbuild/protobuf";
import { Code, ConnectError, createContextValues, type StreamRequest } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { CallService, type ExchangeRequest, ExchangeRequestSchema } from "../../../src/gen/service_pb.js";
import { guardInterceptor } from "../../../src/rpc/calls/call-guard.js";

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

/** Opens a stream of three responses. Each call of `give` releases one. */
async function open() {
  let withdraw: (error: ConnectError) => void = () => expect.unreachable("nobody asked to be told");
  let give = (): void => undefined;
  const seen = { listeners: 0, hasReturned: false, asked: 0 };
  const messages: AsyncIterableIterator<ExchangeRequest> = {
    [Symbol.asyncIterator]: () => messages,
    next: () => {
      seen.asked += 1;
      const isOver = seen.asked > MESSAGES;
      return new Promise((resolve) => {
        give = () =>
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
  const answer = await call(requestOf(nothing()));
  if (!answer.stream) return expect.unreachable("the answer is no stream");
  return {
    seen,
    answers: answer.message[Symbol.asyncIterator](),
    withdraw: () => withdraw(REVOKED),
    give: () => give(),
  };
}

const COUNTS = Array.from({ length: MESSAGES + 1 }, (_, count) => count);

test.each(COUNTS)("revoking access while waiting ends the stream after %i responses", async (count) => {
  const { seen, answers, withdraw, give } = await open();
  for (let at = 0; at < count; at += 1) {
    const next = answers.next();
    give();
    expect((await next).done).toBe(false);
  }
  const next = answers.next();
  withdraw();
  give();
  await expect(next).rejects.toBe(REVOKED);
  expect(await answers.next()).toEqual({ done: true, value: undefined });
  expect(seen).toEqual({ listeners: 0, hasReturned: true, asked: count + 1 });
});

test.each(COUNTS.slice(1))(
  "revoking access while response %i is being written ends the stream",
  async (count) => {
    const { seen, answers, withdraw, give } = await open();
    for (let at = 0; at < count; at += 1) {
      const next = answers.next();
      give();
      expect((await next).done).toBe(false);
    }
    withdraw();
    const next = answers.next();
    give();
    await expect(next).rejects.toBe(REVOKED);
    expect(seen).toEqual({ listeners: 0, hasReturned: true, asked: count });
  },
);

test("a stream that ends or is cancelled stops listening for revocation", async () => {
  const ended = await open();
  for (const count of COUNTS) {
    const next = ended.answers.next();
    ended.give();
    expect((await next).done).toBe(count === MESSAGES);
  }
  expect(ended.seen).toEqual({ listeners: 0, hasReturned: false, asked: MESSAGES + 1 });

  const left = await open();
  const next = left.answers.next();
  left.give();
  await next;
  await left.answers.return?.();
  expect(left.seen).toEqual({ listeners: 0, hasReturned: true, asked: 1 });
});

test.each(["a caller may not send", "comes when the permission is withdrawn"])(
  "a message that %s is not served, nor are later ones",
  async (why) => {
    const sent = [1, 2, 3, 4].map((id) => create(ExchangeRequestSchema, { cancelled: [id] }));
    const isRefused = why === "a caller may not send";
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
      if (!request.stream) return expect.unreachable("the request is a stream");
      for await (const message of request.message) served.push(message);
      return expect.unreachable("all of it was served");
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
