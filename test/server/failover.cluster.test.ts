// Fast failover over real sockets, with a TCP proxy in front of each node. The followers' election timeout is far longer than a
// test may take, so only evidence from the connections can start an election.

import { expect, test, vi } from "vitest";
import type { EmbeddedNode } from "../../src/server/embedded-node.js";
import { addressesFor, startWords } from "../support/nodes.js";
import { portOf } from "../support/ports.js";
import type { Relay } from "../support/relay.js";
import { relayTo } from "../support/relay.js";
import type { TextStateMachine } from "../support/text-state-machine.js";

const PATIENT = { deadlineMs: 20_000 };
const WAIT = { timeout: 20_000 };

/** Fails the node first, so that it does not transfer leadership when it closes. */
function kill(replica: EmbeddedNode<TextStateMachine>): Promise<void> {
  replica.node.fail(new Error("killed"));
  return replica.close();
}

interface Member {
  readonly replica: EmbeddedNode<TextStateMachine>;
  readonly proxy: Relay;
}

/** Starts three members. The first one leads. */
async function startMembers(): Promise<{ leader: Member; followers: Member[] }> {
  const addresses = await addressesFor(6);
  const members = addresses.slice(0, 3);
  const [leader, ...followers] = await Promise.all(
    members.map(async ({ id, address }, at): Promise<Member> => {
      const listen = addresses[at + 3]?.address ?? "";
      const proxy = await relayTo(listen, { port: portOf(address) });
      const replica = await startWords(
        { id, address: listen },
        {
          advertise: address,
          members,
          tickIntervalMs: 20,
          raft: at === 0 ? { checkQuorum: false } : { electionTick: 100_000 },
        },
      );
      return { replica, proxy };
    }),
  );
  if (leader === undefined) throw new Error("there are no members");
  await vi.waitFor(() => leader.replica.write("before", PATIENT), WAIT);
  for (const { replica } of followers) await replica.node.readIndex(PATIENT);
  return { leader, followers };
}

/** Waits for longer than every follower's first turn in an early election. */
async function waitForTurns(followers: readonly Member[]): Promise<void> {
  for (const { replica } of followers) {
    const until = replica.node.metrics.counters.ticks + 6;
    await vi.waitFor(() => expect(replica.node.metrics.counters.ticks).toBeGreaterThan(until), WAIT);
  }
}

test.each([
  { behaviour: "closes the connections that it cannot forward", stopsProxy: false },
  { behaviour: "has stopped too", stopsProxy: true },
])("a dead leader is replaced at once when its proxy $behaviour", async ({ stopsProxy }) => {
  const { leader, followers } = await startMembers();
  await kill(leader.replica);
  if (stopsProxy) await leader.proxy.close();
  for (const { replica } of followers) await vi.waitFor(() => replica.write("after", PATIENT), WAIT);
  expect(followers.filter(({ replica }) => replica.node.isLeader)).toHaveLength(1);
});

test("a leader is not deposed while its proxy or firewall rejects all connections", async () => {
  const { leader, followers } = await startMembers();
  const { term } = leader.replica.node;
  const leaderChanged = vi.fn();
  for (const { replica } of followers) replica.node.on("leader", leaderChanged);
  await leader.proxy.close();
  await waitForTurns(followers);
  await leader.proxy.reopen();
  await leader.replica.write("after", PATIENT);
  expect(leaderChanged).not.toHaveBeenCalled();
  expect(leader.replica.node.term).toBe(term);
});

test("a leader is not deposed when a proxy between all nodes restarts", async () => {
  const { leader, followers } = await startMembers();
  const { term } = leader.replica.node;
  const proxies = [leader, ...followers].map(({ proxy }) => proxy);
  await Promise.all(proxies.map((proxy) => proxy.close()));
  for (const { replica } of followers)
    await vi.waitFor(() => expect(replica.node.leaderId).toBeUndefined(), WAIT);
  await waitForTurns(followers);
  await Promise.all(proxies.map((proxy) => proxy.reopen()));
  await leader.replica.write("after", PATIENT);
  await waitForTurns(followers);
  expect([leader, ...followers].map(({ replica }) => replica.node.term)).toEqual([term, term, term]);
});
