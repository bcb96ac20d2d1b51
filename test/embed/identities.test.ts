// What a node makes of its peers' folders does not depend on what it has remembered of their last requests; and whom the groups of a
// process count as members is what a plain list says. Groups come and go, and nobody takes that for a loss of data.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import fc from "fast-check";
import { expect, onTestFinished, test, vi } from "vitest";
import { newConfState } from "../../src/core/messages.js";
import { DurableTextFile } from "../../src/embed/files/durable-text-file.js";
import { HostIdentities } from "../../src/embed/host/host-identities.js";
import { MemberIdentities } from "../../src/embed/member-identities.js";
import { type Membership, membershipOf } from "../../src/node/membership/membership.js";
import { SILENT } from "../../src/node/options.js";
import { ManualClock } from "../../src/testing/manual-clock.js";
import { propertyRuns } from "../support/property.js";
import { temporaryFolder } from "./host.js";

const SELF = 1n;
const IDS = [1n, 2n, 3n, 4n];
const FOLDERS = ["00000000000000aa", "00000000000000bb"];

/** From here on all begin with the same files: flushes would take most of the time. */
function keepFiles(): void {
  const write = vi.spyOn(DurableTextFile.prototype, "write").mockResolvedValue();
  onTestFinished(() => write.mockRestore());
}

function members(index: bigint, voters: readonly bigint[]): Membership {
  return membershipOf(newConfState({ voters: [...voters] }), index, new Map());
}

const claim = fc.record({ folder: fc.constantFrom(...FOLDERS), term: fc.integer({ min: 1, max: 3 }) });
const request = fc.record({
  kind: fc.constant("request" as const),
  from: fc.constantFrom(2n, 3n, 4n),
  asOf: fc.integer({ min: 0, max: 4 }),
  /** Of nodes 2 to 4, as far as the sender knows them. */
  claims: fc.array(fc.option(claim, { nil: undefined }), { minLength: 3, maxLength: 3 }),
  /** What it says of this node: the term that it has seen it in. */
  ownTerm: fc.option(fc.integer({ min: 1, max: 3 }), { nil: undefined }),
});
const membershipChange = fc.record({
  kind: fc.constant("members" as const),
  voters: fc.subarray(IDS.slice(1), { minLength: 1 }),
});
const election = fc.record({ kind: fc.constant("election" as const) });
/** Each is done as often as a peer repeats itself. */
const steps = fc.array(fc.oneof({ weight: 5, arbitrary: request }, membershipChange, election), {
  maxLength: 12,
});

test("a repeated request is verified as the first one was", async () => {
  const dir = temporaryFolder();
  let term = 1n;
  const open = () =>
    MemberIdentities.open({
      dir,
      self: SELF,
      membership: members(1n, IDS),
      durableTerm: () => term,
      logger: SILENT,
    });
  const first = await open();
  const [, ownFolder = ""] = /1=([0-9a-f]{16})/.exec(first.identityHeader()) ?? [];
  await first.close();
  keepFiles();
  const property = fc.asyncProperty(steps, async (given) => {
    term = 1n;
    const [one, other] = await Promise.all([open(), open()]);
    let index = 1n;
    let zeros = "";
    const requests: { readonly from: bigint; readonly header: string }[] = [];
    for (const step of given) {
      if (step.kind === "election") term += 1n;
      else if (step.kind === "members") {
        index += 1n;
        const changed = members(index, [SELF, ...step.voters]);
        one.adopt(changed);
        other.adopt(changed);
      } else {
        const { from, asOf, claims, ownTerm } = step;
        const stores = [
          ...(ownTerm === undefined ? [] : [`1=${ownFolder}.${ownTerm}`]),
          ...claims.flatMap((known, at) => (known ? `${at + 2}=${known.folder}.${known.term}` : [])),
        ];
        if (stores.length > 0) requests.push({ from, header: `${asOf};${stores.join(",")}` });
      }
      for (const { from, header } of requests) {
        // The same number in other words: it cannot be known by its text.
        zeros = zeros.length > 15 ? "" : `${zeros}0`;
        const verified = other.verifyPeer(from, `${zeros}${header}`);
        expect(one.verifyPeer(from, header)).toEqual(verified);
      }
      expect(one.identityHeader()).toBe(other.identityHeader());
      expect(one.identityHeader()).toContain(`1=${ownFolder}.${term}`);
    }
  });
  await fc.assert(property, propertyRuns(100));
});

const groupSteps = fc.array(
  fc.record({
    group: fc.constantFrom(0n, 7n, 8n),
    /** None: the group is closed. */
    voters: fc.option(fc.subarray(IDS, { minLength: 1 }), { nil: undefined }),
  }),
  { maxLength: 12 },
);

test("members of a process are the members of its groups, and before all are open, those it knew", async () => {
  const clock = new ManualClock();
  const options = { dir: temporaryFolder(), self: SELF, hasGroup0: false, clock, logger: SILENT };
  const known = await HostIdentities.open(options);
  known.adopt(7n, members(1n, [1n, 2n]), () => 1n);
  known.verifyPeer(2n, `1;2=${FOLDERS[0]}.1`);
  await known.close();
  keepFiles();
  const property = fc.asyncProperty(groupSteps, fc.nat({ max: 12 }), async (given, opened) => {
    const identities = await HostIdentities.open(options);
    const groups = new Map<bigint, readonly bigint[]>();
    for (const [at, { group, voters }] of given.entries()) {
      if (at === opened) identities.allOpen();
      if (voters === undefined) {
        identities.forget(group);
        groups.delete(group);
      } else {
        identities.adopt(group, members(1n, voters), () => 1n);
        groups.set(group, voters);
      }
      const expected = new Set([...groups.values()].flat());
      if (at < opened) expected.add(2n);
      const found = IDS.filter((id) => identities.isMember(id));
      expect(found).toEqual(IDS.filter((id) => expected.has(id)));
    }
  });
  await fc.assert(property, propertyRuns(60));
});

const lifeSteps = fc.array(
  fc.record({
    kind: fc.constantFrom("open", "open", "close", "remove", "elect", "elect", "wait"),
    process: fc.nat({ max: 1 }),
    group: fc.constantFrom(0n, 7n),
  }),
  { maxLength: 30 },
);

/** The term that a header says its author, or another, was seen in. */
function termIn(header: string, id: bigint): bigint {
  return BigInt(new RegExp(`[;,]${id}=[0-9a-f]+\\.([0-9]+)`).exec(header)?.[1] ?? 0);
}

/** Two of them run the same groups. `terms` are those on its disk, of open groups and others. */
async function startProcess(
  self: bigint,
  dir: string,
  clock: ManualClock,
  terms = new Map<bigint, bigint>(),
) {
  const hasGroup0 = terms.has(0n);
  const identities = await HostIdentities.open({ dir, self, hasGroup0, clock, logger: SILENT });
  const running = new Set<bigint>();
  const open = (group: bigint): void => {
    running.add(group);
    terms.set(group, terms.get(group) ?? 1n);
    identities.adopt(group, members(1n, [1n, 2n]), () => terms.get(group) ?? 0n);
  };
  const close = (group: bigint): void => {
    running.delete(group);
    identities.forget(group);
  };
  const elect = (group: bigint): void => {
    if (running.has(group)) terms.set(group, (terms.get(group) ?? 0n) + 1n);
  };
  return { identities, terms, open, close, elect };
}

test("a process that has kept its folder has lost nothing, whichever groups are open, and an older copy has", async () => {
  keepFiles();
  const clock = new ManualClock();
  const blank = temporaryFolder();
  const copied = temporaryFolder();
  const property = fc.asyncProperty(lifeSteps, fc.nat({ max: 29 }), async (given, copiedAt) => {
    const [one, two] = await Promise.all([startProcess(1n, blank, clock), startProcess(2n, blank, clock)]);
    let copy = { header: one.identities.identityHeader(), terms: new Map<bigint, bigint>() };
    for (const [at, { kind, process, group }] of given.entries()) {
      const chosen = process === 0 ? one : two;
      if (kind === "wait") await clock.advance(10_000);
      else if (kind !== "remove") chosen[kind](group);
      else if (group !== 0n) {
        chosen.close(group);
        chosen.terms.delete(group);
      }
      const header = one.identities.identityHeader();
      expect(two.identities.verifyPeer(1n, header)).toBeUndefined();
      expect(one.identities.verifyPeer(2n, two.identities.identityHeader())).toBeUndefined();
      if (at === copiedAt) copy = { header, terms: new Map(one.terms) };
    }
    const term = termIn(copy.header, 1n);
    writeFileSync(join(copied, "stores"), copy.header);
    writeFileSync(join(copied, "epoch"), `${term - (copy.terms.get(0n) ?? 0n)}`);
    const successor = await startProcess(1n, copied, clock, copy.terms);
    const header = two.identities.identityHeader();
    const verified = () => successor.identities.verifyPeer(2n, header)?.kind;
    // Nobody has looked yet in which term it is.
    if (copy.terms.has(0n)) expect(verified()).toBeUndefined();
    for (const group of copy.terms.keys()) successor.open(group);
    const expected = termIn(header, 1n) > term ? "dataLoss" : undefined;
    expect(verified()).toBe(expected);
    successor.close(0n);
    expect(verified()).toBe(expected);
  });
  await fc.assert(property, propertyRuns(60));
});

/** A node of a cluster whose members change. Its folder is its own from the first day on. */
class TestMember {
  term = 1n;
  /** The newest term in which others have heard of it themselves. */
  readonly heardBy = new Map<TestMember, bigint>();

  constructor(
    readonly id: bigint,
    public membership: Membership,
    readonly open: (member: TestMember) => Promise<MemberIdentities>,
    public identities?: MemberIdentities,
  ) {}

  async start(): Promise<this> {
    this.identities = await this.open(this);
    return this;
  }

  /** What the other makes of a request. */
  ask(other: TestMember): string | undefined {
    const header = this.identities?.identityHeader() ?? "";
    return other.identities?.verifyPeer(this.id, header)?.kind;
  }

  counts(other: TestMember): boolean {
    return this.membership.voters.includes(other.id);
  }
}

const clusterSteps = fc.array(
  fc.record({
    kind: fc.constantFrom("ask", "ask", "ask", "ask", "apply", "apply", "elect", "add", "remove"),
    one: fc.nat({ max: 5 }),
    other: fc.nat({ max: 5 }),
  }),
  { minLength: 5, maxLength: 60 },
);

test("whoever has kept its folder is welcome, and who has lost it, or has an older one, is told by all who knew it", async () => {
  keepFiles();
  const blank = temporaryFolder();
  const copied = temporaryFolder();
  const copyOf = (header: string): string => {
    writeFileSync(join(copied, "stores"), header);
    return copied;
  };
  const open = (member: TestMember, dir = blank) =>
    MemberIdentities.open({
      dir,
      self: member.id,
      membership: member.membership,
      logger: SILENT,
      durableTerm: () => member.term,
    });
  const begin = (id: bigint, membership = members(0n, [])) =>
    new TestMember(id, membership, (own) => open(own)).start();
  const property = fc.asyncProperty(clusterSteps, async (given) => {
    let newest = members(1n, [1n, 2n, 3n]);
    const cluster = await Promise.all(newest.voters.map((id) => begin(id, newest)));
    for (const { kind, ...chosen } of given) {
      const one = cluster[chosen.one % cluster.length];
      const other = cluster[chosen.other % cluster.length];
      if (one === undefined || other === undefined || one === other) continue;
      if (kind === "elect") one.term += 1n;
      else if (kind === "add" && cluster.length < 6) {
        // An id is never used again.
        cluster.push(await begin(BigInt(cluster.length + 1)));
        newest = members(newest.index + 1n, [...newest.voters, BigInt(cluster.length)]);
      } else if (kind === "remove" && newest.voters.length > 2) {
        const left = newest.voters.filter((id) => id !== one.id);
        newest = members(newest.index + 1n, left);
      } else if (kind === "apply" && newest.voters.includes(one.id)) {
        one.membership = newest;
        one.identities?.adopt(newest);
      } else if (kind === "ask") {
        const isBehind = one.membership.index > 0n && one.membership.index < other.membership.index;
        expect(one.ask(other)).toBe(isBehind && !other.counts(one) ? "removed" : undefined);
        if (other.counts(one)) one.heardBy.set(other, one.term);
      }
    }
    for (const member of cluster) {
      const successor = await begin(member.id);
      for (const [other, heardIn] of member.heardBy) {
        if (!other.counts(member)) continue;
        expect([successor.ask(other), other.ask(successor)]).toEqual(["unknownPeer", "dataLoss"]);
        const header = member.identities?.identityHeader() ?? "";
        const copy = new TestMember(member.id, member.membership, (own) => open(own, copyOf(header)));
        copy.term = heardIn - 1n;
        await copy.start();
        const isMember = member.counts(other) || member.membership.index === 0n;
        expect(other.ask(copy)).toBe(isMember ? "dataLoss" : "unknownPeer");
        // Others may have told of a newer term than the one that it was heard in.
        copy.term = member.term;
        expect(other.ask(copy)).not.toBe("dataLoss");
      }
    }
  });
  await fc.assert(property, propertyRuns(40));
});
