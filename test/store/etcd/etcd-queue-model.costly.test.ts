// Checks an election against a plain list of candidates, with random campaigns, proclamations, resignations and lease
// revocations.

import { createClient } from "@connectrpc/connect";
import * as fc from "fast-check";
import { expect, onTestFinished, test } from "vitest";
import { Election, type LeaderKey } from "../../../src/gen/etcd/election_pb.js";
import { Lease } from "../../../src/gen/etcd/rpc_pb.js";
import { propertyRuns } from "../../support/property.js";
import { NOTHING, startMemoryNode, turnsUntil } from "../memory-node.js";

const bytes = (text: string) => Uint8Array.from(Buffer.from(text));
const text = (value: Uint8Array | undefined) => Buffer.from(value ?? []).toString();

interface Candidate {
  readonly lease: bigint;
  /** The key that the campaign returned, or undefined if the candidate has never led. */
  leader: LeaderKey | undefined;
  /** The state of the candidate's latest campaign. */
  outcome: "waits" | "leads" | "lost" | undefined;
}

const steps = fc.array(
  fc.record({
    kind: fc.constantFrom("campaign", "campaign", "campaign", "proclaim", "proclaim", "resign", "revoke"),
    actor: fc.nat(2),
  }),
  { minLength: 4, maxLength: 16 },
);

test("an election matches a plain list in leader, value and order", async () => {
  const node = await startMemoryNode(onTestFinished);
  const election = createClient(Election, node.transport);
  const leases = createClient(Lease, node.transport);
  const grant = async () => (await leases.leaseGrant({ TTL: 3_600n })).ID;
  let elections = 0;
  const run = async (script: typeof steps extends fc.Arbitrary<infer T> ? T : never) => {
    elections += 1;
    const name = bytes(`election-${elections}`);
    const newCandidate = async (): Promise<Candidate> => ({
      lease: await grant(),
      leader: undefined,
      outcome: undefined,
    });
    const candidates = [await newCandidate(), await newCandidate(), await newCandidate()];
    const queue: { readonly actor: Candidate; value: string }[] = [];
    const leaving = new AbortController();
    const observed: string[] = [];
    const observe = async () => {
      for await (const { kv } of election.observe({ name }, { signal: leaving.signal })) {
        observed.push(text(kv?.value));
      }
    };
    const observing = observe().catch(() => undefined);
    const leaders: string[] = [];
    try {
      for (const [at, { kind, actor: number }] of script.entries()) {
        const actor = candidates[number];
        if (actor === undefined) throw new Error("expected three candidates");
        const value = `${number} at ${at}`;
        const place = queue.findIndex((each) => each.actor === actor);
        const stands = queue[place];
        // A waiting candidate cannot act until its turn, but can lose its lease.
        if (actor.outcome === "waits" && kind !== "revoke") continue;
        if (kind === "campaign") {
          if (stands === undefined) queue.push({ actor, value });
          else stands.value = value;
          actor.outcome = "waits";
          const before = stands === undefined ? undefined : actor.leader;
          election
            .campaign({ name, lease: actor.lease, value: bytes(value) }, { signal: leaving.signal })
            .then(
              ({ leader }) => {
                // A candidate that is already queued keeps its place.
                if (before !== undefined) expect.soft(leader).toEqual(before);
                actor.leader = leader;
                actor.outcome = "leads";
              },
              () => {
                actor.outcome = "lost";
              },
            );
        } else if (kind === "revoke") {
          await leases.leaseRevoke({ ID: actor.lease });
          if (place >= 0) queue.splice(place, 1);
          candidates[number] = await newCandidate();
        } else if (actor.leader !== undefined) {
          const { leader } = actor;
          if (kind === "resign") {
            await election.resign({ leader });
            if (place >= 0) queue.splice(place, 1);
          } else {
            const isDone = await election.proclaim({ leader, value: bytes(value) }).then(
              () => true,
              () => false,
            );
            expect(isDone).toBe(stands !== undefined);
            if (stands !== undefined) stands.value = value;
          }
        }
        const [first] = queue;
        await turnsUntil(() => first === undefined || first.actor.outcome === "leads");
        const states = queue.map((each) => each.actor.outcome);
        expect(states, `${kind} of ${number}`).toEqual(
          queue.map((_, behind) => (behind === 0 ? "leads" : "waits")),
        );
        const seen = await election.leader({ name }).then(
          ({ kv }) => text(kv?.value),
          () => undefined,
        );
        expect(seen).toBe(first?.value);
        if (first !== undefined && first.value !== leaders.at(-1)) leaders.push(first.value);
        await turnsUntil(() => observed.length >= leaders.length);
        expect(observed).toEqual(leaders);
      }
      for (const { lease } of candidates) await leases.leaseRevoke({ ID: lease });
    } finally {
      leaving.abort();
      await observing;
    }
    expect(await node.left()).toEqual(NOTHING);
  };
  await fc.assert(fc.property(steps, run), { ...propertyRuns(6), endOnFailure: true });
});

test("a repeated resignation does not end a later leadership", async () => {
  const node = await startMemoryNode(onTestFinished);
  const election = createClient(Election, node.transport);
  const { ID: lease } = await createClient(Lease, node.transport).leaseGrant({ TTL: 3_600n });
  const name = bytes("boss");
  const { leader } = await election.campaign({ name, lease, value: bytes("first") });
  await election.resign({ leader });
  await election.campaign({ name, lease, value: bytes("second") });
  await election.resign({ leader });
  expect(text((await election.leader({ name })).kv?.value)).toBe("second");
});

test("a slow observer may miss intermediate values, but not the last one", async () => {
  const node = await startMemoryNode(onTestFinished);
  const election = createClient(Election, node.transport);
  const name = bytes("election");
  const { ID: lease } = await createClient(Lease, node.transport).leaseGrant({ TTL: 3_600n });
  const { leader } = await election.campaign({ name, lease, value: bytes("0") });
  const leaving = new AbortController();
  const observed = election.observe({ name }, { signal: leaving.signal })[Symbol.asyncIterator]();
  let seen = "";
  const read = async () => {
    seen = text((await observed.next()).value?.kv?.value);
  };
  await read();
  for (let round = 1; round <= 20; round += 1) {
    const last = `the last of ${round}`;
    for (const value of ["one", "another", last]) await election.proclaim({ leader, value: bytes(value) });
    while (seen !== last) {
      const before = seen;
      const reading = read();
      await turnsUntil(() => seen !== before);
      expect(seen, "the next observed value").not.toBe(before);
      await reading;
    }
  }
  leaving.abort();
  await observed.next().catch(() => undefined);
  expect(await node.left()).toEqual(NOTHING);
});
