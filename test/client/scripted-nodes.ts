// Fake nodes that record each call and reply from a script. Only timers take time here, so timings are exact under fake timers.

import { setImmediate as nextTurn } from "node:timers/promises";
import {
  create,
  type DescMessage,
  type DescMethod,
  fromJson,
  type JsonObject,
  type JsonValue,
  toJson,
} from "@bufbuild/protobuf";
import { Code, ConnectError, type Transport } from "@connectrpc/connect";
import { onTestFinished, vi } from "vitest";
import { ErrorDetailSchema } from "../../src/gen/raftnode/common_pb.js";
import { ERROR_TABLE } from "../../src/protocol/connect-errors.js";
import type { ErrorReason } from "../../src/raft/runtime/outcomes.js";
import { PlacementClient, type PlacementClientOptions } from "../../src/store/client/client.js";
import { SIMULATED_TIMERS } from "../support/simulated-time.js";

export interface SentCall {
  readonly endpoint: string;
  readonly method: string;
  /** Fields with default values are omitted. */
  readonly request: JsonValue;
  readonly timeoutMs: number | undefined;
  readonly headers: Headers;
  readonly signal: AbortSignal | undefined;
  /** Time since the client was created. */
  readonly atMs: number;
}

/** A response, an error, or silence until the call ends. */
export type Reply = JsonObject | Error | "silence";

/** A stream sends all returned replies in order and then ends. */
export type Script = (call: SentCall) => Reply | Reply[] | Promise<Reply>;

/** The call never reached the node. */
export const REFUSED = new ConnectError("connection refused", Code.Unavailable);
/** This call never reached the node either. */
export const UNTRUSTED = Object.assign(new Error("the certificate has expired"), {
  code: "CERT_HAS_EXPIRED",
});
/** The call may have reached the node. */
export const LOST = new ConnectError("connection reset", Code.Unavailable);

/** Creates the error that a node returns for a write. */
export function failsWith(
  reason: ErrorReason,
  detail: { readonly leaderAddress?: string; readonly retryAfterMs?: number } = {},
): ConnectError {
  const { code, outcome } = ERROR_TABLE[reason];
  const value = { reason, outcome, ...detail };
  return new ConnectError(`failed with ${reason}`, code, undefined, [{ desc: ErrorDetailSchema, value }]);
}

/** Replies to calls of one method in this order, repeating the last reply. Other calls succeed. */
export function inOrder(method: string, ...replies: readonly (Reply | Reply[])[]): Script {
  let calls = 0;
  return (call) => (call.method === method ? (replies[Math.min(calls++, replies.length - 1)] ?? {}) : {});
}

/** Creates a client that tries its endpoints in order, and fakes timers until the test ends. */
export function scriptedClient(script: Script, options: Partial<PlacementClientOptions> = {}) {
  if (!vi.isFakeTimers()) {
    vi.useFakeTimers(SIMULATED_TIMERS);
    onTestFinished(() => void vi.useRealTimers());
  }
  const startedMs = performance.now();
  const nowMs = () => performance.now() - startedMs;
  const sent: SentCall[] = [];
  const dial = (endpoint: string) =>
    transportTo((call) => {
      const whole = { ...call, endpoint, atMs: nowMs() };
      sent.push(whole);
      return script(whole);
    });
  const dialer = {
    dial,
    neverSent: (error: unknown) => error === REFUSED || error === UNTRUSTED,
    close: async () => {},
  };
  const client = new PlacementClient({ endpoints: "a:1", dialer, random: () => 0, ...options });
  onTestFinished(() => client.close());
  const callsOf = (method: string) => sent.filter((call) => call.method === method);
  return { client, sent, callsOf, nowMs };
}

/** Advances from timer to timer until the call settles. Resolves with its result or its error. */
export async function endOf(call: Promise<unknown>): Promise<unknown> {
  const outcomes: unknown[] = [];
  const note = (outcome: unknown) => outcomes.push(outcome);
  call.then(note, note);
  await vi.advanceTimersByTimeAsync(0);
  for (let timers = 0; outcomes.length === 0; timers += 1) {
    // After many failures, a call fails in the next real turn of the event loop.
    if (vi.getTimerCount() === 0) await nextTurn().then(() => vi.advanceTimersByTimeAsync(0));
    if (outcomes.length > 0) break;
    if (vi.getTimerCount() === 0 || timers === MAX_TIMERS) throw new Error("the call does not end");
    await vi.advanceTimersToNextTimerAsync();
    // If several timers were due together, the effects of the later ones are still pending.
    await vi.advanceTimersByTimeAsync(0);
  }
  return outcomes[0];
}

const MAX_TIMERS = 1_000;

type Call = Omit<SentCall, "endpoint" | "atMs">;

function transportTo(script: (call: Call) => ReturnType<Script>): Transport {
  async function* responses<O extends DescMessage>(output: O, call: Call) {
    for (const reply of [await script(call)].flat()) {
      if (reply instanceof Error) throw reply;
      yield reply === "silence" ? await silence(call) : fromJson(output, reply);
    }
  }
  const frame = ({ parent }: DescMethod) => ({
    service: parent,
    header: new Headers(),
    trailer: new Headers(),
  });
  return {
    unary: async (method, signal, timeoutMs, headers, input) => {
      const request = toJson(method.input, create(method.input, input));
      const call = { method: method.name, request, timeoutMs, headers: new Headers(headers), signal };
      const { value: message } = await responses(method.output, call).next();
      if (message === undefined) throw new Error(`the script has no reply to ${method.name}`);
      return { ...frame(method), stream: false, method, message };
    },
    stream: async (method, signal, timeoutMs, headers, inputs) => {
      const { value: input } = await inputs[Symbol.asyncIterator]().next();
      const request = toJson(method.input, create(method.input, input));
      const call = { method: method.name, request, timeoutMs, headers: new Headers(headers), signal };
      return { ...frame(method), stream: true, method, message: responses(method.output, call) };
    },
  };
}

function silence({ timeoutMs = 0, signal }: Call): Promise<never> {
  return new Promise((_, reject) => {
    const late = () => reject(new ConnectError("response timed out", Code.DeadlineExceeded));
    const timer = timeoutMs > 0 ? setTimeout(late, timeoutMs) : undefined;
    const cancel = () => {
      clearTimeout(timer);
      reject(new ConnectError("cancelled", Code.Canceled));
    };
    if (signal?.aborted === true) cancel();
    else signal?.addEventListener("abort", cancel, { once: true });
  });
}
