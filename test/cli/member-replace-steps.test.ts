// `member replace` against a minimal group, interrupted before, during and after each step. The group keeps its number of voters
// unless the new node reuses the old one's address, and a rerun ends with the same members as an undisturbed replacement.

import { create } from "@bufbuild/protobuf";
import { beforeEach, describe, expect, test, vi } from "vitest";
import { toCommandError } from "../../src/cli/client-session.js";
import { ExitStatus } from "../../src/cli/exit-status.js";
import { type MembershipClient, replaceMember } from "../../src/cli/member-replace.js";
import { PlacementError } from "../../src/client/error.js";
import { type MetricsResponse, MetricsResponseSchema, Role } from "../../src/gen/raftnode/metrics_pb.js";
import type { ClusterMember, ClusterMembers, RequestOptions } from "../../src/store/client/client.js";
import { simulateTime } from "./surroundings.js";

beforeEach(simulateTime);

type Step = "addLearner" | "changeMembership" | "promote" | "transfer" | "remove";

/** How a mutating call fails: the request never arrives, or its response is lost. */
type Cut = "request" | "response";

const addressOf = (id: bigint) => `h:${id}`;
const voter = (id: bigint): ClusterMember => ({ id, address: addressOf(id), learner: false });

function refusal(message: string, reason = "membershipRefused"): PlacementError {
  return new PlacementError(message, reason, "notApplied", undefined, undefined);
}

/** Enforces the real membership rules, but has no log. */
class Group implements MembershipClient {
  readonly steps: Step[] = [];
  /** The number of voters after each step. */
  readonly voters: number[] = [];
  members: readonly ClusterMember[] = [1n, 2n, 3n].map(voter);
  /** The number of promotions that are rejected before the new member has caught up. */
  lag = 0;
  cut: { readonly step: number; readonly at: Cut } | undefined;
  /** A former leader that does not know yet that it was deposed. */
  deposedId = 0n;
  /** The number of responses that report no leader. */
  leaderless = 0;
  #before = this.members;

  constructor(
    public leaderId: bigint,
    private readonly down: readonly bigint[] = [],
  ) {}

  async metrics(endpoint: string, _options?: RequestOptions): Promise<MetricsResponse> {
    const found = this.members.find(({ address }) => address === endpoint);
    if (found === undefined || this.down.includes(found.id)) throw new Error("no response");
    const { id } = found;
    if (this.leaderless > 0) {
      this.leaderless -= 1;
      return create(MetricsResponseSchema, { id, term: 1n, role: Role.FOLLOWER });
    }
    if (id === this.deposedId) {
      const membership = { members: [...this.#before] };
      return create(MetricsResponseSchema, { id, leaderId: id, role: Role.LEADER, membership });
    }
    return create(MetricsResponseSchema, {
      id,
      leaderId: this.leaderId,
      term: 1n,
      role: id === this.leaderId ? Role.LEADER : Role.FOLLOWER,
      // A follower has not heard of the newest change yet.
      membership: { members: [...(id === this.leaderId ? this.members : this.#before)], index: 1n },
    });
  }

  addLearner(id: bigint, address: string): Promise<ClusterMembers> {
    return this.#change("addLearner", () => {
      if (this.members.some((member) => member.id === id || member.address === address)) {
        throw refusal("the id or the address is taken");
      }
      return [...this.members, { id, address, learner: true }];
    });
  }

  changeMembership(members: readonly ClusterMember[]): Promise<ClusterMembers> {
    return this.#change("changeMembership", () => members);
  }

  promote(id: bigint): Promise<ClusterMembers> {
    return this.#change("promote", () => {
      if (!this.members.some((member) => member.id === id && member.learner)) throw refusal("no learner");
      if (this.lag > 0) {
        this.lag -= 1;
        throw refusal("it lags");
      }
      return this.members.map((member) => (member.id === id ? { ...member, learner: false } : member));
    });
  }

  async transfer(): Promise<bigint> {
    await this.#change("transfer", () => {
      const next = this.members.find(({ id, learner }) => id !== this.leaderId && !learner);
      if (next === undefined) throw refusal("it has no vote");
      this.leaderId = next.id;
      return this.members;
    });
    return this.leaderId;
  }

  remove(id: bigint): Promise<ClusterMembers> {
    return this.#change("remove", () => {
      if (id === this.leaderId) throw refusal("it leads");
      return this.members.filter((member) => member.id !== id);
    });
  }

  async #change(step: Step, next: () => readonly ClusterMember[]): Promise<ClusterMembers> {
    const cut = this.cut?.step === this.steps.length ? this.cut.at : undefined;
    if (cut === "request")
      throw new PlacementError("cut off", "noLeader", "notApplied", undefined, undefined);
    const members = next();
    this.#before = this.members;
    this.members = members.map(({ id, address, learner }) => ({ id, address, learner }));
    this.steps.push(step);
    this.voters.push(this.members.filter(({ learner }) => !learner).length);
    if (cut === "response")
      throw new PlacementError("cut off", "connectionLost", "unknown", undefined, undefined);
    return { members: this.members, index: 1n, joint: false };
  }
}

interface Case {
  readonly what: string;
  readonly group: () => Group;
  readonly address: string;
  readonly steps: readonly Step[];
  /** The minimum number of voters during the replacement. */
  readonly least: number;
}

const CASES: readonly Case[] = [
  {
    what: "a follower",
    group: () => new Group(1n),
    address: addressOf(4n),
    steps: ["addLearner", "promote", "remove"],
    least: 3,
  },
  {
    what: "a member that is down",
    group: () => new Group(1n, [3n]),
    address: addressOf(4n),
    steps: ["addLearner", "promote", "remove"],
    least: 3,
  },
  {
    what: "the leader",
    group: () => new Group(3n),
    address: addressOf(4n),
    steps: ["addLearner", "promote", "transfer", "remove"],
    least: 3,
  },
  {
    what: "a member whose address the new node reuses",
    group: () => new Group(1n, [3n]),
    address: addressOf(3n),
    steps: ["changeMembership", "promote"],
    least: 2,
  },
];

const ENDPOINTS = [1n, 2n].map(addressOf);

async function replace(group: Group, address: string, more: { newId?: bigint; waitMs?: number } = {}) {
  const printed: string[] = [];
  const { newId = 4n, waitMs = 0 } = more;
  const [response] = await Promise.all([
    replaceMember(
      group,
      ENDPOINTS,
      { oldId: 3n, newId, address, waitMs },
      { done: (step) => void printed.push(step), waiting: (what) => void printed.push(`waiting: ${what}`) },
    ),
    vi.runAllTimersAsync(),
  ]);
  expect(response).toMatchObject({ members: group.members, index: 1n, joint: false });
  return printed;
}

describe.each(CASES)("replacing $what", ({ group: newGroup, address, steps, least }) => {
  const wanted = [voter(1n), voter(2n), { id: 4n, address, learner: false }];

  test("takes and reports the expected steps, and keeps enough voters", async () => {
    const group = newGroup();
    const printed = await replace(group, address);
    expect(group.members).toEqual(wanted);
    expect(group.steps).toEqual(steps);
    expect(printed).toHaveLength(steps.length);
    expect(Math.min(...group.voters)).toBe(least);
    expect(await replace(group, address)).toEqual([
      "node 3 is not a member: it was removed before, or the id is wrong",
    ]);
    expect(group.steps).toEqual(steps);
  });

  test.each<Cut>(["request", "response"])("a rerun completes it after any %s is lost", async (at) => {
    const nothingChanged = { exitStatus: ExitStatus.unavailable };
    const hasStarted = {
      exitStatus: ExitStatus.failed,
      message: expect.stringMatching(/repeat this command/),
    };
    const isInDoubt = { exitStatus: ExitStatus.outcomeUnknown };
    for (const step of steps.keys()) {
      const group = newGroup();
      group.cut = { step, at };
      const error = toCommandError(await replace(group, address).catch((thrown) => thrown));
      expect(error).toMatchObject(at === "response" ? isInDoubt : step === 0 ? nothingChanged : hasStarted);
      group.cut = undefined;
      await replace(group, address);
      expect(group.members, steps[step]).toEqual(wanted);
      expect(group.steps).toEqual(steps);
      expect(Math.min(...group.voters)).toBe(least);
    }
  });

  test("keeps the old member while the new one lags, and explains how to continue", async () => {
    const group = newGroup();
    group.lag = 1;
    await expect(replace(group, address)).rejects.toMatchObject({
      reason: "learnerLags",
      message: expect.stringMatching(/it lags.*nothing was removed: repeat this command/),
    });
    expect(group.steps).toEqual(steps.slice(0, 1));
    await replace(group, address);
    expect(group.members).toEqual(wanted);
  });
});

test("retries a lagging member every 250 ms until the timeout", async () => {
  const group = new Group(1n);
  group.lag = 100;
  const promote = vi.spyOn(group, "promote");
  await expect(replace(group, addressOf(4n), { waitMs: 1_000 })).rejects.toMatchObject({
    exitStatus: ExitStatus.failed,
    reason: "learnerLags",
    message: expect.stringContaining("node 4 did not catch up within 1000 ms"),
  });
  expect([promote.mock.calls.length, performance.now()]).toEqual([5, 1_000]);
});

test("treats different spellings of an address as equal", async () => {
  const group = new Group(1n, [3n]);
  await replace(group, "H:03");
  await replace(group, "h:3");
  expect(group.steps).toEqual(["changeMembership", "promote"]);
});

test("keeps an unrelated learner when the new node takes the old one's address", async () => {
  const group = new Group(1n, [3n]);
  const learner = { ...voter(5n), learner: true };
  group.members = [...group.members, learner];
  await replace(group, addressOf(3n));
  expect(group.members).toEqual([voter(1n), voter(2n), learner, { ...voter(3n), id: 4n }]);
});

test("transfers leadership if the old member has become the leader meanwhile", async () => {
  const group = new Group(1n);
  group.lag = 1;
  setTimeout(() => {
    group.leaderId = 3n;
  }, 100);
  expect(await replace(group, addressOf(4n), { waitMs: 1_000 })).toEqual([
    "node 4 is added as a learner at h:4",
    "waiting: it lags",
    "node 4 has caught up and is a voter",
    "leadership was transferred from node 3 to node 1",
    "node 3 is removed: stop it, and never start it again",
  ]);
});

describe("leader discovery", () => {
  const [down, denied] = [refusal("it is down", "unreachable"), refusal("no", "permissionDenied")];
  const follower = create(MetricsResponseSchema, { role: Role.FOLLOWER });
  type Reply = PlacementError | MetricsResponse;

  test.each<[string, readonly Reply[], string, number]>([
    ["after ten seconds if there is no leader", [follower, follower], "noLeader", 10_000],
    [
      "after ten seconds if one node is down and the other knows no leader",
      [down, follower],
      "noLeader",
      10_000,
    ],
    ["after ten seconds if no node responds", [down, down], "unreachable", 10_000],
    [
      "after ten seconds if one node denies access and the other is down",
      [down, denied],
      "unreachable",
      10_000,
    ],
    [
      "after ten seconds if one node denies access and the other knows no leader",
      [denied, follower],
      "noLeader",
      10_000,
    ],
    ["at once if all nodes deny access", [denied, denied], "permissionDenied", 0],
  ])("fails %s", async (_, responses, reason, afterMs) => {
    const group = new Group(1n);
    const metrics = vi.spyOn(group, "metrics").mockImplementation(async (endpoint) => {
      const response = responses[ENDPOINTS.indexOf(endpoint)] ?? down;
      if (response instanceof PlacementError) throw response;
      return response;
    });
    await expect(replace(group, addressOf(4n))).rejects.toMatchObject({ reason, outcome: "notApplied" });
    expect(performance.now()).toBe(afterMs);
    expect(metrics).toHaveBeenLastCalledWith("h:2", { deadlineMs: 2_000 });
  });

  test("does not blame nodes that have since recovered", async () => {
    const group = new Group(1n);
    vi.spyOn(group, "metrics")
      .mockResolvedValue(follower)
      .mockRejectedValueOnce(down)
      .mockRejectedValueOnce(down);
    await expect(replace(group, addressOf(4n))).rejects.toThrow("no leader was found through h:1, h:2");
  });

  test("says that it needs the address of a leader that only its followers reach", async () => {
    const group = new Group(3n, [3n]);
    await expect(replace(group, addressOf(4n))).rejects.toThrow(/at h:3 .*needs the members' own addresses/);
    expect(group.steps).toEqual([]);
  });

  test.each([1n, 2n])("ignores node %d as a stale leader", async (deposedId) => {
    const group = new Group(3n - deposedId);
    await group.addLearner(4n, addressOf(4n));
    group.deposedId = deposedId;
    await replace(group, addressOf(4n));
    expect(group.steps).toEqual(["addLearner", "promote", "remove"]);
  });
});

test("ignores a stale leader and waits out a brief period without a leader", async () => {
  const group = new Group(1n);
  group.deposedId = 2n;
  group.cut = { step: 1, at: "request" };
  await expect(replace(group, addressOf(4n))).rejects.toThrow("repeat this command");
  group.cut = undefined;
  group.leaderless = ENDPOINTS.length;
  await replace(group, addressOf(4n));
  expect(group.steps).toEqual(["addLearner", "promote", "remove"]);
});

test("rejects an invalid replacement without changing anything", async () => {
  const group = new Group(1n);
  await expect(replace(group, addressOf(4n), { newId: 2n })).rejects.toThrow(
    /node 2 is already a member, at h:2/,
  );
  await expect(replace(group, addressOf(3n), { newId: 3n })).rejects.toMatchObject({
    exitStatus: ExitStatus.usage,
    message: expect.stringContaining("node 3 cannot be replaced by itself"),
  });
  group.members = group.members.filter(({ id }) => id !== 3n);
  await expect(replace(group, addressOf(4n))).rejects.toThrow(/node 3 is not a member/);
  expect(group.steps).toEqual([]);
});
