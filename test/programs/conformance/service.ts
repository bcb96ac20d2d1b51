// The service that the conformance suite calls. Each request scripts its response, which also reports what the handler has seen.
// The schemas are loaded at run time, so the fields in use are declared here.

import { setTimeout } from "node:timers/promises";
import type { DescMessage, DescMethod, Message, Registry } from "@bufbuild/protobuf";
import { type Any, anyPack } from "@bufbuild/protobuf/wkt";
import { type Code, ConnectError, type HandlerContext, type MethodImplSpec } from "@connectrpc/connect";
import type { RouteOptions } from "../../../src/rpc/calls/route-table.js";
import type { Routes } from "../../../src/rpc/calls/routing.js";

const PACKAGE = "connectrpc.conformance.v1";

interface Field {
  readonly name: string;
  readonly value: readonly string[];
}

interface Failure {
  readonly code: Code;
  readonly message?: string;
  readonly details: readonly Any[];
}

/** A single response is scripted in `response`, and a stream in `responseData` and `error`. */
interface Script {
  readonly responseHeaders?: readonly Field[];
  readonly responseTrailers?: readonly Field[];
  readonly responseDelayMs?: number;
  readonly response?: { case: "responseData"; value: Uint8Array } | { case: "error"; value: Failure };
  readonly responseData?: readonly Uint8Array[];
  readonly error?: Failure;
}

interface Request extends Message {
  readonly responseDefinition?: Script;
  readonly fullDuplex?: boolean;
}

type Requests = Iterable<Request> | AsyncIterable<Request>;
type Fields = Record<string, unknown>;

export function schemaOf(registry: Registry, name: string): DescMessage {
  const schema = registry.getMessage(`${PACKAGE}.${name}`);
  if (schema === undefined) throw new Error(`the suite has no message ${name}`);
  return schema;
}

export function conformanceRoutes(registry: Registry, options: RouteOptions): Routes {
  const service = registry.getService(`${PACKAGE}.ConformanceService`);
  if (service === undefined) throw new Error("the suite has no ConformanceService");
  const reportSchema = schemaOf(registry, "ConformancePayload.RequestInfo");
  const callOf = (context: HandlerContext): ScriptedCall => new ScriptedCall(context, reportSchema);
  const handlers: Record<DescMethod["methodKind"], MethodImplSpec["impl"]> = {
    unary: (request: Request, context: HandlerContext) => callOf(context).respond([request]),
    client_streaming: (requests: Requests, context: HandlerContext) => callOf(context).respond(requests),
    server_streaming: (request: Request, context: HandlerContext) => callOf(context).stream([request]),
    bidi_streaming: (requests: Requests, context: HandlerContext) => callOf(context).stream(requests),
  };
  const methods = service.methods.filter(
    ({ name }) => name !== "Unimplemented",
  ) as MethodImplSpec["method"][];
  return (router) => {
    router.service(service, {}, options);
    for (const method of methods) router.rpc(method, handlers[method.methodKind], options);
  };
}

class ScriptedCall {
  #first: Request | undefined;
  readonly #unreported: Any[] = [];
  #sent = 0;

  constructor(
    private readonly context: HandlerContext,
    private readonly reportSchema: DescMessage,
  ) {}

  async respond(requests: Requests): Promise<Fields> {
    for await (const request of requests) this.#receive(request);
    const { response } = this.#script;
    if (response?.case === "error") throw this.#errorOf(response.value);
    return this.#messageOf(response?.value);
  }

  async *stream(requests: Requests): AsyncGenerator<Fields> {
    for await (const request of requests) {
      this.#receive(request);
      if (this.#first?.fullDuplex !== true) continue;
      const data = this.#script.responseData?.[this.#sent];
      if (data === undefined) break;
      yield await this.#messageOf(data);
    }
    const { responseData = [], error } = this.#script;
    for (const data of responseData.slice(this.#sent)) yield await this.#messageOf(data);
    if (error !== undefined) throw this.#errorOf(error);
  }

  get #script(): Script {
    return this.#first?.responseDefinition ?? {};
  }

  #receive(request: Request): void {
    this.#unreported.push(anyPack(this.context.method.input, request));
    if (this.#first !== undefined) return;
    this.#first = request;
    appendTo(this.context.responseHeader, this.#script.responseHeaders);
    appendTo(this.context.responseTrailer, this.#script.responseTrailers);
  }

  async #messageOf(data: Uint8Array | undefined): Promise<Fields> {
    const requestInfo = this.#sent === 0 || this.#unreported.length > 0 ? this.#report() : undefined;
    this.#sent += 1;
    await setTimeout(this.#script.responseDelayMs, undefined, { signal: this.context.signal });
    return { payload: { data, requestInfo } };
  }

  #errorOf({ code, message = "", details }: Failure): ConnectError {
    const error = new ConnectError(message, code);
    error.details = details.map(({ typeUrl, value }) => ({ type: typeUrl.replace(/^.*\//, ""), value }));
    if (this.#sent === 0) error.details.push({ desc: this.reportSchema, value: this.#report() });
    return error;
  }

  #report(): Fields {
    const requests = this.#unreported.splice(0);
    if (this.#sent > 0) return { requests };
    const timeoutMs = this.context.timeoutMs();
    return {
      requests,
      requestHeaders: fieldsOf(this.context.requestHeader),
      timeoutMs: timeoutMs === undefined ? undefined : BigInt(timeoutMs),
      connectGetInfo: { queryParams: fieldsOf(new URL(this.context.url).searchParams) },
    };
  }
}

function appendTo(headers: Headers, fields: readonly Field[] = []): void {
  for (const { name, value } of fields) for (const each of value) headers.append(name, each);
}

function fieldsOf(pairs: Iterable<[string, string]>): Field[] {
  return [...pairs].map(([name, value]) => ({ name, value: [value] }));
}
