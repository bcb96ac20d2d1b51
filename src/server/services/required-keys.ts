// Makes the handlers of an application's IDEMPOTENT methods pass an idempotency key to their commands.

import type { DescMethod } from "@bufbuild/protobuf";
import type { Interceptor, MethodImplSpec } from "@connectrpc/connect";
import { DatabaseService } from "../../gen/raftnode/database_pb.js";
import { RepeatableHandler } from "../../protocol/keys/repeatable-handler.js";
import { hasSideEffects, isIdempotent } from "../../protocol/retry-safety.js";

export function requiringKeys(spec: MethodImplSpec): MethodImplSpec {
  const handler = handlerOf(spec.method);
  if (handler === undefined) return spec;
  if (spec.kind === "unary") {
    const impl: typeof spec.impl = (request, context) => handler.run(() => spec.impl(request, context));
    return { ...spec, impl };
  }
  if (spec.kind !== "server_streaming") return spec;
  const impl: typeof spec.impl = (request, context) => handler.stream(spec.impl(request, context));
  return { ...spec, impl };
}

/** Does the same for the services of an application's own server. */
export function keysInterceptor(): Interceptor {
  const handlers = new Map<DescMethod, RepeatableHandler | undefined>();
  return (next) => async (request) => {
    const { method } = request;
    if (!handlers.has(method)) handlers.set(method, handlerOf(method));
    const handler = handlers.get(method);
    if (handler === undefined) return next(request);
    if (!request.stream) return handler.run(() => next(request));
    const response = await next(request);
    return response.stream ? { ...response, message: handler.stream(response.message) } : response;
  };
}

/** No transport repeats a call whose requests are a stream. The commands of `expose` have their own ids. */
function handlerOf(method: DescMethod): RepeatableHandler | undefined {
  const hasOneRequest = method.methodKind === "unary" || method.methodKind === "server_streaming";
  const isRepeated = hasOneRequest && isIdempotent(method) && hasSideEffects(method);
  return isRepeated && method.parent !== DatabaseService ? new RepeatableHandler(method.name) : undefined;
}
