// Anything opened with `using` is closed at the end of its block and leaves nothing open.

import { createClient, type Transport } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { startCounter } from "../../examples/counter.js";
import { clusterTransport, connectDatabase } from "../../src/client.js";
import { RaftMetricsService } from "../../src/gen/raftnode/metrics_pb.js";
import {
  defineDatabase,
  PlacementClient,
  startPlacementCenter,
  startRaftHost,
  table,
} from "../../src/index.js";
import { LmdbStorage, listenHttp1, listenHttp2 } from "../../src/runtime.js";
import { MemoryPlacementCenter } from "../../src/store/memory-center.js";
import { addressesFor, startCluster, type TestAddress } from "../support/nodes.js";
import { openFiles } from "../support/open-files.js";
import { portOf } from "../support/ports.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import { TextStateMachine } from "../support/text-state-machine.js";

/** Counts the timers, ports and connections that keep this process alive. */
function openHandles(): Readonly<Record<string, number>> {
  const counts: Record<string, number> = { Timeout: 0, TCPServerWrap: 0, TCPSocketWrap: 0 };
  for (const kind of process.getActiveResourcesInfo()) {
    const count = counts[kind];
    if (count !== undefined) counts[kind] = count + 1;
  }
  return counts;
}

test("disposal closes processes, their groups and their clients", async () => {
  let before = openHandles();
  // Polling uses timers too, so both counts are taken while polling.
  await expect
    .poll(() => {
      before = openHandles();
      return before;
    })
    .toBeDefined();
  const [at] = await addressesFor(1);
  const dataDir = temporaryFolder();
  const members = new Map([[Number(at.id), at.address]]);
  const common = { id: at.id, clusterId: "disposal", listen: at.address };
  const stopped = async (node: { readonly stopped: Promise<unknown> } | undefined) => {
    expect(node).toBeDefined();
    await node?.stopped;
  };

  let node: { readonly stopped: Promise<unknown> } | undefined;
  {
    await using counter = await startCounter(Number(at.id), `${dataDir}/counter`, members);
    node = counter.node;
  }
  await stopped(node);
  {
    const group = () => ({ stateMachine: () => new TextStateMachine() });
    const ports = { http: "127.0.0.1:0", clients: "127.0.0.1:0" };
    await using host = await startRaftHost({ ...common, ...ports, dataDir: `${dataDir}/host`, group });
    node = (await host.createGroup({ id: 1, members: [at] })).node;
  }
  await stopped(node);

  let client: PlacementClient;
  {
    await using center = await startPlacementCenter({ ...common, dataDir: `${dataDir}/center`, members });
    node = center.node;
    await using user = new PlacementClient({ endpoints: at.address, deadlineMs: 60_000 });
    await user.set("greeting", "hello");
    client = user;
  }
  await stopped(node);
  await expect(client.get("greeting")).rejects.toMatchObject({ reason: "aborted" });

  {
    await using center = new MemoryPlacementCenter();
    client = center.client();
    await client.set("greeting", "hello");
  }
  await expect(client.get("greeting")).rejects.toMatchObject({ reason: "aborted" });

  const more = () => Object.entries(openHandles()).filter(([kind, count]) => count > (before[kind] ?? 0));
  await expect.poll(more).toEqual([]);
  expect(openFiles(dataDir)).toEqual([]);
});

test("close ends a lease, a lock, a placement center and a node", async () => {
  const members = await addressesFor(1);
  const listen = members[0].address;
  const options = { id: 1, clusterId: "close", dataDir: temporaryFolder(), listen, members };
  await using center = await startPlacementCenter(options);
  await using client = new PlacementClient({
    endpoints: listen,
    deadlineMs: 60_000,
  });
  for (const held of [await client.grantLease({ ttlMs: 60_000 }), await client.lock("name")]) {
    await held.close();
    expect(held.signal.aborted).toBe(true);
  }
  await center.node.close();
  await center.close();
  expect(center.node.status().state).toBe("stopped");
});

test("disposal closes a log, listeners and transports", async () => {
  const dir = temporaryFolder();
  const [first, second] = await addressesFor(2);
  const at = ({ address }: TestAddress) => ({ host: "127.0.0.1", port: portOf(address), routes() {} });
  async function use(): Promise<Transport> {
    await using _log = await LmdbStorage.open({ dir, clusterId: "disposal", nodeId: 1n });
    await using _http2 = await listenHttp2(at(first));
    await using _http1 = await listenHttp1(at(second));
    await using transport = clusterTransport({ endpoints: first.address });
    return transport;
  }
  await use();
  // The folder and the ports are free again.
  await expect(createClient(RaftMetricsService, await use()).metrics({})).rejects.toThrow("closed");
  expect(openFiles(dir)).toEqual([]);
});

test("disposal ends a view and a database client", async () => {
  const machine = defineDatabase({
    tables: { notes: table<string, string>() },
    commands: {},
    views: { all: () => ({ notes: {} }) },
  });
  const { endpoints } = await startCluster(1, { machine, expose: { views: { all: {} } } });
  const db = connectDatabase<typeof machine>({ endpoints, deadlineMs: 60_000 });
  const view = await db.views.all();
  {
    await using _view = view;
  }
  await expect(view.sync()).rejects.toThrow();
  {
    await using _db = db;
  }
  await expect(db.views.all()).rejects.toThrow("closed");
});
