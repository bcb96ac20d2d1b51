// Verifying a peer's folder does not depend on cached requests, and a process's members match a simple model. Groups that come
// and go are never mistaken for data loss.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import * as fc from "fast-check";
import { expect, onTestFinished, test, vi } from "vitest";
import { newConfState } from "../../../../src/raft/core/messages.js";
import { type Membership, membershipOf } from "../../../../src/raft/runtime/membership/membership.js";
import { SILENT } from "../../../../src/raft/runtime/options.js";
import { DurableTextFile } from "../../../../src/server/files/durable-text-file.js";
import { HostIdentities } from "../../../../src/server/process/peers/host-identities.js";
import { MemberIdentities } from "../../../../src/server/process/peers/member-identities.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";
import { propertyRuns } from "../../../support/property.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";

const SELF = 1n;
const IDS = [1n, 2n, 3n, 4n];
const FOLDERS = ["00000000000000aa", "00000000000000bb"];

/** Disables writes, so that every run starts from the same files. Syncing would take most of the time. */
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
  /** The sender's claims about nodes 2 to 4. */
  claims: fc.array(fc.option(claim, { nil: undefined }), { minLength: 3, maxLength: 3 }),
  /** The term in which the sender has seen this node. */
  ownTerm: fc.option(fc.integer({ min: 1, max: 3 }), { nil: undefined }),
});
const membershipChange = fc.record({
  kind: fc.constant("members" as const),
  voters: fc.subarray(IDS.slice(1), { minLength: 1 }),
});
const election = fc.record({ kind: fc.constant("election" as const) });
/** Each request is replayed after every later step, as a peer would repeat it. */
const steps = fc.array(fc.oneof({ weight: 5, arbitrary: request }, membershipChange, election), {
  maxLength: 12,
});

test("a repeated request is verified like the first one", async () => {
  const dir = temporaryFolder();
  let term = 1n;
  const open = () =>
    MemberIdentities.open({
      dir,
      self: SELF,
      membership: members(1n, IDS),
      durableTerm: () => term,
      clock: new ManualClock(),
      logger: SILENT,
    });
  const first = await open();
  const [, ownFolder = ""] = /1=([0-9a-f]{16})/.exec(first.identityHeader()) ?? [];
  await first.close();
  keepFiles();
  const property = fc.property(steps, async (given) => {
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
        // Leading zeros change the text but not the number, so the header is not recognised as a repeat.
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
    /** Undefined closes the group. */
    voters: fc.option(fc.subarray(IDS, { minLength: 1 }), { nil: undefined }),
  }),
  { maxLength: 12 },
);

test("a process's members are those of its groups, plus known ones until all are open", async () => {
  const clock = new ManualClock();
  const options = { dir: temporaryFolder(), self: SELF, hasGroup0: false, clock, logger: SILENT };
  const known = await HostIdentities.open(options);
  known.adopt(7n, members(1n, [1n, 2n]), () => 1n);
  known.verifyPeer(2n, `1;2=${FOLDERS[0]}.1`);
  await known.close();
  keepFiles();
  const property = fc.property(groupSteps, fc.nat({ max: 12 }), async (given, opened) => {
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

/** Returns the term that a header records for a node. */
function termIn(header: string, id: bigint): bigint {
  return BigInt(new RegExp(`[;,]${id}=[0-9a-f]+\\.([0-9]+)`).exec(header)?.[1] ?? 0);
}

/** Starts one of two processes that run the same groups. `terms` holds the terms on its disk, of both open and closed groups. */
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

test("only a stale copy of a folder counts as data loss, whichever groups are open", async () => {
  keepFiles();
  const clock = new ManualClock();
  const blank = temporaryFolder();
  const copied = temporaryFolder();
  const property = fc.property(lifeSteps, fc.nat({ max: 29 }), async (given, copiedAt) => {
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
    // The term of group 0 is not known yet.
    if (copy.terms.has(0n)) expect(verified()).toBeUndefined();
    for (const group of copy.terms.keys()) successor.open(group);
    const expected = termIn(header, 1n) > term ? "dataLoss" : undefined;
    expect(verified()).toBe(expected);
    successor.close(0n);
    expect(verified()).toBe(expected);
  });
  await fc.assert(property, propertyRuns(60));
});

/** A node in a cluster with changing membership. It keeps its original folder. */
class TestMember {
  term = 1n;
  /** The latest term in which each other member heard from this one directly. */
  readonly seenBy = new Map<TestMember, bigint>();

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

  /** Returns the other member's verdict on a request from this one. */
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

test("an intact folder is accepted, and a lost or stale one is detected by its peers", async () => {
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
      clock: new ManualClock(),
      logger: SILENT,
      durableTerm: () => member.term,
    });
  const begin = (id: bigint, membership = members(0n, [])) =>
    new TestMember(id, membership, (own) => open(own)).start();
  const property = fc.property(clusterSteps, async (given) => {
    let newest = members(1n, [1n, 2n, 3n]);
    const cluster = await Promise.all(newest.voters.map((id) => begin(id, newest)));
    for (const { kind, ...chosen } of given) {
      const one = cluster[chosen.one % cluster.length];
      const other = cluster[chosen.other % cluster.length];
      if (one === undefined || other === undefined || one === other) continue;
      if (kind === "elect") one.term += 1n;
      else if (kind === "add" && cluster.length < 6) {
        // Ids are never reused.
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
        if (other.counts(one)) one.seenBy.set(other, one.term);
      }
    }
    for (const member of cluster) {
      const successor = await begin(member.id);
      for (const [other, seenInTerm] of member.seenBy) {
        if (!other.counts(member)) continue;
        expect({ sent: successor.ask(other), received: other.ask(successor) }).toEqual({
          sent: "unknownPeer",
          received: "suspended",
        });
        const header = member.identities?.identityHeader() ?? "";
        const copy = new TestMember(member.id, member.membership, (own) => open(own, copyOf(header)));
        copy.term = seenInTerm - 1n;
        await copy.start();
        const isMember = member.counts(other) || member.membership.index === 0n;
        expect(other.ask(copy)).toBe(isMember ? "dataLoss" : "unknownPeer");
        // Other members may have passed on a newer term than the one heard directly.
        copy.term = member.term;
        expect(other.ask(copy)).not.toBe("dataLoss");
      }
    }
  });
  await fc.assert(property, propertyRuns(40));
});
