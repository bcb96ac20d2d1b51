// A follower that does not forward a call names the leader. Uses real nodes and sockets.

import { Code, type ConnectRouter, createClient } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { RaftClientService } from "../../../../src/gen/raftnode/client_pb.js";
import { ReadConsistency } from "../../../../src/gen/raftnode/common_pb.js";
import { errorDetail } from "../../../../src/protocol/connect-errors.js";
import { clientRoutes } from "../../../../src/server/services/client-service.js";
import { leaderOnly } from "../../../../src/server/services/leader/leader-only.js";
import type { EmbedOptions } from "../../../../src/start/embed-options.js";
import { errorOf, PROTOCOLS, transportTo } from "../../../support/calls.js";
import { addressesFor, leaderOf, startWords } from "../../../support/nodes.js";
import type { TextStateMachine } from "../../../support/text-state-machine.js";

async function group(options: Partial<EmbedOptions<TextStateMachine>>) {
  const members = await addressesFor(3);
  const nodes = await Promise.all(members.map((at) => startWords(at, { members, ...options })));
  const leader = await leaderOf(nodes);
  const follower = nodes.find((embedded) => embedded !== leader);
  if (follower === undefined) throw new Error("the group has no follower");
  const leaderAddress = members.find(({ id }) => id === leader.node.id)?.address;
  return { leader, follower, leaderAddress };
}

const ownService: EmbedOptions<TextStateMachine>["routes"] = ({ node, calls, stateMachine }) =>
  clientRoutes({
    node,
    calls,
    stateMachine: {
      get appliedIndex() {
        return stateMachine.appliedIndex;
      },
      query: () => Buffer.from(stateMachine.text),
    },
  });

const command = Buffer.from("word");

test("without forwarding, a follower names the leader and serves only stale reads", async () => {
  const { leader, follower, leaderAddress } = await group({ routes: ownService, forwarding: "refuse" });
  for (const protocol of PROTOCOLS) {
    const client = createClient(RaftClientService, transportTo(follower, protocol));
    const errors = await Promise.all([
      errorOf(client.write({ command })),
      errorOf(client.read({})),
      errorOf(client.read({ consistency: ReadConsistency.LEADER_LEASE })),
    ]);
    for (const error of errors) {
      expect(error.code).toBe(Code.FailedPrecondition);
      expect(errorDetail(error)).toMatchObject({
        reason: "notLeader",
        leaderId: leader.node.id,
        leaderAddress,
        retryAfterMs: 0,
      });
    }
    const direct = createClient(RaftClientService, transportTo(leader, protocol));
    const text = `${leader.stateMachine.text}word`;
    await direct.write({ command });
    expect(Buffer.from((await direct.read({})).result).toString()).toBe(text);
    const stale = { consistency: ReadConsistency.SERIALIZABLE };
    await expect.poll(async () => Buffer.from((await client.read(stale)).result).toString()).toBe(text);
  }
});

test("leaderOnly refuses an application's service on followers", async () => {
  const { leader, follower, leaderAddress } = await group({
    routes:
      ({ node }) =>
      (router: ConnectRouter) =>
        router.service(
          RaftClientService,
          { write: () => ({ result: Buffer.from("application"), index: node.id }) },
          { interceptors: [leaderOnly(node)] },
        ),
  });
  for (const protocol of PROTOCOLS) {
    const response = await createClient(RaftClientService, transportTo(leader, protocol)).write({ command });
    expect(response.index).toBe(leader.node.id);
    const error = await errorOf(
      createClient(RaftClientService, transportTo(follower, protocol)).write({ command }),
    );
    expect(error.code).toBe(Code.FailedPrecondition);
    expect(errorDetail(error)).toMatchObject({ reason: "notLeader", leaderAddress });
  }
});
