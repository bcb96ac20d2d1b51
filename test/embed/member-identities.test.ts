// What members tell each other about their data folders, and what they make of it: who is refused, who stops, what is
// learned from whom, and what is still known after a restart. Real files.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { newConfState } from "../../src/core/messages.js";
import { MemberIdentities } from "../../src/embed/member-identities.js";
import { type Membership, membershipOf } from "../../src/node/membership/membership.js";
import { SILENT } from "../../src/node/options.js";
import { temporaryFolder } from "./host.js";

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
    // The folder may go only after its last write.
    onTestFinished(() => member.stores.close());
    return member;
  }

  get stores(): MemberIdentities {
    if (this.opened === undefined) throw new Error("it was not opened");
    return this.opened;
  }

  /** What the other makes of a request. */
  ask(other: Member): string | undefined {
    return other.stores.verifyPeer(this.id, this.stores.identityHeader())?.kind;
  }
}

test("who comes with another folder is refused, and learns so from everybody who heard of the first", async () => {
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
  // It never spoke with the first one itself.
  expect(blank.ask(three)).toBe("unknownPeer");
  expect(three.ask(blank)).toBe("dataLoss");
  expect(two.ask(three)).toBeUndefined();
});

test("a folder that is behind a term that was shown is an old copy", async () => {
  const [one, two, three] = await Promise.all([Member.start(1n), Member.start(2n), Member.start(3n)]);
  two.term = 7n;
  two.ask(one);
  one.ask(three);
  expect(one.ask(two)).toBeUndefined();
  await two.stores.close();
  const copy = await Member.start(2n, members(1n, 1n, 2n, 3n), two.dir);
  copy.term = 6n;
  expect(one.ask(copy)).toBe("dataLoss");
  // Whoever knows this folder is right about it, however old its membership is.
  copy.stores.adopt(members(5n, 1n, 2n, 3n));
  expect(three.ask(copy)).toBe("dataLoss");
  // It may only be late on its way. Who sent it is told by the next request to it.
  expect(copy.ask(one)).toBeUndefined();
  copy.term = 7n;
  expect(three.ask(copy)).toBeUndefined();
});

test("an id that was removed may be given to another node, whatever those say who are behind", async () => {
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
  // Node 3 takes over what is newer than its own membership.
  expect(one.ask(three)).toBeUndefined();
  three.stores.adopt(members(9n, 1n, 2n, 3n));
  expect([successor.ask(three), three.ask(successor)]).toEqual([undefined, undefined]);
  expect(two.ask(three)).toBe("unknownPeer");
});

test("nobody but a member can tell a node that it has forgotten something", async () => {
  const [one, two] = await Promise.all([Member.start(1n), Member.start(2n)]);
  two.ask(one);
  const successor = await Member.start(2n);
  const identityHeader = one.stores.identityHeader();
  expect(successor.stores.verifyPeer(9n, identityHeader)?.kind).toBe("unknownPeer");
  expect(successor.stores.verifyPeer(1n, identityHeader)?.kind).toBe("dataLoss");
});

test("everything is still known after a restart", async () => {
  const [one, two] = await Promise.all([Member.start(1n), Member.start(2n)]);
  two.ask(one);
  await one.stores.close();
  const again = await Member.start(1n, members(1n, 1n, 2n, 3n), one.dir);
  expect(again.stores.identityHeader()).toBe(one.stores.identityHeader());
  expect((await Member.start(2n)).ask(again)).toBe("unknownPeer");
});

test("a node that says nothing of folders, or nothing that can be read, is listened to", async () => {
  const one = await Member.start(1n);
  for (const text of ["", "x", "1;", "1;2=zz.1", "1;2=0011223344556677", "99999999999999999999999;"]) {
    expect(one.stores.verifyPeer(2n, text)).toBeUndefined();
  }
  expect(one.stores.identityHeader()).toMatch(/^1;1=[0-9a-f]{16}\.1$/);
});

test("a file that does not say whose folder it is stops the start, with advice", async () => {
  const dir = temporaryFolder();
  writeFileSync(join(dir, "stores"), "1;2=0011223344556677.1");
  await expect(Member.start(1n, members(1n, 1n), dir)).rejects.toThrow(
    /stores: it has no entry for node 1; .*rejoin/,
  );
});
