// Counts and times the calls of an application's routes, on the node's listeners and on its own server alike. The groups of a
// process share the counts.

import type { DescMethod, Message } from "@bufbuild/protobuf";
import {
  Code,
  ConnectError,
  type HandlerContext,
  type Interceptor,
  type MethodImplSpec,
} from "@connectrpc/connect";
import { codeToString, parseTimeout } from "@connectrpc/connect/protocol-connect";
import { parseTimeout as parseGrpcTimeout } from "@connectrpc/connect/protocol-grpc";
import { isBuiltIn } from "../../rpc/calls/built-in.js";
import { eachRoute } from "../../rpc/calls/each-route.js";
import type { Routes } from "../../rpc/calls/routing.js";
import type { Cleanup } from "../../util/cleanup.js";
import { Histogram } from "../../util/histogram.js";
import { onAbortOf } from "../../util/shared-signal.js";
import { FORWARDED_HEADER, isForwarded } from "../services/leader/forwarding.js";
import { lazyContextOf } from "../services/leader/lazy-call-context.js";
import type { PrometheusText } from "../services/monitoring/prometheus-text.js";

/** The store mounts these beside its built-in services, and has other metrics for all of them. */
const ETCD_RECIPES = /^v3(?:lock|election)pb\./;

/** A client's deadline passes a little before the server's, and the server then sees only that the client has left. */
const MAX_MARGIN_MS = 100;
const MARGIN_SHARE = 0.5;

type Output = Partial<Message>;
/** Records how a call has ended. Only the first report counts. */
type EndCall = (code: Code | undefined) => void;

export class RouteMetrics {
  readonly #methods = new Map<string, MethodCounts>();

  /** Returns the same routes with counting. @param cleanup ends the series of the methods that no other group serves */
  measure(routes: Routes, cleanup: Pick<Cleanup, "add">): Routes {
    const own = new Map<string, MethodCounts>();
    eachRoute(routes, ({ method }) => {
      const name = nameOf(method);
      if (isBuiltIn(method) || ETCD_RECIPES.test(name) || own.has(name)) return;
      const counts = this.#methods.get(name) ?? new MethodCounts(method);
      counts.groups += 1;
      this.#methods.set(name, counts);
      own.set(name, counts);
    });
    cleanup.add(async () => {
      for (const [name, counts] of own) {
        counts.groups -= 1;
        if (counts.groups === 0) this.#methods.delete(name);
      }
    });
    return (router) =>
      eachRoute(
        routes,
        (spec, options) => {
          const counts = own.get(nameOf(spec.method));
          if (counts === undefined) router.rpc(spec.method, spec.impl, options);
          // An interceptor makes a call slower, but only another one sees the errors of the application's.
          else if (options?.interceptors === undefined)
            router.rpc(spec.method, countingHandler(spec, counts), options);
          else
            router.rpc(spec.method, spec.impl, {
              ...options,
              interceptors: [countingInterceptor(counts), ...options.interceptors],
            });
        },
        router,
      );
  }

  writeMetrics(text: PrometheusText): void {
    for (const { method, calls, errors, duration } of this.#methods.values()) {
      const labels = { service: method.parent.typeName, method: method.name };
      text.counter("rpc_calls_total", "Calls of the application's services.", calls, labels);
      for (const [code, count] of errors)
        text.counter("rpc_errors_total", "Calls of the application's services that failed.", count, {
          ...labels,
          code: codeToString(code),
        });
      text.histogram(
        "rpc_duration_seconds",
        "Duration of calls of the application's services.",
        duration.view(),
        labels,
      );
    }
  }
}

class MethodCounts {
  /** The number of open groups that serve the method. */
  groups = 0;
  calls = 0;
  /** Prometheus misses the first increase of a new series, so the code of unexpected errors starts at zero. */
  readonly errors = new Map<Code, number>([[Code.Internal, 0]]);
  readonly duration = new Histogram();

  constructor(readonly method: DescMethod) {}

  /** The call also ends when its client leaves, because the handler may hang, or fail only because the connection is gone. */
  begin(call: Pick<HandlerContext, "signal">, timeoutMs = Number.POSITIVE_INFINITY): EndCall {
    this.calls += 1;
    const startedMs = performance.now();
    let hasEnded = false;
    const end = (code: Code | undefined, marginMs = 0): void => {
      if (hasEnded) return;
      hasEnded = true;
      const durationMs = performance.now() - startedMs;
      this.duration.record(durationMs);
      const counted = durationMs + marginMs >= timeoutMs ? Code.DeadlineExceeded : code;
      if (counted !== undefined) this.errors.set(counted, (this.errors.get(counted) ?? 0) + 1);
    };
    // A stream that its client leaves has not failed.
    const hasOneResponse =
      this.method.methodKind === "unary" || this.method.methodKind === "client_streaming";
    const onLeft = (): void =>
      end(hasOneResponse ? Code.Canceled : undefined, Math.min(MAX_MARGIN_MS, timeoutMs * MARGIN_SHARE));
    const ending = lazyContextOf(call)?.ending;
    if (ending?.hasEnded ?? call.signal.aborted) onLeft();
    else if (ending === undefined) onAbortOf(call.signal, onLeft);
    else ending.onEnd(onLeft);
    return end;
  }
}

async function countCall<T>(end: EndCall, run: () => T | Promise<T>): Promise<T> {
  try {
    return await run();
  } catch (error) {
    end(codeOf(error));
    throw error;
  } finally {
    end(undefined);
  }
}

async function* countStream<T>(end: EndCall, open: () => AsyncIterable<T>): AsyncGenerator<T> {
  try {
    yield* open();
  } catch (error) {
    end(codeOf(error));
    throw error;
  } finally {
    end(undefined);
  }
}

/** A forwarded call is counted only on the node that the client called. */
function countingHandler(spec: MethodImplSpec, counts: MethodCounts): MethodImplSpec["impl"] {
  const call =
    <Input>(handle: (input: Input, context: HandlerContext) => Output | Promise<Output>) =>
    async (input: Input, context: HandlerContext): Promise<Output> =>
      isForwarded(context)
        ? handle(input, context)
        : countCall(counts.begin(context, context.timeoutMs()), () => handle(input, context));
  const stream =
    <Input>(handle: (input: Input, context: HandlerContext) => AsyncIterable<Output>) =>
    (input: Input, context: HandlerContext): AsyncIterable<Output> =>
      isForwarded(context)
        ? handle(input, context)
        : countStream(counts.begin(context, context.timeoutMs()), () => handle(input, context));
  switch (spec.kind) {
    case "unary":
      return call<Message>(spec.impl);
    case "client_streaming":
      return call<AsyncIterable<Message>>(spec.impl);
    case "server_streaming":
      return stream<Message>(spec.impl);
    case "bidi_streaming":
      return stream<AsyncIterable<Message>>(spec.impl);
  }
}

function countingInterceptor(counts: MethodCounts): Interceptor {
  return (next) => async (request) => {
    if (request.header.has(FORWARDED_HEADER)) return next(request);
    const end = counts.begin(request, timeoutIn(request.header));
    if (!request.stream) return countCall(end, () => next(request));
    const response = await next(request).catch((error: unknown) => {
      end(codeOf(error));
      throw error;
    });
    return response.stream ? { ...response, message: countStream(end, () => response.message) } : response;
  };
}

/** An interceptor has no access to the handler's context. */
function timeoutIn(header: Headers): number | undefined {
  return (
    parseGrpcTimeout(header.get("grpc-timeout"), Number.POSITIVE_INFINITY).timeoutMs ??
    parseTimeout(header.get("connect-timeout-ms"), Number.POSITIVE_INFINITY).timeoutMs
  );
}

/** A handler that passes its signal on rejects with an AbortError when the call is cancelled. */
function codeOf(error: unknown): Code {
  return ConnectError.from(error, Code.Internal).code;
}

function nameOf({ parent, name }: DescMethod): string {
  return `${parent.typeName}/${name}`;
}
