// A program that follows the last release's manual, around that release's example with its own state machine. It is a
// node, or with the argument ROUND a client. upgrade-own-machine.e2e.test.ts copies it into a project with that example.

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

/** Registers a broker through each method, with the keys of a round. Returns the epochs that the responses have. */
async function register(transport, keysOf) {
  const { encodeCommand } = await load("commands");
  const request = (id) => ({ id, address: "broker:9092" });
  const command = (id) => encodeCommand({ case: "registerBroker", value: request(id) });
  const keyed = (id) => ({ headers: { "idempotency-key": `${id}-${keysOf}` } });
  const { epoch } = await createClient(PlacementService, transport).registerBroker(request(1), keyed(1));
  const { result } = await createClient(RaftClientService, transport).write(
    { command: command(2) },
    keyed(2),
  );
  await createClient(KvService, transport).set({ value: command(3) }, keyed(3));
  return [epoch, fromBinary(BrokerSchema, fromBinary(OutcomeSchema, result).result.value).epoch];
}

/** Sends the requests of all rounds up to this one, to the cluster and to each node. Prints a line of epochs for each. */
async function call() {
  using cluster = clusterTransport({ endpoints: addresses, deadlineMs: 30_000 });
  const nodes = addresses.map((address) => createGrpcTransport({ baseUrl: `http://${address}` }));
  for (const transport of [cluster, ...nodes]) {
    const epochs = [];
    for (let each = 1; each <= Number(round); each += 1) epochs.push(...(await register(transport, each)));
    const { epoch } = await createClient(PlacementService, transport).getBroker({ id: 3 });
    console.log([...epochs, epoch].join());
  }
}

await (round === undefined ? serve() : call());
