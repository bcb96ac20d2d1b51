// etcd's KV service.

import type { ServiceImpl } from "@connectrpc/connect";
import type { KV } from "../../gen/etcd/rpc_pb.js";
import { withEtcdErrors } from "./etcd-errors.js";
import type { EtcdStore } from "./etcd-store.js";

export function etcdKv(store: EtcdStore): ServiceImpl<typeof KV> {
  return {
    range: (request, context) => withEtcdErrors(() => store.range(request, context)),
    txn: (request, context) => withEtcdErrors(() => store.txn(request, context)),
    compact: (request, context) => withEtcdErrors(() => store.compact(request, context)),
    put: (request, context) => withEtcdErrors(() => store.put(request, context)),
    deleteRange: (request, context) => withEtcdErrors(() => store.deleteRange(request, context)),
  };
}
