// A read can wait long for the memory of its response, and the caller's permissions may be withdrawn meanwhile.

import { create, type DescMethodUnary, type MessageInitShape } from "@bufbuild/protobuf";
import { type ConnectRouter, createClient } from "@connectrpc/connect";
import { expect, onTestFinished, test } from "vitest";
import { KV } from "../../../src/gen/etcd/rpc_pb.js";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { eachRoute } from "../../../src/rpc/calls/each-route.js";
import { Reservation } from "../../../src/rpc/memory/reservation.js";
import { etcdRoutes } from "../../../src/store/etcd/etcd-routes.js";
import { kvRoutes } from "../../../src/store/kv/service/kv-service.js";
import { budgetOf } from "../../rpc/support/memory.js";
import { directContext } from "../etcd/direct-call.js";
import { startUpgradedNode } from "../memory-node.js";

const KIB = 1024;
const KEY = Buffer.from("secret");

test.each<[string, DescMethodUnary, MessageInitShape<DescMethodUnary["input"]>]>([
  ["a get", KvService.method.get, { key: "secret" }],
  ["a range", KvService.method.range, { range: { range: { case: "prefix", value: "s" } } }],
  ["a range of etcd's API", KV.method.range, { key: KEY }],
  [
    "a read-only transaction",
    KV.method.txn,
    { success: [{ request: { case: "requestRange", value: { key: KEY } } }] },
  ],
])("%s that has waited for memory fails if permissions have changed", async (_, method, request) => {
  let rulesRevision = 1n;
  const { parts, transport } = await startUpgradedNode(onTestFinished, {}, () => rulesRevision);
  await createClient(KvService, transport).set({ key: "secret", value: Buffer.alloc(100 * KIB) });
  const budget = budgetOf(4_096 * KIB);
  const reservation = (): Reservation => new Reservation(budget.connect("", () => {}).open(0, () => {}));
  const others = [reservation(), reservation()];
  for (const other of others) other.tryReserve(512 * KIB);
  const large = reservation();
  large.tryReserve(1_024 * KIB);

  const routes = (router: ConnectRouter): void => {
    for (const mount of [kvRoutes(parts), etcdRoutes(parts)]) mount(router);
  };
  let response: unknown;
  eachRoute(routes, (spec) => {
    if (spec.method !== method || spec.kind !== "unary") return;
    const context = Object.assign(directContext(method), { reservation: reservation() });
    response = spec.impl(create(method.input, request), context);
  });
  await expect.poll(() => budget.waitingCalls).toBe(1);
  rulesRevision += 1n;
  for (const other of [...others, large]) other.release();
  await expect(response).rejects.toThrow(/permissions were changed|revision of auth store is old/);
});
