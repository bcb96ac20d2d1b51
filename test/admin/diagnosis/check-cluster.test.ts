// Compares the findings of `doctor` on generated clusters with a plain list of rules: no finding is missing and none is false.

import { create } from "@bufbuild/protobuf";
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { checkCluster } from "../../../src/admin/diagnosis/check-cluster.js";
import type { NodeResult } from "../../../src/admin/diagnosis/node-result.js";
import { MetricsResponseSchema, Role } from "../../../src/gen/raftnode/metrics_pb.js";
import { at, members, response, silent } from "../../cli/doctor/responses.js";
import { propertyRuns } from "../../support/property.js";

type Kind = "voter" | "learner" | "stranger";

/** Mostly generates the usual value, so that most nodes are healthy. */
function seldom<T>(usual: T, ...others: readonly T[]) {
  return fc.oneof(
    { weight: 8, arbitrary: fc.constant(usual) },
    { weight: 1, arbitrary: fc.constantFrom(usual, ...others) },
  );
}

const NODE = fc.record({
  kind: seldom<Kind>("voter", "learner", "stranger"),
  up: seldom(true, false),
  /** Listens at an address other than the one in the membership. */
  moved: seldom(false, true),
  /** Was queried at two addresses. */
  twice: seldom(false, true),
  lag: seldom(0n, 1_000n, 1_001n),
  pending: seldom(0n, 1_000n, 1_001n),
  clockMs: seldom(0, 2_500, -1),
  version: seldom("1", "2"),
  /** The command format that it supports. The earliest versions did not report one. */
  format: seldom(1, 0, 2),
  typedFormat: seldom(2, 0),
  /** The origin of its data. 0n means not restored from a backup, or not reported. */
  origin: seldom(7n, 0n, 8n),
  full: seldom(false, true),
  /** Knows the leader. */
  follows: seldom(true, false),
  /** Believes that it is the leader, in a stale term. */
  deposed: seldom(false, true),
  /** The leader has heard from it recently. */
  heard: seldom(true, false),
  fed: seldom(false, true),
  /** Has missed the latest membership change. */
  stale: seldom(false, true),
});

const CLUSTER = fc.record({
  nodes: fc.array(NODE, { minLength: 1, maxLength: 9 }),
  hasLeader: seldom(true, false),
  /** The leader that followers name when no leader responds. */
  namedLeader: fc.constantFrom(0n, 99n),
  joint: seldom(false, true),
  /** The order of the responses. */
  order: fc.iterator(fc.nat(), { minLength: Number.POSITIVE_INFINITY }),
});

type Cluster = typeof CLUSTER extends fc.Arbitrary<infer T> ? T : never;

const COMMIT = 10_000n;

function viewOf(cluster: Cluster) {
  const all = cluster.nodes.map((node, at) => ({ ...node, id: BigInt(at + 1) }));
  const first = cluster.hasLeader ? all.find(({ kind, up }) => kind === "voter" && up) : undefined;
  const { id } = first ?? all.find(({ up }) => up) ?? {};
  // At least one node knows the latest term.
  const nodes = all.map((node) => (node.id === id ? { ...node, deposed: false } : node));
  const informed = nodes.find((node) => node.id === id);
  const leader = first && informed;
  return { nodes, leader, informed };
}

function responsesOf(cluster: Cluster): NodeResult[] {
  const { nodes, leader, informed } = viewOf(cluster);
  const members = nodes
    .filter(({ kind }) => kind !== "stranger")
    .map(({ id, kind }) => ({ id, address: `h:${id}`, learner: kind === "learner" }));
  const results = nodes.flatMap((node): NodeResult[] => {
    const { id, up, clockMs, follows, deposed } = node;
    const silent = { endpoint: `h:${id}`, why: "connect ECONNREFUSED" };
    if (!up) return [silent];
    const isLeader = node === leader;
    const leads = isLeader || deposed;
    const known = follows ? (leader?.id ?? cluster.namedLeader) : 0n;
    const applied = COMMIT - node.lag;
    const peers = nodes
      .filter((peer) => peer !== node && peer.kind !== "stranger")
      .map((peer) => ({
        id: peer.id,
        // A deposed leader no longer hears from any peer.
        recentActive: isLeader && peer.heard,
        state: isLeader && peer.fed ? "Snapshot" : "Replicate",
      }));
    const metrics = create(MetricsResponseSchema, {
      id,
      clusterId: "c",
      version: node.version,
      commandFormat: node.format,
      typedMachineFormat: node.typedFormat,
      stateOrigin: node.origin,
      outOfSpace: node.full,
      pendingProposals: node.pending,
      role: leads ? Role.LEADER : Role.FOLLOWER,
      term: deposed ? 4n : 5n,
      leaderId: leads ? id : known,
      peers: leads ? peers : [],
      applied,
      commit: node === informed ? COMMIT : applied,
      membership:
        node.stale && node !== informed
          ? { index: 1n, members: [{ id: 77n, address: "h:77" }] }
          : { index: 2n, members, joint: cluster.joint },
    });
    const response = (endpoint: string) => ({ endpoint, metrics, clockAheadMs: clockMs });
    return [
      ...(node.moved ? [silent, response(`moved:${id}`)] : [response(`h:${id}`)]),
      ...(node.twice ? [response(`also:${id}`)] : []),
    ];
  });
  const places = cluster.order;
  return results
    .map((result) => ({ result, place: places.next().value ?? 0 }))
    .sort((a, b) => a.place - b.place)
    .map(({ result }) => result);
}

/** A voter that does not respond still counts if the leader hears from it, or if the leader cannot be asked. */
function reachOf(cluster: Cluster) {
  const { nodes, leader } = viewOf(cluster);
  type Node = (typeof nodes)[number];
  const followsHidden = ({ up, kind, follows, deposed }: Node): boolean =>
    leader === undefined && cluster.namedLeader !== 0n && up && kind !== "stranger" && follows && !deposed;
  const isLeaderHidden = nodes.some(followsHidden);
  const counts = ({ up, heard }: Node): boolean => up || isLeaderHidden || (leader !== undefined && heard);
  const votersUp = nodes.filter((node) => node.kind === "voter" && counts(node)).length;
  return { votersUp, isLeaderHidden, followsHidden };
}

/**
 * Returns the expected findings, one rule per line: condition, severity and subject. `passing` is a warning that `doctor
 * --wait-ms` waits out.
 */
function expectedOf(cluster: Cluster): string[] {
  const { nodes, leader, informed } = viewOf(cluster);
  const up = nodes.filter((node) => node.up);
  if (up.length === 0) return nodes.map(({ id }) => `problem reachable h:${id}`);
  const voters = nodes.filter(({ kind }) => kind === "voter");
  const { votersUp, isLeaderHidden, followsHidden } = reachOf(cluster);
  const needed = Math.floor(voters.length / 2) + 1;
  const clocks = up.map(({ clockMs }) => clockMs);
  const printed: string[] = [];
  const say = (isSo: boolean, what: string) => {
    if (isSo) printed.push(what);
  };
  for (const node of nodes) {
    const { id, kind } = node;
    const isMember = kind !== "stranger";
    const name = `${kind === "learner" ? "learner" : "node"} ${id}`;
    const isPeer = leader !== undefined && node !== leader && isMember;
    const passing = kind === "voter" ? "passing" : "warning";
    say(!node.up && isMember, `problem reachable node ${id}`);
    say((!node.up || node.moved) && !isMember, `warning reachable h:${id}`);
    say(isPeer && !node.heard, `problem peer node ${id}`);
    say(isPeer && node.heard && node.fed, `${passing} peer node ${id}`);
    if (!node.up) continue;
    say(!isMember, `warning members node ${id}`);
    const isReached = node === leader || (isPeer && node.heard) || followsHidden(node);
    say(isMember && node.moved && !isReached, `problem address node ${id}`);
    say(isPeer && (node.deposed || !node.follows), `${passing} leader node ${id}`);
    say(node.lag > 1_000n || kind === "learner", `${passing} lag ${name}`);
    say(node.pending > 1_000n, `warning load ${name}`);
    say(node.full, `${node === leader ? "problem" : "warning"} space node ${id}`);
  }
  const isNamed = up.some(({ deposed, follows }) => deposed || (follows && cluster.namedLeader !== 0n));
  say(leader === undefined, `${isNamed ? "passing" : "problem"} leader cluster`);
  const origins = new Set(up.map(({ origin }) => origin));
  say(origins.has(7n) && origins.has(8n), "problem identity cluster");
  say(votersUp < needed, "problem quorum cluster");
  say(votersUp === needed || (isLeaderHidden && votersUp > 0), "warning quorum cluster");
  say(votersUp >= needed && voters.length % 2 === 0, "warning members cluster");
  say(votersUp >= needed && voters.length > 7, "warning members cluster");
  const isJoint = voters.some((node) => node.up && (!node.stale || node === informed));
  say(cluster.joint, `${isJoint ? "passing" : "warning"} members cluster`);
  const builds = up.map(({ version, format, typedFormat }) => `${version} ${format < 2} ${typedFormat}`);
  say(new Set(builds).size > 1, "warning version cluster");
  say(Math.max(...clocks) - Math.min(...clocks) > 2_500, "warning clock cluster");
  return printed.toSorted();
}

test("reports exactly the expected findings for any cluster", async () => {
  await fc.assert(
    fc.property(CLUSTER, (cluster) => {
      const findings = checkCluster(responsesOf(cluster));
      const complaints = findings.filter(({ severity }) => severity !== "ok");
      expect(
        complaints
          .map(
            ({ severity, passes, check, subject }) => `${passes ? "passing" : severity} ${check} ${subject}`,
          )
          .toSorted(),
      ).toEqual(expectedOf(cluster));
      for (const { advice } of complaints) expect(advice).toBeTruthy();
      const voters = cluster.nodes.filter(({ kind }) => kind === "voter");
      const quorum = findings.find(({ check }) => check === "quorum");
      const { votersUp, isLeaderHidden } = reachOf(cluster);
      if (quorum === undefined || voters.length === 0 || isLeaderHidden) return;
      const needed = Math.floor(voters.length / 2) + 1;
      const ofOne = votersUp === 1 ? "there is only one voter" : "the only voter does not respond";
      expect(quorum.says).toContain(
        voters.length === 1 ? ofOne : `${votersUp} of ${voters.length} voters respond, ${needed} are needed`,
      );
      if (votersUp > needed) expect(quorum.says).toContain(`; ${votersUp - needed} more may fail`);
    }),
    propertyRuns(200),
  );
});

test.each([
  { facts: { slowWriteMs: 2_000 }, check: "disk", says: "2000 ms" },
  { facts: { wasSlowLeader: true }, check: "leader", says: "transferred its leadership" },
])("a slow node gets a warning: $facts", ({ facts, check, says }) => {
  const membership = { members: [{ id: 1n, address: "h:1" }] };
  const metrics = create(MetricsResponseSchema, { id: 1n, membership, ...facts });
  expect(checkCluster([{ endpoint: "h:1", metrics, clockAheadMs: 0 }])).toContainEqual(
    expect.objectContaining({ severity: "warning", check, says: expect.stringContaining(says) }),
  );
});

test.each([
  { situation: "knows a leader", facts: {}, state: "Probe", found: ["node 2: it is stuck: why"] },
  { situation: "knows no leader", facts: { leaderId: 0n }, state: "Probe", found: [] },
  { situation: "is impaired", facts: { impairment: "why" }, state: "Probe", found: [] },
  { situation: "receives a snapshot", facts: {}, state: "Snapshot", found: [] },
])("a stuck node that $situation is reported by one check only", ({ facts, state, found }) => {
  const leader = response(1n, { peers: [{ id: 2n, state, recentActive: true }] });
  const findings = checkCluster([leader, response(2n, { stuck: "why", ...facts }), response(3n)]);
  const stuck = findings.filter(({ check }) => check === "stuck");
  expect(stuck.map(({ subject, says }) => `${subject}: ${says}`)).toEqual(found);
});

test.each([
  { role: "follower", id: 2n, commands: [["leader", "transfer"]] },
  { role: "leader", id: 1n, commands: [] },
])("the advice for a stuck $role has the commands $commands", ({ id, commands }) => {
  const results = [1n, 2n, 3n].map((each) => response(each, each === id ? { stuck: "why" } : {}));
  const { remedy } = checkCluster(results).find(({ check }) => check === "stuck") ?? expect.unreachable();
  const steps = remedy?.options.flatMap((option) => option.steps);
  expect(steps?.flatMap((step) => (step.action === "run" ? [step.args] : []))).toEqual(commands);
});

test.each([
  {
    learner: "is stuck and not heard",
    facts: { stuck: "why" },
    recentActive: false,
    found: ["updateAddress"],
  },
  { learner: "is stuck but heard", facts: { stuck: "why" }, recentActive: true, found: [] },
  { learner: "has just started", facts: {}, recentActive: false, found: [] },
])(
  "a sole voter at another endpoint whose learner $learner gets $found",
  ({ facts, recentActive, found }) => {
    const membership = { members: members([1n], [2n]) };
    const leader = response(1n, { membership, peers: [{ id: 2n, state: "Probe", recentActive }] });
    const findings = checkCluster([
      silent(1n),
      at("moved:1", leader),
      response(2n, { membership, ...facts }),
    ]);
    expect(findings.flatMap(({ check, remedy }) => (check === "address" ? remedy?.name : []))).toEqual(found);
  },
);

test("a node that cannot serve is reported as a problem", () => {
  const membership = { members: [{ id: 1n, address: "h:1" }] };
  const metrics = create(MetricsResponseSchema, { id: 1n, membership, impairment: "apply hangs" });
  expect(checkCluster([{ endpoint: "h:1", metrics, clockAheadMs: 0 }])).toContainEqual(
    expect.objectContaining({ severity: "problem", check: "serving", subject: "node 1" }),
  );
});
