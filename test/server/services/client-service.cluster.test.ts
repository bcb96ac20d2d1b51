// Tests RaftClientService on real nodes with an in-memory state machine, through every node and at every read consistency.

import { Code, ConnectError, createClient } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { RaftClientService } from "../../../src/gen/raftnode/client_pb.js";
import { ReadConsistency } from "../../../src/gen/raftnode/common_pb.js";
import { errorDetail } from "../../../src/protocol/connect-errors.js";
import { MemoryStateMachine } from "../../../src/raft/runtime/memory-state-machine.js";
import { clientRoutes } from "../../../src/server/services/client-service.js";
import { serve, transportTo } from "../../support/calls.js";
import { addressesFor, startNode, TICK_MS } from "../../support/nodes.js";
import { Tally } from "../../support/tally.js";

async function tallies(count: number) {
  const members = await addressesFor(count);

  const stateMachine = () => new MemoryStateMachine(new Tally());
  const nodes = await Promise.all(
    members.map((at) =>
      startNode(at, { tickIntervalMs: TICK_MS, members, stateMachine, routes: clientRoutes }),
    ),
  );
  const clients = members.map((at) => createClient(RaftClientService, transportTo(at)));
  return { nodes, clients };
}

function numberIn(bytes: Uint8Array): number {
  return Number(Buffer.from(bytes).toString());
}

test("a write through any node is visible to a linearizable read on every node", async () => {
  const { nodes, clients } = await tallies(3);
  let total = 0;
  for (const [at, client] of clients.entries()) {
    total += at + 1;
    const written = await client.write({ command: Buffer.from(String(at + 1)) }, { timeoutMs: 15_000 });
    expect(numberIn(written.result)).toBe(total);
    for (const reader of clients) {
      const response = await reader.read({});
      expect(numberIn(response.result)).toBe(total);
      expect(response.applied).toBeGreaterThanOrEqual(written.index);
    }
  }
  const levels = [
    { consistency: ReadConsistency.SERIALIZABLE },
    { consistency: ReadConsistency.SERIALIZABLE, maxStalenessMs: 60_000 },
    { consistency: ReadConsistency.LEADER_LEASE },
  ];
  for (const level of levels) {
    for (const reader of clients) expect(numberIn((await reader.read(level)).result)).toBe(6);
  }
  const withoutRound = nodes.map(({ node }) => node.metrics.counters.readsWithoutRound);
  expect(withoutRound).toEqual([1, 1, 1]);
});

test("rejects an empty command, and a query that the state machine does not support", async () => {
  const { nodes, clients } = await tallies(1);
  const [client] = clients;
  const [embedded] = nodes;
  if (client === undefined || embedded === undefined) throw new Error("no node");
  await embedded.node.leaderKnown({ deadlineMs: 15_000 });
  const empty = await client.write({}).catch((error: unknown) => error);
  expect(errorDetail(empty)?.reason).toBe("invalidArgument");

  const { node, calls } = embedded;
  const server = await serve(clientRoutes({ node, calls, stateMachine: { appliedIndex: 0n } }));
  const withoutQuery = createClient(RaftClientService, transportTo(server));
  const refused = await withoutQuery.read({}).catch((error: unknown) => error);
  expect(ConnectError.from(refused).code).toBe(Code.Unimplemented);
  expect(errorDetail(refused)?.reason).toBe("unsupported");
});
