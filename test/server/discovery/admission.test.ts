// The leader's side of joining, on three real nodes in simulated time.

import { create } from "@bufbuild/protobuf";
import { expect, test } from "vitest";
import { NodeDescriptionSchema } from "../../../src/gen/raftnode/discovery_pb.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { admit } from "../../../src/server/discovery/discovery-service.js";
import { settledGroup } from "../../raft/runtime/support.js";
import { addressOf, ELECTION_MS } from "../../support/node-harness.js";

test("a follower is replaced by a newcomer at its address only after it has stopped responding", async () => {
  const { group, leader, follower } = await settledGroup();
  const { node } = leader;
  const { id } = follower.node;
  const address = addressOf(id);
  const newcomer = create(NodeDescriptionSchema, { id: 9n, address, addresses: [address] });
  const join = async (): Promise<unknown> => {
    const options = { node, requireReachable: async () => {}, logger: SILENT };
    const refusal = admit(options, newcomer, {}).catch((error: unknown) => error);
    await group.clock.advance(ELECTION_MS);
    return refusal;
  };
  const before = node.membership;
  expect(await join()).toMatchObject({ message: expect.stringContaining("still responds") });
  expect(node.membership).toEqual(before);

  await group.settled(follower.node.stop());
  await group.clock.advance(3 * ELECTION_MS);
  expect(await join()).toBeUndefined();
  expect(node.membership).toMatchObject({
    voters: before.voters.filter((voter) => voter !== id),
    learners: [9n],
  });
  await group.stop();
});
