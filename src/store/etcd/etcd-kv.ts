// etcd's KV service.

import type { HandlerContext, ServiceImpl } from "@connectrpc/connect";
import type { KV } from "../../gen/etcd/rpc_pb.js";
import { responseMemoryOf } from "../../rpc/memory/reservation.js";
import { lazyContextOf } from "../../server/services/leader/lazy-call-context.js";
import { streamWithEtcdErrors, withEtcdErrors } from "./etcd-errors.js";
import type { EtcdParts } from "./etcd-parts.js";
import { rangeStream } from "./etcd-range-stream.js";
import { type EtcdStore, isReadOnly } from "./etcd-store.js";

export function etcdKv(parts: EtcdParts, store: EtcdStore): ServiceImpl<typeof KV> {
  return {
    range: (request, context) =>
      withEtcdErrors(() =>
        store.range(
          request,
          context,
          responseMemoryOf(context, "read"),
          request.rangeEnd.length > 0 && usesBinaryCodec(context),
        ),
      ),
    rangeStream: (request, context) => streamWithEtcdErrors(rangeStream(parts, store, request, context)),
    txn: (request, context) =>
      withEtcdErrors(() =>
        store.txn(request, context, responseMemoryOf(context, isReadOnly(request) ? "read" : "write")),
      ),
    compact: (request, context) => withEtcdErrors(() => store.compact(request, context)),
    put: (request, context) =>
      withEtcdErrors(() => store.put(request, context, responseMemoryOf(context, "write"))),
    deleteRange: (request, context) =>
      withEtcdErrors(() => store.deleteRange(request, context, responseMemoryOf(context, "write"))),
  };
}

/** Whether the built-in server passes the response to its binary codec, without an interceptor that could read it. */
function usesBinaryCodec(context: HandlerContext): boolean {
  if (context.protocolName !== "grpc" || lazyContextOf(context) === undefined) return false;
  return /^application\/grpc(\+proto)?$/.test(context.requestHeader.get("content-type") ?? "");
}
