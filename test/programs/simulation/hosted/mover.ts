// Moves the replicas of a group between a fixed set of machines, one step at a time, and splits the group.

import { isJoint, isMember, type Membership } from "../../../../src/raft/runtime/membership/membership.js";
import type { MembershipChange } from "../../../../src/raft/runtime/membership/membership-change.js";
import type { Random } from "../../../../src/testing/time/random.js";
import type { Trace } from "../../../../src/testing/time/trace.js";
import { type CallWorld, callHost } from "../calls.js";
import { addressOf, type Host } from "../host.js";
import type { Swarm } from "../swarm.js";
import { SPLIT_COMMAND } from "./replica.js";

export interface MoverWorld extends CallWorld {
  readonly trace: Trace;
  readonly swarm: Swarm;
  readonly hosts: () => readonly Host[];
  readonly leader: () => Host | undefined;
  readonly count: (what: string) => void;
}

const DEADLINE_MS = 1_000;
const MAX_PAUSE_MS = 1_000;
const POLL_MS = 20;

export class Mover {
  constructor(
    private readonly world: MoverWorld,
    private readonly random: Random,
  ) {}

  split(): boolean {
    const { world, random } = this;
    const leader = world.leader();
    if (leader?.replica === undefined || leader.replica.groupId >= world.swarm.groups) return false;
    // Most splits should happen after the group has moved.
    if (random.chance(0.3)) return false;
    void callHost(world, random, leader, DEADLINE_MS, ({ node }) => node.propose(SPLIT_COMMAND));
    return true;
  }

  async moveUntil(isStopped: () => boolean): Promise<void> {
    const { world, random } = this;
    for (;;) {
      await world.scheduler.sleep(random.skewed(1, MAX_PAUSE_MS));
      if (isStopped()) return;
      const leader = world.leader();
      const before = leader?.up?.node.membership;
      if (leader === undefined || before === undefined || isJoint(before) || before.voters.length === 0)
        continue;
      const change = this.#nextChange(before);
      world.trace.add(
        "mover",
        `asks node ${leader.id}: ${change.map(({ type, id }) => `${type} ${id}`).join(", ")}`,
      );
      const response = await callHost(world, random, leader, 2 * DEADLINE_MS, ({ node }) =>
        node.changeMembership(change, { deadlineMs: DEADLINE_MS }),
      );
      if (response.kind !== "ok") continue;
      for (const { type, id } of change) {
        const host = world.hosts().find((each) => each.id === id);
        if (type === "addLearner" && host?.replica?.tombstone !== undefined) world.count("returned");
        // Some removed replicas stay, as they do if the program has not called `removeGroup` yet.
        if (type === "remove" && host !== undefined && random.chance(0.85)) await this.#delete(host);
      }
    }
  }

  #nextChange(membership: Membership): MembershipChange {
    const { voters, learners } = membership;
    const removal = { type: "remove", id: this.random.pick(voters) } as const;
    const [learner] = learners;
    if (learner !== undefined) {
      if (this.random.chance(0.1)) return [{ type: "remove", id: learner }];
      const promotion = { type: "promote", id: learner } as const;
      return this.random.chance(0.3) ? [promotion, removal] : [promotion];
    }
    const others = this.world.hosts().filter(({ id }) => !isMember(membership, id));
    if (voters.length > this.world.swarm.voters || others.length === 0) return [removal];
    const { id } = this.random.pick(others);
    return [{ type: "addLearner", id, address: addressOf(id) }];
  }

  /** Resolves when the replica is deleted or its process has ended. The machine is not added again until then. */
  async #delete({ id, replica }: Host): Promise<void> {
    const { scheduler, trace, count } = this.world;
    const process = replica?.hosted.process;
    if (replica === undefined || process === undefined) return;
    let isDeleted = false;
    scheduler.soon(process, () => {
      void replica.hosted.removeGroup(replica.groupId).then(() => {
        isDeleted = true;
        trace.add("mover", `has deleted group ${replica.groupId} on node ${id}`);
        count("moved");
      });
    });
    while (!isDeleted && process.alive) await scheduler.sleep(POLL_MS);
  }
}
