// Members exchange the identities of their data folders. These tests cover which node is rejected, which stops, what is learned
// from peers, and what survives a restart. They use real files.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { newConfState } from "../../../../src/raft/core/messages.js";
import { type Membership, membershipOf } from "../../../../src/raft/runtime/membership/membership.js";
import { SILENT } from "../../../../src/raft/runtime/options.js";
import { MemberIdentities } from "../../../../src/server/process/peers/member-identities.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";

function members(index: bigint, ...voters: bigint[]): Membership {
  return membershipOf(newConfState({ voters }), index, new Map());
}

class Member {
  term = 1n;
  readonly clock = new ManualClock();

  private constructor(
    readonly id: bigint,
    readonly dir: string,
    private opened: MemberIdentities | undefined,
  ) {}

  static async start(id: bigint, membership = members(1n, 1n, 2n, 3n), dir = temporaryFolder()) {
    const member = new Member(id, dir, undefined);
    const durableTerm = () => member.term;
    member.opened = await MemberIdentities.open({
      dir,
      self: id,
      membership,
      durableTerm,
      clock: member.clock,
      logger: SILENT,
    });
    // The folder may be removed only after its last write.
    onTestFinished(() => member.stores.close());
    return member;
  }

  get stores(): MemberIdentities {
    if (this.opened === undefined) throw new Error("the member is not open");
    return this.opened;
  }

  /** Returns the other member's verdict on a request from this one. */
  ask(other: Member): string | undefined {
    return other.stores.verifyPeer(this.id, this.stores.identityHeader())?.kind;
  }

  /** Returns the other member's verdict once this one has rejected a request of it. */
  reject(other: Member): string | undefined {
    return other.stores.verifyRejection(this.id, this.stores.identityHeader())?.kind;
  }
}

/** Starts members that have held an election, and have all heard from each other. */
async function cluster(membership: Membership, running = membership.voters): Promise<Map<bigint, Member>> {
  const all = await Promise.all(running.map((id) => Member.start(id, membership)));
  for (const member of all) member.term = 2n;
  for (const from of all) for (const to of all) if (from !== to) from.ask(to);
  return new Map(all.map((member) => [member.id, member]));
}

function pick(from: ReadonlyMap<bigint, Member>, id: bigint): Member {
  return from.get(id) ?? expect.fail(`there is no node ${id}`);
}

const THREE = members(1n, 1n, 2n, 3n);

test.each([
  { twin: "has the same members", membership: THREE, sender: 1n, running: [1n, 2n, 3n] },
  { twin: "has a newer membership", membership: members(9n, 1n, 2n, 3n), sender: 1n, running: [1n, 2n, 3n] },
  { twin: "has other members", membership: members(9n, 2n, 7n, 8n), sender: 7n, running: [1n, 2n, 3n] },
  { twin: "sends as a member that never ran here", membership: THREE, sender: 1n, running: [2n, 3n] },
])(
  "a twin cluster that $twin is rejected, and the node keeps serving",
  async ({ membership, sender, running }) => {
    const [own, twin] = await Promise.all([cluster(THREE, running), cluster(membership)]);
    const node = pick(own, 2n);
    const known = node.stores.identityHeader();
    expect(pick(twin, sender).ask(node)).toBe("unknownPeer");
    expect(pick(twin, sender).reject(node)).toBeUndefined();
    expect(pick(own, 3n).ask(node)).toBeUndefined();
    expect(node.stores.suspendedBy).toBeUndefined();
    expect(node.stores.identityHeader()).toBe(known);
  },
);

test("a new node that a twin cluster has suspended joins its own cluster", async () => {
  const [own, twin] = await Promise.all([cluster(members(1n, 1n, 3n)), cluster(THREE)]);
  const joiner = await Member.start(2n, members(0n));
  expect(pick(twin, 1n).ask(joiner)).toBe("suspended");
  expect(pick(own, 1n).ask(joiner)).toBeUndefined();
});

test.each(["the leader", "that peer, once it has caught up"])(
  "a peer that has missed the reuse of an id suspends the new node until %s accepts it",
  async (witness) => {
    const all = await cluster(THREE);
    const [informed, behind] = [pick(all, witness === "the leader" ? 1n : 3n), pick(all, 3n)];
    const successor = await Member.start(2n, members(0n));
    expect(behind.ask(successor)).toBe("suspended");
    // A process without group 0 has no membership index, so the peer's own index does not change.
    const index = informed === behind ? 1n : 8n;
    informed.stores.adopt(members(index, 1n, 3n));
    informed.stores.adopt(members(index, 1n, 2n, 3n));
    expect(informed.ask(successor)).toBeUndefined();
    await successor.stores.close();
    expect((await Member.start(2n, members(0n), successor.dir)).stores.suspendedBy).toBeUndefined();
  },
);

test("an emptied node stays suspended after a restart, also for peers that never knew its folder", async () => {
  const one = pick(await cluster(THREE, [1n, 2n]), 1n);
  const [blank, late] = await Promise.all([Member.start(2n), Member.start(3n)]);
  one.ask(blank);
  await blank.stores.close();
  const again = await Member.start(2n, THREE, blank.dir);
  expect(late.ask(again)).toBe("suspended");
  expect(again.stores.verifyPeer(3n, "")?.kind).toBe("suspended");
});

test("a late member that has met only an emptied node still joins its cluster", async () => {
  const one = pick(await cluster(THREE, [1n, 2n]), 1n);
  const [blank, late] = await Promise.all([Member.start(2n), Member.start(3n)]);
  blank.ask(late);
  expect({ sent: late.ask(one), received: one.ask(late) }).toEqual({ sent: undefined, received: undefined });
});

test("two emptied nodes do not end each other's suspension", async () => {
  const one = pick(await cluster(THREE), 1n);
  const [two, three] = await Promise.all([Member.start(2n), Member.start(3n)]);
  two.ask(three);
  three.ask(two);
  expect(one.ask(two)).toBe("suspended");
  expect(three.ask(two)).toBe("suspended");
});

test("a suspended node stops only if the report is still repeated after five seconds", async () => {
  const one = pick(await cluster(THREE), 1n);
  const blank = await Member.start(2n);
  one.ask(blank);
  await blank.clock.advance(4_999);
  expect(one.ask(blank)).toBe("suspended");
  await blank.clock.advance(1);
  expect(one.ask(blank)).toBe("suspectedLoss");
});

test("a node with a different folder is rejected by every member that knew the first", async () => {
  const [one, two, three] = await Promise.all([Member.start(1n), Member.start(2n), Member.start(3n)]);
  expect([two.ask(one), one.ask(two), one.ask(three), three.ask(one)]).toEqual([
    undefined,
    undefined,
    undefined,
    undefined,
  ]);
  const blank = await Member.start(2n);
  expect(blank.ask(one)).toBe("unknownPeer");
  expect(one.ask(blank)).toBe("suspended");
  // Node 3 has never talked to the original node 2 directly.
  expect(blank.ask(three)).toBe("unknownPeer");
  expect(three.ask(blank)).toBe("suspended");
  expect(two.ask(three)).toBeUndefined();
});

test("a folder behind a term that its node has shown is a stale copy", async () => {
  const [one, two, three] = await Promise.all([Member.start(1n), Member.start(2n), Member.start(3n)]);
  two.term = 7n;
  two.ask(one);
  one.ask(three);
  expect(one.ask(two)).toBeUndefined();
  await two.stores.close();
  const copy = await Member.start(2n, members(1n, 1n, 2n, 3n), two.dir);
  copy.term = 6n;
  expect(one.ask(copy)).toBe("dataLoss");
  // A member that knows this folder is trusted about it, however old its membership is.
  copy.stores.adopt(members(5n, 1n, 2n, 3n));
  expect(three.ask(copy)).toBe("dataLoss");
  // The request may only have been delayed. Its sender finds out from the next request that it receives.
  expect(copy.ask(one)).toBeUndefined();
  copy.term = 7n;
  expect(three.ask(copy)).toBeUndefined();
});

test("a removed id may be reused, regardless of members that are behind", async () => {
  const [one, two, three] = await Promise.all([Member.start(1n), Member.start(2n), Member.start(3n)]);
  two.ask(one);
  one.ask(three);
  one.stores.adopt(members(8n, 1n, 3n));
  one.stores.adopt(members(9n, 1n, 2n, 3n));
  const successor = await Member.start(2n, members(9n, 1n, 2n, 3n));
  expect(three.ask(one)).toBeUndefined();
  expect([successor.ask(one), one.ask(successor)]).toEqual([undefined, undefined]);
  expect(three.ask(successor)).toBeUndefined();
  expect(successor.ask(three)).toBeUndefined();
  // Node 3 adopts information that is newer than its own membership.
  expect(one.ask(three)).toBeUndefined();
  three.stores.adopt(members(9n, 1n, 2n, 3n));
  expect([successor.ask(three), three.ask(successor)]).toEqual([undefined, undefined]);
  expect(two.ask(three)).toBe("unknownPeer");
});

test("only a member can suspend a node that has had a leader", async () => {
  const [one, two] = await Promise.all([Member.start(1n), Member.start(2n)]);
  two.ask(one);
  const successor = await Member.start(2n);
  successor.term = 2n;
  const identityHeader = one.stores.identityHeader();
  expect(successor.stores.verifyPeer(9n, identityHeader)?.kind).toBe("unknownPeer");
  expect(successor.stores.verifyPeer(1n, identityHeader)?.kind).toBe("suspended");
});

test.each([
  { node: "a new node", voters: [1n, 2n], term: 1n, asked: "suspended", rejected: "suspended" },
  { node: "a new sole voter", voters: [1n], term: 1n, asked: "dataLoss", rejected: "dataLoss" },
  { node: "a node with data", voters: [1n, 2n], term: 2n, asked: "unknownPeer", rejected: undefined },
  { node: "a sole voter with data", voters: [1n], term: 2n, asked: "unknownPeer", rejected: undefined },
])(
  "$node gives the verdict $asked if a node outside its members knows it with another folder",
  async ({ voters, term, asked, rejected }) => {
    const three = pick(await cluster(members(9n, 1n, 2n, 3n)), 3n);
    const start = async () => Object.assign(await Member.start(1n, members(1n, ...voters)), { term });
    expect({ asked: three.ask(await start()), rejected: three.reject(await start()) }).toEqual({
      asked,
      rejected,
    });
  },
);

test("a new node that a twin cluster has rejected joins its own cluster", async () => {
  const [own, twin] = await Promise.all([cluster(THREE, [1n, 3n]), cluster(THREE)]);
  const late = await Member.start(2n);
  expect(pick(twin, 3n).reject(late)).toBe("suspended");
  expect(pick(own, 1n).ask(late)).toBeUndefined();
});

test("known identities survive a restart", async () => {
  const [one, two] = await Promise.all([Member.start(1n), Member.start(2n)]);
  two.ask(one);
  await one.stores.close();
  const again = await Member.start(1n, members(1n, 1n, 2n, 3n), one.dir);
  expect(again.stores.identityHeader()).toBe(one.stores.identityHeader());
  expect((await Member.start(2n)).ask(again)).toBe("unknownPeer");
});

test("accepts a node with a missing or malformed identity header", async () => {
  const one = await Member.start(1n);
  for (const text of ["", "x", "1;", "1;2=zz.1", "1;2=0011223344556677", "99999999999999999999999;"]) {
    expect(one.stores.verifyPeer(2n, text)).toBeUndefined();
  }
  expect(one.stores.identityHeader()).toMatch(/^1;1=[0-9a-f]{16}\.1$/);
});

test("a file without this node's own entry fails the start, with advice", async () => {
  const dir = temporaryFolder();
  writeFileSync(join(dir, "stores"), "1;2=0011223344556677.1");
  await expect(Member.start(1n, members(1n, 1n), dir)).rejects.toThrow(
    /stores: it has no entry for node 1; .*member replace/,
  );
});
