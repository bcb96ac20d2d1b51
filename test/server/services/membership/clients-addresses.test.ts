// The client addresses of members come from their reports, are cached, and survive a member that does not respond.

import { createRouterTransport } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { RaftMetricsService } from "../../../../src/gen/raftnode/metrics_pb.js";
import { newConfState } from "../../../../src/raft/core/messages.js";
import { membershipOf } from "../../../../src/raft/runtime/membership/membership.js";
import { ClientsAddresses } from "../../../../src/server/group/group-context.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";

function members(...voters: bigint[]) {
  const addresses = new Map(voters.map((id) => [id, `h${id}:1`]));
  return membershipOf(newConfState({ voters }), BigInt(voters.length), addresses);
}

interface Member {
  readonly id: bigint;
  /** Empty if clients use the address in the membership. */
  readonly clientsAddress: string;
}

/** Sets up node 1. `responders` has the member at each other address, or undefined if none responds. */
function setUp(responders: Record<string, Member | Promise<Member> | undefined>) {
  const clock = new ManualClock();
  const queried: string[] = [];
  const timeouts: (number | undefined)[] = [];
  const dial = (address: string) =>
    createRouterTransport(({ service }) => {
      service(RaftMetricsService, {
        metrics: (_, { timeoutMs }) => {
          queried.push(address);
          timeouts.push(timeoutMs());
          const member = responders[address];
          if (member === undefined) throw new Error("no node responds");
          return member;
        },
      });
    });
  const node = { id: 1n, membership: members(1n, 2n, 3n) };
  const ownAt = (address: string) => address.replace(/:.*/, ":2379");
  const addresses = new ClientsAddresses({ node, ownAt, dialer: { dial, neverSent: () => true }, clock });
  const list = async () => Object.fromEntries(await addresses.list());
  return { clock, node, queried, timeouts, list };
}

test("a member's client address is the one it reports, or else its address in the membership", async () => {
  const { clock, queried, timeouts, list } = setUp({
    "h2:1": { id: 2n, clientsAddress: "h2:2379" },
    "h3:1": { id: 3n, clientsAddress: "" },
  });
  const expected = { "h1:1": "h1:2379", "h2:1": "h2:2379", "h3:1": "h3:1" };
  expect(await Promise.all([list(), list()])).toEqual([expected, expected]);
  clock.jump(4_999);
  expect(await list()).toEqual(expected);
  expect(queried).toEqual(["h2:1", "h3:1"]);
  // The timeout is short because clients wait for these queries.
  for (const timeoutMs of timeouts) expect(timeoutMs).toBeLessThanOrEqual(500);
});

test("a member keeps its last client address if it is unreachable or replaced", async () => {
  const responders: Record<string, Member | undefined> = {
    "h2:1": { id: 2n, clientsAddress: "h2:2379" },
    "h3:1": { id: 4n, clientsAddress: "h4:2379" },
  };
  const { clock, list } = setUp(responders);
  expect(await list()).toEqual({ "h1:1": "h1:2379", "h2:1": "h2:2379", "h3:1": "h3:1" });
  responders["h2:1"] = undefined;
  responders["h3:1"] = { id: 3n, clientsAddress: "h3:2379" };
  for (const _ of ["once", "and again"]) {
    clock.jump(5_000);
    expect(await list()).toEqual({ "h1:1": "h1:2379", "h2:1": "h2:2379", "h3:1": "h3:2379" });
  }
  responders["h2:1"] = { id: 2n, clientsAddress: "" };
  clock.jump(5_000);
  expect(await list()).toMatchObject({ "h2:1": "h2:1" });
});

test("a new membership is queried at once", async () => {
  const { node, list } = setUp({ "h4:1": { id: 4n, clientsAddress: "h4:2379" } });
  await list();
  node.membership = members(1n, 4n);
  expect(await list()).toEqual({ "h1:1": "h1:2379", "h4:1": "h4:2379" });
});

test("a late response about an earlier membership does not replace a newer one", async () => {
  let respond = (): void => {};
  const responders: Record<string, Member | Promise<Member> | undefined> = {
    "h3:1": new Promise<Member>((resolve) => {
      respond = () => resolve({ id: 3n, clientsAddress: "h3:2379" });
    }),
    "h4:1": { id: 4n, clientsAddress: "h4:2379" },
  };
  const { clock, node, list } = setUp(responders);
  const earlier = list();
  node.membership = members(1n, 4n);
  const expected = { "h1:1": "h1:2379", "h4:1": "h4:2379" };
  expect(await list()).toEqual(expected);
  respond();
  await earlier;
  expect(await list()).toEqual(expected);
  responders["h4:1"] = undefined;
  clock.jump(5_000);
  expect(await list(), "when the new member is silent").toEqual(expected);
});
