// Tests RaftClientService on real nodes with an in-memory state machine, through every node and at every read consistency.

import { Code, ConnectError, type ConnectRouter, createClient } from "@connectrpc/connect";
import { expect, onTestFinished, test } from "vitest";
import { ConnectDialer } from "../../src/embed/peer-dialer.js";
import { RaftClientService, ReadConsistency } from "../../src/gen/service_pb.js";
import { systemClock } from "../../src/node/loop/system-clock.js";
import { MemoryStateMachine } from "../../src/node/memory-state-machine.js";
import { SILENT } from "../../src/node/options.js";
import { clientRoutes } from "../../src/services/client-service.js";
import { errorDetail } from "../../src/services/connect-errors.js";
import { LeaderCalls } from "../../src/services/leader/leader-calls.js";
import { listenHttp2 } from "../../src/transport/listeners.js";
import { Tally } from "../support/tally.js";
import { addressesFor, startNode } from "./nodes.js";

async function tallies(count: number) {
  const members = await addressesFor(count);
  const dialer = new ConnectDialer();
  onTestFinished(() => dialer.close());
  const stateMachine = () => new MemoryStateMachine(new Tally());
  const nodes = await Promise.all(
    members.map((at) => startNode(at, { members, stateMachine, routes: clientRoutes })),
  );
  const clients = members.map(({ address }) => createClient(RaftClientService, dialer.dial(address)));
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
      const answer = await reader.read({});
      expect(numberIn(answer.result)).toBe(total);
      expect(answer.applied).toBeGreaterThanOrEqual(written.index);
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

  const dialer = new ConnectDialer();
  const calls = new LeaderCalls({ node: embedded.node, dialer, clock: systemClock });
  const routes: (router: ConnectRouter) => void = clientRoutes({
    node: embedded.node,
    calls,
    stateMachine: { appliedIndex: 0n },
  });
  const listener = await listenHttp2({
    host: "127.0.0.1",
    port: 0,
    routes,
    logger: SILENT,
    shutdownGraceMs: 100,
  });
  onTestFinished(async () => {
    await dialer.close();
    await listener.close();
  });
  const mute = createClient(RaftClientService, dialer.dial(`127.0.0.1:${listener.address.port}`));
  const refused = await mute.read({}).catch((error: unknown) => error);
  expect(ConnectError.from(refused).code).toBe(Code.Unimplemented);
  expect(errorDetail(refused)?.reason).toBe("unsupported");
});
