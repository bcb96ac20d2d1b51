// A program that follows the last release's manual, around that release's example with its own state machine and receipts. It is a
// node, or with the argument ROUND a client. upgrade-own-machine.e2e.test.ts copies it into a project with that example.

import { randomUUID } from "node:crypto";
import { fromBinary } from "@bufbuild/protobuf";
import { createClient } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { clientRoutes, commandOptions, embedRaftNode, runUntilSignal } from "raft-node";
import { KvService, RaftClientService } from "raft-node/advanced";
import { clusterTransport } from "raft-node/client";

const load = (name) => import(new URL(`${name}.mjs`, import.meta.url).href);
const { BrokerSchema, OutcomeSchema, PlacementService } = await load("gen/placement_pb");
const { ADDRESSES, ADVERTISE, DATA_DIR } = process.env;
const addresses = ADDRESSES.split(",");
const [round] = process.argv.slice(2);

async function serve() {
  const [{ Store }, { placement }] = await Promise.all([load("store"), load("service")]);
  const replica = await embedRaftNode({
    clusterId: "placement",
    addresses,
    advertise: ADVERTISE,
    dataDir: DATA_DIR,
    stateMachine: (dir) => new Store(dir),
    routes: (replica) => (router) => {
      clientRoutes(replica)(router);
      router.service(PlacementService, placement(replica));
      // It stands for any method that is never retried.
      router.rpc(KvService.method.set, async ({ value }, context) => {
        await replica.write(value, commandOptions(context));
        return {};
      });
    },
  });
  console.log("listens");
  await runUntilSignal(replica);
}

/** Sends the header of `clusterTransport` to a node that may be a follower. */
function transportToNode(address) {
  const addKey = (next) => (request) => {
    request.header.set("idempotency-key", `raft-call:${randomUUID()}`);
    return next(request);
  };
  return createGrpcTransport({ baseUrl: `http://${address}`, interceptors: [addKey] });
}

/** Registers a broker through each method and each transport, always with this round's request id, and prints the epochs. */
async function call() {
  const { encodeCommand } = await load("commands");
  const request = (id) => ({ requestId: `${id}-${round}`, id, address: "broker:9092" });
  const command = (id) => encodeCommand({ case: "registerBroker", value: request(id) });
  const epochs = [];
  const cluster = clusterTransport({ endpoints: addresses, deadlineMs: 30_000 });
  for (const transport of [cluster, ...addresses.map(transportToNode)]) {
    const service = createClient(PlacementService, transport);
    epochs.push((await service.registerBroker(request(1))).epoch);
    const { result } = await createClient(RaftClientService, transport).write({ command: command(2) });
    epochs.push(fromBinary(BrokerSchema, fromBinary(OutcomeSchema, result).result.value).epoch);
    await createClient(KvService, transport).set({ value: command(3) });
    epochs.push((await service.getBroker({ id: 3 })).epoch);
  }
  console.log(epochs.join());
  cluster.close();
}

await (round === undefined ? serve() : call());
