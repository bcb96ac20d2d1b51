// Access may be revoked at any step of any kind of call. After that no handler starts and no response is sent. The exception is a
// call with a single response: once its request is complete, the caller gets the result.

import { Code, ConnectError, type ConnectRouter } from "@connectrpc/connect";
import { createMethodUrl } from "@connectrpc/connect/protocol";
import { expect, test } from "vitest";
import { CallService } from "../../../src/gen/raftnode/calls_pb.js";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { PlacementCenterService } from "../../../src/gen/service_pb.js";
import type { Admission } from "../../../src/rpc/calls/call-guard.js";
import { FrameReader } from "../../../src/rpc/wire/message-frames.js";
import { gate } from "../../support/gate.js";
import { inMemoryNode } from "./in-memory-node.js";

/** The steps of a call, in order. */
const STEPS = [
  "its headers arrived",
  "a part of its message arrived",
  "its message was complete",
  "its request ended",
  "its first response",
  "its second response",
  "it ended",
];
const [FIRST_RESPONSE, LAST] = [4, STEPS.length];

const KINDS = {
  unary: { method: KvService.method.get, responses: 1 },
  server_streaming: { method: KvService.method.watch, responses: 2 },
  client_streaming: { method: PlacementCenterService.method.installSnapshot, responses: 1 },
  bidi_streaming: { method: CallService.method.exchange, responses: 2 },
};
type Kind = keyof typeof KINDS;

/** Opens a call that the test advances step by step. */
function open(kind: Kind) {
  const { method } = KINDS[kind];
  const steps = STEPS.map(() => {
    const { open: take, opened: taken } = gate();
    return { take, taken };
  });
  const listeners = new Set<Parameters<Admission["onWithdrawn"]>[0]>();
  const seen = { hasStarted: false, responses: 0, code: "", listeners };
  let refusal: ConnectError | undefined;
  let hasLeft = false;

  async function* responses() {
    seen.hasStarted = true;
    for (const step of steps.slice(FIRST_RESPONSE, -1)) {
      await step.taken;
      yield {};
    }
  }
  async function first() {
    await responses().next();
    return {};
  }
  const routes = (router: ConnectRouter) => {
    router.service(KvService, { get: first, watch: responses });
    router.rpc(PlacementCenterService.method.installSnapshot, async (messages) => {
      for await (const _ of messages);
      return first();
    });
    router.rpc(CallService.method.exchange, async function* (messages) {
      for await (const _ of messages);
      yield* responses();
    });
  };
  const guard = (): Admission => {
    if (refusal !== undefined) throw refusal;
    return {
      onWithdrawn: (listener) => {
        listeners.add(listener);
        return () => listeners.delete(listener);
      },
    };
  };
  const call = async (): Promise<void> => {
    await steps[0]?.taken;
    // The exchange is handled specially only in the binary encoding.
    const type = kind === "unary" ? "application/proto" : "application/connect+json";
    const { stream, received, ended } = inMemoryNode({ routes, guard }).open({
      path: createMethodUrl("/", method),
      type,
    });
    const bytes = Buffer.from(kind === "unary" ? "\n\x01k" : "\0\0\0\0\x02{}");
    await steps[1]?.taken;
    stream.take(bytes.subarray(0, 2));
    await steps[2]?.taken;
    stream.take(bytes.subarray(2));
    await steps[3]?.taken;
    if (hasLeft) return stream.close();
    stream.requestEnded();
    await ended;
    seen.code = /"code":"(\w+)"/.exec(received.body)?.[1] ?? "";
    if (kind === "unary") seen.responses = seen.code === "" ? 1 : 0;
    else seen.responses = [...new FrameReader(1_000).push(Buffer.from(received.body, "latin1"))].length - 1;
  };
  const ended = call();
  return {
    seen,
    ended,
    /** Takes a step and lets its effects settle. */
    take: async (at: number) => {
      steps[at]?.take();
      await new Promise((resolve) => setImmediate(resolve));
    },
    withdraw: () => {
      const error = new ConnectError("the token was revoked", Code.Unauthenticated);
      refusal = error;
      for (const listener of [...listeners]) {
        listeners.delete(listener);
        listener(error);
      }
    },
    leave: () => {
      hasLeft = true;
    },
  };
}

const MOMENTS = Object.keys(KINDS).flatMap((kind) =>
  [...STEPS, "everything"].map((step, at) => [kind as Kind, step, at] as const),
);

test.each(MOMENTS)("handles a %s call whose access is revoked before %s", async (kind, _, moment) => {
  const { seen, ended, take, withdraw } = open(kind);
  for (let at = 0; at < LAST; at += 1) {
    if (at === moment) withdraw();
    await take(at);
  }
  await ended;
  const { responses } = KINDS[kind];
  const isServed = moment >= FIRST_RESPONSE;
  const before = Math.min(responses, moment - FIRST_RESPONSE);
  const expected = !isServed ? 0 : responses === 1 ? 1 : before;
  expect(seen).toMatchObject({
    hasStarted: isServed,
    responses: expected,
    code: expected === responses ? "" : "unauthenticated",
  });
  expect(seen.listeners.size).toBe(0);
});

test.each(Object.keys(KINDS))(
  "a %s call is cleaned up when its client disconnects mid-request",
  async (kind) => {
    const { seen, ended, take, leave } = open(kind as Kind);
    leave();
    for (let at = 0; at < LAST; at += 1) await take(at);
    await ended;
    expect(seen).toMatchObject({ hasStarted: false, responses: 0 });
    expect(seen.listeners.size).toBe(0);
  },
);
