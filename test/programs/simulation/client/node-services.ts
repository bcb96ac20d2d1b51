// The services of a simulated node, as clients and other nodes call them. This is the production code without the wire framing.

import { create, type DescMessage, type DescMethod, fromBinary, toBinary } from "@bufbuild/protobuf";
import {
  type ConnectRouter,
  createHandlerContext,
  createMethodImplSpec,
  createServiceImplSpec,
  type HandlerContext,
  type MethodImplSpec,
} from "@connectrpc/connect";
import { createMethodUrl } from "@connectrpc/connect/protocol";
import type { PeerDialer } from "../../../../src/rpc/dialing/peer-dialer.js";
import { LeaderCalls } from "../../../../src/server/services/leader/leader-calls.js";
import { metricsRoutes } from "../../../../src/server/services/monitoring/metrics-service.js";
import { kvRoutes } from "../../../../src/store/kv/service/kv-service.js";
import type { Random } from "../../../../src/testing/time/random.js";
import type { Up } from "../host.js";

export interface ReceivedCall {
  readonly method: DescMethod;
  readonly request: Uint8Array;
  readonly headers: HeadersInit | undefined;
  /** Undefined if the call has no deadline. */
  readonly timeoutMs: number | undefined;
  /** Aborted when the caller no longer waits for the response. */
  readonly signal: AbortSignal;
}

export class NodeServices {
  readonly #methods = new Map<string, MethodImplSpec>();

  constructor(
    private readonly up: Up,
    dialer: PeerDialer,
    random: Random,
  ) {
    const { node, machine, writer, clock } = up;
    const calls = new LeaderCalls({ node, dialer, clock, random: () => random.float() });
    const add = (spec: MethodImplSpec): void => {
      this.#methods.set(createMethodUrl("/", spec.method), spec);
    };
    const router: ConnectRouter = {
      handlers: [],
      service: (service, implementation) => {
        for (const spec of Object.values(createServiceImplSpec(service, implementation).methods)) add(spec);
        return router;
      },
      rpc: (method, implementation) => {
        add(createMethodImplSpec(method, implementation));
        return router;
      },
    };
    kvRoutes({ node, calls, machine, writer, clock })(router);
    metricsRoutes({ node, calls, clock, version: "simulated" })(router);
  }

  /** Resolves with the encoded response. @throws ConnectError, or any unexpected error */
  async respond(call: ReceivedCall): Promise<Uint8Array> {
    const spec = this.#find(call.method);
    if (spec.kind !== "unary") throw new Error(`${call.method.name} is not a unary method`);
    const response = await spec.impl(fromBinary(spec.method.input, call.request), this.#contextOf(call));
    return encode(spec.method.output, response);
  }

  /** Yields the encoded responses. @throws the same errors as `respond` */
  async *stream(call: ReceivedCall): AsyncGenerator<Uint8Array> {
    const spec = this.#find(call.method);
    if (spec.kind !== "server_streaming")
      throw new Error(`${call.method.name} is not a server-streaming method`);
    const responses = spec.impl(fromBinary(spec.method.input, call.request), this.#contextOf(call));
    for await (const response of responses) yield encode(spec.method.output, response);
  }

  #find(method: DescMethod): MethodImplSpec {
    const spec = this.#methods.get(createMethodUrl("/", method));
    if (spec === undefined) throw new Error(`simulated nodes do not serve ${method.name}`);
    return spec;
  }

  #contextOf({ method, headers, timeoutMs, signal }: ReceivedCall): HandlerContext {
    const { clock } = this.up;
    const untilMs = timeoutMs === undefined ? undefined : clock.nowMs() + timeoutMs;
    const context = createHandlerContext({
      method,
      service: method.parent,
      protocolName: "grpc",
      requestMethod: "POST",
      url: "",
      requestSignal: signal,
      ...(headers !== undefined && { requestHeader: headers }),
    });
    return { ...context, timeoutMs: () => (untilMs === undefined ? undefined : untilMs - clock.nowMs()) };
  }
}

function encode(schema: DescMessage, response: Parameters<typeof create>[1]): Uint8Array {
  return toBinary(schema, create(schema, response));
}
