// A member that only serves and sends SendRaftMessage, behind a bare gRPC server, counts like any other member.

import { Code, createClient } from "@connectrpc/connect";
import { expect, onTestFinished, test } from "vitest";
import { RaftClientService } from "../../src/gen/raftnode/client_pb.js";
import { errorDetail } from "../../src/protocol/connect-errors.js";
import { clientRoutes } from "../../src/server/services/client-service.js";
import { dialerOf } from "../support/client.js";
import { formWithMajority } from "../support/early-forming.js";
import { ForeignMember } from "../support/foreign-member.js";
import type { TestAddress } from "../support/nodes.js";
import { addressesFor, startWords } from "../support/nodes.js";
import { portOf } from "../support/ports.js";

const CLUSTER = "mixed";

/** Nodes 1 and 2 run raft-node. The test starts node 3 itself. */
async function mixedGroup() {
  const members = await addressesFor(3);
  const addresses = new Map(members.map(({ id, address }) => [id, address]));
  const start = (at: TestAddress) =>
    startWords(at, {
      clusterId: CLUSTER,
      members,
      routes: clientRoutes,
      // The foreign member sends no token.
      access: { anonymous: true },
      compaction: { snapshots: "always" },
      tickIntervalMs: 20,
      // A slow machine must not fail the test.
      nodeLimits: { defaultDeadlineMs: 60_000 },
      shutdownGraceMs: 50,
    });
  const [one, two] = await Promise.all([start(members[0]), start(members[1])]);
  const startForeign = async () => {
    const foreign = await ForeignMember.start({
      id: 3n,
      port: portOf(members[2].address),
      clusterId: CLUSTER,
      addresses,
    });
    onTestFinished(() => foreign.close());
    return foreign;
  };
  return { one, two, startForeign, addresses };
}

test("a foreign member replicates, votes and leads", async () => {
  const { one, two, startForeign, addresses } = await mixedGroup();
  const foreign = await startForeign();
  const hasOwnLeader = () => {
    if (foreign.leads) foreign.transferLeader(1n);
    return one.node.isLeader || two.node.isLeader;
  };
  await expect.poll(hasOwnLeader).toBe(true);
  const [leader, other] = one.node.isLeader ? [one, two] : [two, one];
  await leader.node.propose(Buffer.from("a"));
  await expect.poll(() => foreign.text).toBe("a");

  await leader.node.transferLeadership(3n);
  expect(foreign.leads).toBe(true);
  foreign.propose("b");
  await expect.poll(() => [one.stateMachine.text, two.stateMachine.text]).toEqual(["ab", "ab"]);
  await other.node.readIndex();
  // The foreign leader serves no client calls. The forwarding node reports that, and that nothing was written.
  const dialer = dialerOf();
  const client = createClient(RaftClientService, dialer.dial(addresses.get(other.node.id) ?? ""));
  const refused = await client.write({ command: Buffer.from("x") }).catch((error: unknown) => error);
  expect(refused).toMatchObject({ code: Code.Unimplemented });
  expect(errorDetail(refused)?.reason).toBe("unsupported");

  foreign.transferLeader(leader.node.id);
  await expect.poll(() => leader.node.isLeader).toBe(true);
  // Two of three members remain, and neither can lead without the other's vote.
  await leader.close();
  const makesProgress = async () => {
    const { text } = other.stateMachine;
    if (text === "ab" && foreign.leads) foreign.propose("c");
    if (text === "ab" && other.node.isLeader)
      await other.node.propose(Buffer.from("c")).catch(() => undefined);
    return /^abc+$/.test(text) && foreign.text === text;
  };
  await expect.poll(makesProgress).toBe(true);
});

test("a foreign member catches up from an inline snapshot after log compaction", async () => {
  formWithMajority();
  const { one, two, startForeign } = await mixedGroup();
  await one.node.leaderKnown();
  const leader = [one, two].find(({ node }) => node.isLeader) ?? one;
  await leader.node.propose(Buffer.from("long ago "));
  for (const { node } of [one, two]) {
    await node.readIndex();
    await node.takeSnapshot();
    await node.compact();
  }
  const foreign = await startForeign();
  await expect.poll(() => foreign.text).toBe("long ago ");
  expect(foreign.restored).toBeGreaterThan(0);
  await leader.node.propose(Buffer.from("and now"));
  await expect.poll(() => foreign.text).toBe("long ago and now");
});
