// Members exchange the identities of their data folders. These tests cover which node is rejected, which stops, what is learned
// from peers, and what survives a restart. They use real files.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { newConfState } from "../../src/core/messages.js";
import { MemberIdentities } from "../../src/embed/process/peers/member-identities.js";
import { type Membership, membershipOf } from "../../src/node/membership/membership.js";
import { SILENT } from "../../src/node/options.js";
import { temporaryFolder } from "../support/temporary-folder.js";

function members(index: bigint, ...voters: bigint[]): Membership {
  return membershipOf(newConfState({ voters }), index, new Map());
}

class Member {
  term = 1n;

  private constructor(
    readonly id: bigint,
    readonly dir: string,
    private opened: MemberIdentities | undefined,
  ) {}

  static async start(id: bigint, membership = members(1n, 1n, 2n, 3n), dir = temporaryFolder()) {
    const member = new Member(id, dir, undefined);
    const durableTerm = () => member.term;
    member.opened = await MemberIdentities.open({ dir, self: id, membership, durableTerm, logger: SILENT });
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
}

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
  expect(one.ask(blank)).toBe("dataLoss");
  // Node 3 has never talked to the original node 2 directly.
  expect(blank.ask(three)).toBe("unknownPeer");
  expect(three.ask(blank)).toBe("dataLoss");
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

test("only a member can notify a node of data loss", async () => {
  const [one, two] = await Promise.all([Member.start(1n), Member.start(2n)]);
  two.ask(one);
  const successor = await Member.start(2n);
  const identityHeader = one.stores.identityHeader();
  expect(successor.stores.verifyPeer(9n, identityHeader)?.kind).toBe("unknownPeer");
  expect(successor.stores.verifyPeer(1n, identityHeader)?.kind).toBe("dataLoss");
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
