// Both transports meet the contract that the runtime relies on. The same cases run over the in-memory network that embedders test
// with, and over real HTTP/2 on the loopback.

import type { ConnectRouter } from "@connectrpc/connect";
import { describe, test } from "vitest";
import { createConnectTransport } from "../../../src/raft/connect-transport.js";
import { raftRoutes } from "../../../src/raft/raft-service.js";
import type { SnapshotStore } from "../../../src/raft/runtime/ports/snapshot-store.js";
import type { PeerInbox } from "../../../src/raft/runtime/ports/transport.js";
import { listenHttp2 } from "../../../src/raft/transport/listeners.js";
import { raftContextValues } from "../../../src/rpc/adapters/context-values.js";
import { MemoryNetwork } from "../../../src/testing/memory-network.js";
import { type TransportEndpoint, transportContract } from "../../../src/testing/transport-contract.js";
import { type OwnServer, SERVERS, type StartServer } from "../../support/own-servers.js";
import { RecordingLogger, systemClock } from "./support/doubles.js";

describe("the in-memory network", () => {
  for (const { name, run } of transportContract(overMemory())) test(name, run);
});

describe.each([
  ["the built-in HTTP/2 server", builtInServer],
  ["connectNodeAdapter", stockServer(SERVERS.connectNodeAdapter)],
  ["Fastify", stockServer(SERVERS.Fastify)],
])("%s", (_, listen) => {
  const contract = transportContract((inbox, snapshots) => overHttp2(listen, inbox, snapshots));
  for (const { name, run } of contract) test(name, run);
});

describe("with numbers as ids", () => {
  const contract = transportContract(async (inbox, snapshots) => {
    const endpoint = await overHttp2(builtInServer, inbox, snapshots, { id: Number(inbox.id) });
    const { setMembers } = endpoint.transport;
    endpoint.transport.setMembers = (addresses) =>
      Reflect.apply(setMembers, undefined, [new Map([...addresses].map(([id, at]) => [Number(id), at]))]);
    return endpoint;
  });
  for (const { name, run } of contract) test(name, run);
});

type Listen = (routes: (router: ConnectRouter) => void) => Promise<OwnServer>;

async function builtInServer(routes: (router: ConnectRouter) => void): Promise<OwnServer> {
  const logger = new RecordingLogger();
  const listener = await listenHttp2({ host: "127.0.0.1", port: 0, routes, logger, shutdownGraceMs: 100 });
  return { port: listener.address.port, close: () => listener.close() };
}

function stockServer(start: StartServer): Listen {
  return (routes) => start({ routes, contextValues: raftContextValues }, 0);
}

/** All cases use the same node IDs, so node 1 starts a new network for each case. */
function overMemory() {
  let network = new MemoryNetwork(systemClock);
  return async (inbox: PeerInbox, snapshots: SnapshotStore): Promise<TransportEndpoint> => {
    if (inbox.id === 1n) network = new MemoryNetwork(systemClock);
    const transport = network.connect(snapshots)(inbox);
    return { transport, address: `node-${inbox.id}`, stop: () => transport.close() };
  };
}

let starts = 0;

async function overHttp2(
  listen: Listen,
  inbox: PeerInbox,
  snapshots: SnapshotStore,
  options: object = {},
): Promise<TransportEndpoint> {
  starts += 1;
  const common = {
    id: inbox.id,
    clusterId: "contract",
    incarnation: `start-${starts}`,
    inbox,
    snapshots,
    logger: new RecordingLogger(),
    clock: systemClock,
    limits: { backoffMinMs: 5, backoffMaxMs: 20, closeGraceMs: 100 },
    ...options,
  };
  let learn: (id: bigint, address: string) => void = () => {};
  const listener = await listen(raftRoutes({ ...common, learnAddress: (id, address) => learn(id, address) }));
  const address = `127.0.0.1:${listener.port}`;
  const transport = createConnectTransport({ ...common, advertisedAddress: address });
  learn = (id, at) => transport.learnAddress(id, at);
  return {
    transport,
    address,
    stop: async () => {
      await transport.close();
      await listener.close();
    },
  };
}
