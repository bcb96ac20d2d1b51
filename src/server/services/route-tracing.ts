// Runs the handlers of an application's routes in the trace that the client's `traceparent` header names.

import type { Message } from "@bufbuild/protobuf";
import type { HandlerContext, MethodImplSpec } from "@connectrpc/connect";
import type { TracePropagation } from "../../raft/runtime/tracing.js";
import { eachRoute } from "../../rpc/calls/each-route.js";
import type { Routes } from "../../rpc/calls/routing.js";
import { isTraced } from "./leader/forwarding.js";

type Handler<I, O> = (input: I, context: HandlerContext) => O;

export function withRouteTracing(routes: Routes, tracing: TracePropagation | undefined): Routes {
  if (tracing === undefined) return routes;
  return (router) =>
    eachRoute(
      routes,
      (spec, options) => router.rpc(spec.method, tracedHandler(spec, tracing), options),
      router,
    );
}

function tracedHandler(spec: MethodImplSpec, tracing: TracePropagation): MethodImplSpec["impl"] {
  switch (spec.kind) {
    case "unary":
      return tracedCall(spec.impl, tracing);
    case "client_streaming":
      return tracedCall(spec.impl, tracing);
    case "server_streaming":
      return tracedStream<Message>(spec.impl, tracing);
    case "bidi_streaming":
      return tracedStream<AsyncIterable<Message>>(spec.impl, tracing);
  }
}

function tracedCall<I, O>(handle: Handler<I, O>, tracing: TracePropagation): Handler<I, O> {
  return (input, context) =>
    isTraced(context)
      ? tracing.continueTrace(context.requestHeader, () => handle(input, context))
      : handle(input, context);
}

/** A generator resumes in the context of whoever asks for its next message, so every step enters the trace. */
function tracedStream<I>(
  handle: Handler<I, AsyncIterable<Partial<Message>>>,
  tracing: TracePropagation,
): Handler<I, AsyncIterable<Partial<Message>>> {
  return (input, context) => {
    if (!isTraced(context)) return handle(input, context);
    const inTrace = <T>(work: () => T): T => tracing.continueTrace(context.requestHeader, work);
    const responses = inTrace(async function* () {
      yield* handle(input, context);
    });
    const iterator: AsyncIterator<Partial<Message>> = {
      next: () => inTrace(() => responses.next()),
      return: () => inTrace(() => responses.return()),
      throw: (error) => inTrace(() => responses.throw(error)),
    };
    return { [Symbol.asyncIterator]: () => iterator };
  };
}
