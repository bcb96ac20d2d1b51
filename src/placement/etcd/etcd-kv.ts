// etcd's KV service.

import type { ServiceImpl } from "@connectrpc/connect";
import type { KV } from "../../gen/etcd/rpc_pb.js";
import { streamWithEtcdErrors, withEtcdErrors } from "./etcd-errors.js";
import type { EtcdParts } from "./etcd-parts.js";
import { rangeStream } from "./etcd-range-stream.js";
import type { EtcdStore } from "./etcd-store.js";

export function etcdKv(parts: EtcdParts, store: EtcdStore): ServiceImpl<typeof KV> {
  return {
    range: (request, context) => withEtcdErrors(() => store.range(request, context)),
    rangeStream: (request, context) => streamWithEtcdErrors(rangeStream(parts, store, request, context)),
    txn: (request, context) => withEtcdErrors(() => store.txn(request, context)),
    compact: (request, context) => withEtcdErrors(() => store.compact(request, context)),
    put: (request, context) => withEtcdErrors(() => store.put(request, context)),
    deleteRange: (request, context) => withEtcdErrors(() => store.deleteRange(request, context)),
  };
}
