// Membership changes through RaftAdminService, on real nodes and in both protocols. Unsafe changes are refused with a reason,
// unless they are forced.

import { createClient } from "@connectrpc/connect";
import { describe, expect, test } from "vitest";
import { RaftAdminService } from "../../../../src/gen/raftnode/admin_pb.js";
import { PROTOCOLS, refusalOf, transportTo } from "../../../support/calls.js";
import { leaderOf, onceAllRespond, startGroup, startWords, untilAllHold } from "../../../support/nodes.js";

describe.each(PROTOCOLS)("membership over %s", (protocol) => {
  test("grows from one member to three and shrinks again, through any node", async () => {
    const { addresses, leader } = await startGroup(1, 2);
    const [one, two, three] = addresses;
    if (one === undefined || two === undefined || three === undefined) throw new Error("a node is missing");
    const joining = await Promise.all([two, three].map((at) => startWords(at)));
    await leader.node.propose(Buffer.from("word"));
    const admin = createClient(RaftAdminService, transportTo(one, protocol));

    // One change adds two learners.
    const learners = [one, { ...two, learner: true }, { ...three, learner: true }];
    const grown = await admin.changeMembership({ members: learners });
    expect(grown.membership?.members.map(({ id, learner }) => [id, learner])).toEqual([
      [1n, false],
      [2n, true],
      [3n, true],
    ]);
    // Repeating the change has no effect.
    const again = await admin.changeMembership({ members: learners });
    expect(again.membership).toEqual(grown.membership);

    await untilAllHold(joining, "word");
    const caughtUp = () =>
      leader.node.status().progress.every(({ matched }) => matched >= (grown.membership?.index ?? 0n));
    await expect.poll(caughtUp).toBe(true);
    // Changing two voters uses joint consensus, which has ended by the time of the response.
    const voters = await onceAllRespond(() =>
      admin.changeMembership({ members: [{ id: 1n }, { id: 2n }, { id: 3n }] }),
    );
    expect(voters.membership?.members).toMatchObject([1n, 2n, 3n].map((id) => ({ id, learner: false })));
    expect(voters.membership?.joint).toBe(false);
    expect(leader.node.membership.voters).toEqual([1n, 2n, 3n]);

    const other = createClient(RaftAdminService, transportTo(two, protocol));
    const shrunk = await other.changeMembership({ members: [{ id: 1n }, { id: 2n, learner: true }] });
    expect(shrunk.membership?.members.map(({ id, learner }) => [id, learner])).toEqual([
      [1n, false],
      [2n, true],
    ]);
  });
});

test("a leader that is removed or demoted transfers leadership first", async () => {
  const { members, nodes, leader } = await startGroup(3);
  const follower = nodes.find((each) => each !== leader);
  if (follower === undefined) throw new Error("a node is missing");
  const { term } = leader.node;
  const viaFollower = createClient(RaftAdminService, transportTo(follower));
  const removed = await onceAllRespond(() => viaFollower.removeNode({ nodeId: leader.node.id }));
  const left = members.filter(({ id }) => id !== leader.node.id);
  expect(removed.membership?.members).toMatchObject(left);
  // The term rises by one, because a transfer needs no contested election.
  expect(follower.node.term).toBe(term + 1n);

  const next = await leaderOf(nodes.filter((each) => each !== leader));
  const target = left.map(({ id }) => ({ id, learner: id === next.node.id }));
  const viaLeader = createClient(RaftAdminService, transportTo(next));
  const demoted = await onceAllRespond(() => viaLeader.changeMembership({ members: target }));
  expect(demoted.membership?.members).toMatchObject(target);
  expect(next.node.isLeader).toBe(false);
});

describe("unsafe changes", () => {
  test("an address with no node or the wrong node is refused unless forced", async () => {
    const { addresses, leader } = await startGroup(1, 4);
    const [one, two, foreign, unused, elsewhere] = addresses;
    if (!one || !two || !foreign || !unused || !elsewhere) throw new Error("a node is missing");
    await startWords(two);
    await startWords(foreign, { clusterId: "other" });
    const admin = createClient(RaftAdminService, transportTo(one));
    const refusals = [
      await refusalOf(admin.addLearner({ nodeId: 4n, address: unused.address })),
      await refusalOf(admin.addLearner({ nodeId: 4n, address: two.address })),
      await refusalOf(admin.addLearner({ nodeId: 3n, address: foreign.address })),
      await refusalOf(admin.updateAddress({ nodeId: 1n, address: unused.address })),
      await refusalOf(
        admin.changeMembership({ members: [one, { id: 4n, address: unused.address, learner: true }] }),
      ),
      await refusalOf(admin.changeMembership({ members: [{ ...one, address: unused.address }] })),
    ];
    expect(refusals.map(({ reason }) => reason)).toEqual(Array(6).fill("membershipRefused"));
    const messages = refusals.map(({ message }) => message);
    expect(messages[0]).toContain(`node 4 cannot be reached at ${unused.address}: nothing responds there`);
    expect(messages[1]).toContain(`node 4 cannot be reached at ${two.address}: node 2 responds there`);
    expect(messages[2]).toContain(
      `node 3 cannot be reached at ${foreign.address}: a node of cluster "other" responds there`,
    );
    expect(messages[3]).toContain("nothing responds there");
    expect(messages[4]).toContain("force it");
    expect(messages[5]).toContain(`node 1 cannot be reached at ${unused.address}`);
    expect(leader.node.membership.learners).toEqual([]);

    const added = await admin.addLearner({ nodeId: 4n, address: unused.address, force: true });
    expect(added.membership?.members.map(({ id }) => id)).toEqual([1n, 4n]);
    const moved = await admin.updateAddress({ nodeId: 4n, address: elsewhere.address, force: true });
    expect(moved.membership?.members.map(({ address }) => address)).toEqual([one.address, elsewhere.address]);
  });

  test("a voter with an empty log or an unresponsive majority is refused", async () => {
    const { addresses, members, nodes, leader } = await startGroup(3, 1);
    const spare = addresses[3];
    if (spare === undefined) throw new Error("a node is missing");
    await startWords(spare);
    const admin = createClient(RaftAdminService, transportTo(leader));
    const lagging = await refusalOf(admin.changeMembership({ members: [...members, spare] }));
    expect(lagging.reason).toBe("membershipRefused");
    expect(lagging.message).toContain("node 4 would become a voter with");

    const gone = nodes.find((embedded) => embedded !== leader);
    const left = nodes.find((embedded) => embedded !== leader && embedded !== gone);
    if (gone === undefined || left === undefined) throw new Error("a node is missing");
    await gone.close();
    // This change is always refused, and its error reports how many voters respond.
    const withTwoNewVoters = [
      { type: "remove", id: left.node.id },
      { type: "addVoter", id: 5n, address: "127.0.0.1:5" },
      { type: "addVoter", id: 6n, address: "127.0.0.1:6" },
    ] as const;
    const refusal = () => leader.node.changeMembership(withTwoNewVoters).then(String, String);
    await expect.poll(refusal).toContain("only 1 of the");
    // Without the other follower, the quorum would need the stopped node.
    const withStopped = [{ id: leader.node.id }, { id: gone.node.id }];
    const lost = await refusalOf(admin.changeMembership({ members: withStopped }));
    expect(lost.message).toContain("of the 2 voters after the change respond, and 2 are needed");
    const forced = await admin.changeMembership({
      members: [{ id: leader.node.id }, { id: left.node.id }],
      force: true,
    });
    expect(forced.membership?.members.map(({ id }) => id).sort()).toEqual(
      [leader.node.id, left.node.id].sort(),
    );
  });

  test("an invalid request is refused", async () => {
    const { members, leader } = await startGroup(1);
    const admin = createClient(RaftAdminService, transportTo(leader));
    const [one] = members;
    if (one === undefined) throw new Error("a node is missing");
    const refusals = await Promise.all([
      refusalOf(admin.changeMembership({ members: [] })),
      refusalOf(admin.changeMembership({ members: [one, one] })),
      refusalOf(admin.changeMembership({ members: [{ id: 0n }] })),
      refusalOf(admin.changeMembership({ members: [one, { id: 2n }] })),
      refusalOf(admin.changeMembership({ members: [{ ...one, learner: true }] })),
      refusalOf(admin.changeMembership({ members: [{ id: 1n, address: "nowhere" }] })),
      refusalOf(admin.updateAddress({ nodeId: 0n, address: "127.0.0.1:1" })),
      refusalOf(admin.updateAddress({ nodeId: 1n, address: "127.0.0.1" })),
    ]);
    expect(refusals.map(({ reason }) => reason)).toEqual(Array(8).fill("invalidArgument"));
    expect(refusals.map(({ message }) => message)).toEqual([
      "members is empty: list all members",
      "a node may appear only once among the members",
      "a member has no id: ids are 1 or higher",
      "node 2 is new and needs an address, host:port",
      "a group needs at least one voter",
      'the address of node 1, "nowhere" has no port: write host:port, as in 127.0.0.1:7001',
      "node_id is missing: give the id of a node, 1 or higher",
      'address "127.0.0.1" has no port: write host:port, as in 127.0.0.1:7001',
    ]);
  });
});
