// The cluster's operator: adds, promotes, removes and replaces members, transfers leadership, and repairs a group after a machine
// is lost.

import { StorageError } from "../../../src/raft/core/errors.js";
import { RaftNodeError } from "../../../src/raft/runtime/errors.js";
import {
  isJoint,
  isMember,
  isVoter,
  type Membership,
  memberIds,
} from "../../../src/raft/runtime/membership/membership.js";
import type { MembershipChange } from "../../../src/raft/runtime/membership/membership-change.js";
import type { RaftNode } from "../../../src/raft/runtime/raft-node.js";
import { encodeAllowFormat, encodeCompact } from "../../../src/store/kv/commands/kv-command.js";
import { hasFeature, NEWEST_COMMAND_FORMAT } from "../../../src/store/kv/kv-formats.js";
import type { Random } from "../../../src/testing/time/random.js";
import type { Scheduler } from "../../../src/testing/time/scheduler.js";
import type { Trace } from "../../../src/testing/time/trace.js";
import { tookEffect } from "./effects.js";
import { addressOf, type Host } from "./host.js";

const MAX_MEMBERS = 6;
const CHANGE_MS = 2_000;

export interface OperatorWorld {
  readonly violated: (invariant: string, what: string) => void;
  readonly scheduler: Scheduler;
  readonly trace: Trace;
  readonly hosts: () => readonly Host[];
  /** Starts a new, empty machine. */
  readonly addHost: () => Host;
}

export class Operator {
  #changing = 0;

  constructor(
    private readonly world: OperatorWorld,
    private readonly random: Random,
  ) {}

  /** Whether a recently requested membership change may still take effect. */
  get isChanging(): boolean {
    return this.#changing > 0;
  }

  /** Several nodes may believe that they lead. Returns the one with the highest term. */
  leader(): Host | undefined {
    const leaders = this.world
      .hosts()
      .filter(({ up, process }) => up?.node.isLeader === true && process?.frozen !== true);
    return leaders.sort((a, b) =>
      Number((b.up?.node.status().term ?? 0n) - (a.up?.node.status().term ?? 0n)),
    )[0];
  }

  /** Submits a random membership change. */
  changeSomething(): void {
    const leader = this.leader();
    const membership = leader?.up?.node.membership;
    if (leader === undefined || membership === undefined || isJoint(membership)) return;
    // The leader's membership comes from a snapshot that its state machine is still restoring.
    if (membership.voters.length === 0) return;
    const change = this.#drawChange(membership);
    if (change !== undefined) this.#submit(leader, change, this.random.chance(0.2));
  }

  transfer(): void {
    const leader = this.leader();
    const voters = leader?.up?.node.membership.voters ?? [];
    if (leader === undefined || voters.length === 0) return;
    const to = this.random.pick(voters);
    const asked = this.random.chance(0.7) ? leader : this.random.pick(this.world.hosts());
    this.#run(asked, `transfer to ${to}`, async (node) => {
      await node.transferLeadership(to, { deadlineMs: 1_000 });
      if (to !== leader.id) tookEffect("transfer");
    });
  }

  transferTo(leader: Host, to: bigint): void {
    this.#run(leader, `transfer to ${to}`, (node) => node.transferLeadership(to, { deadlineMs: 1_000 }));
  }

  /** Replaces a voter with a new machine in one joint change. */
  replace(leader: Host, voter: bigint): Host {
    const host = this.#spare();
    this.#submit(
      leader,
      [
        { type: "remove", id: voter },
        { type: "addVoter", id: host.id, address: addressOf(host.id) },
      ],
      true,
    );
    return host;
  }

  addVoter(leader: Host): Host {
    const host = this.world.addHost();
    this.#submit(leader, [{ type: "addVoter", id: host.id, address: addressOf(host.id) }], true);
    return host;
  }

  /** Enables the newest format after a random delay. Retries, because a proposal may be lost when the leader changes. */
  async useNewestFormat(withinMs: number): Promise<void> {
    const { scheduler } = this.world;
    await scheduler.sleep(this.random.between(0, withinMs));
    for (;;) {
      const leader = this.leader();
      if (leader?.up?.machine.commandFormats.allowed === NEWEST_COMMAND_FORMAT)
        return tookEffect("newest format");
      const command = encodeAllowFormat(NEWEST_COMMAND_FORMAT);
      if (leader !== undefined) this.#run(leader, "use the newest format", (node) => node.propose(command));
      await scheduler.sleep(1_000);
    }
  }

  requestSnapshot(): void {
    const followers = this.world.hosts().filter(({ up }) => up !== undefined && !up.node.isLeader);
    if (followers.length === 0) return;
    this.#run(this.random.pick(followers), "request a snapshot", (node) =>
      node.requestSnapshot().then(() => tookEffect("requested snapshot")),
    );
  }

  /** Takes a snapshot or compacts the log on a random node. A leader also compacts the history. */
  snapshotOrCompact(): void {
    const host = this.random.pick(this.world.hosts());
    if (this.random.chance(0.5))
      this.#run(
        host,
        "take a snapshot",
        (node) => node.takeSnapshot({ deadlineMs: 1_000 }).then(() => tookEffect("snapshot on demand")),
        wasOvertaken,
      );
    else
      this.#run(host, "compact the log", (node) =>
        node.compact({ deadlineMs: 1_000 }).then(() => tookEffect("compaction on demand")),
      );
    const { machine, node } = host.up ?? {};
    if (
      node?.isLeader !== true ||
      machine === undefined ||
      !hasFeature(machine.commandFormats.allowed, "compactions")
    )
      return;
    const command = encodeCompact((machine.history.floor + machine.revision) / 2n);
    this.#run(host, "compact the history", (leader) => leader.propose(command));
  }

  /** Takes the next step towards a group without lost machines. Returns true if there is nothing left to do. */
  repair(): boolean {
    const leader = this.leader();
    const membership = leader?.up?.node.membership;
    if (leader === undefined || membership === undefined || isJoint(membership)) return false;
    if (membership.voters.length === 0) return false;
    const lost = this.world.hosts().filter((host) => host.isLost && isMember(membership, host.id));
    const gone = memberIds(membership).filter((id) => !this.world.hosts().some((host) => host.id === id));
    // A node whose data is damaged or missing must first notice that itself.
    const first = lost.find(({ state }) => state === "lost")?.id ?? gone[0];
    if (first === undefined) return lost.length === 0;
    if (this.isChanging) return false;
    const voters = membership.voters.filter((id) => id !== first);
    if (voters.length === 0) return false;
    const change: MembershipChange = [{ type: "remove", id: first }];
    if (!isVoter(membership, first) || membership.voters.length > 3) this.#submit(leader, change, true);
    else this.#submit(leader, [...change, this.#newLearner()], true);
    return false;
  }

  #drawChange(membership: Membership): MembershipChange | undefined {
    const { voters, learners } = membership;
    const members = memberIds(membership);
    const draw = this.random.float();
    const learner = learners.length === 0 ? undefined : this.random.pick(learners);
    if (draw < 0.3 && learner !== undefined) return [{ type: "promote", id: learner }];
    if (draw < 0.45 && members.length < MAX_MEMBERS) return [this.#newLearner()];
    if (draw < 0.55 && members.length < MAX_MEMBERS) return [this.#newVoter()];
    if (draw < 0.7 && members.length > 2) return [{ type: "remove", id: this.random.pick(members) }];
    if (draw < 0.85 && voters.length > 1)
      return [{ type: "remove", id: this.random.pick(voters) }, this.#newVoter()];
    if (draw < 0.9 && learner !== undefined && voters.length > 1) {
      return [
        { type: "promote", id: learner },
        { type: "remove", id: this.random.pick(voters) },
      ];
    }
    if (draw < 0.94 && voters.length > 2) return [{ type: "demote", id: this.random.pick(voters) }];
    const id = this.random.pick(members);
    return [{ type: "updateAddress", id, address: `moved-${id}-${this.random.int(0, 9)}:7000` }];
  }

  #newLearner(): MembershipChange[number] {
    const { id } = this.#spare();
    return { type: "addLearner", id, address: addressOf(id) };
  }

  #newVoter(): MembershipChange[number] {
    const { id } = this.#spare();
    return { type: "addVoter", id, address: addressOf(id) };
  }

  /** Returns a running machine that has never been a member, or a new one. */
  #spare(): Host {
    const known = this.leader()?.up?.node.membership;
    const waiting = this.world
      .hosts()
      .find(
        ({ up, hasLostData }) =>
          up !== undefined &&
          !hasLostData &&
          up.node.membership.index === 0n &&
          known !== undefined &&
          !isMember(known, up.run.id),
      );
    return waiting ?? this.world.addHost();
  }

  #submit(leader: Host, change: MembershipChange, force: boolean): void {
    const words = change.map((step) => `${step.type} ${step.id}`).join(", ");
    const resigns = change.some(
      ({ type, id }) => id === leader.id && (type === "remove" || type === "demote"),
    );
    const handOver = resigns && this.random.chance(0.5);
    this.#changing += 1;
    this.#run(leader, handOver ? `${words}, with handOver` : words, async (node) => {
      const { voters } = node.membership;
      const membership = await node.changeMembership(change, { deadlineMs: CHANGE_MS, force, handOver });
      // The manual asks only in these cases to keep the old leader running until another node leads.
      const isNeeded =
        resigns && (force || !handOver || !voters.some((id) => membership.voters.includes(id)));
      if (!isNeeded) this.#switchOffRemoved(change);
      for (const { type } of change) tookEffect(type);
      if (change.length > 1) tookEffect("joint change");
      const missing = change.find((step) => !hasHappened(step, membership));
      if (missing === undefined) return;
      const what = `node ${leader.id} reported success, but did not apply ${missing.type} ${missing.id}`;
      this.world.violated("acknowledged membership changes are applied", what);
    });
    this.world.scheduler.after(2 * CHANGE_MS, undefined, () => {
      this.#changing -= 1;
    });
  }

  #switchOffRemoved(change: MembershipChange): void {
    for (const host of this.world.hosts()) {
      // A machine with many groups keeps running for the others.
      if (host.replica !== undefined || host.state === "lost") continue;
      if (change.some(({ type, id }) => type === "remove" && id === host.id))
        host.retire("its removal has succeeded");
    }
  }

  #run(
    host: Host,
    words: string,
    ask: (node: RaftNode) => Promise<unknown>,
    isExpected: (error: unknown) => boolean = () => false,
  ): void {
    const { trace, scheduler } = this.world;
    const { up } = host;
    if (up === undefined) return;
    trace.add("operator", `asks node ${host.id}: ${words}`);
    scheduler.soon(up.process, () => {
      ask(up.node).then(
        () => trace.add("operator", `done: ${words}`),
        (error: unknown) => {
          if (!(error instanceof RaftNodeError) && !isExpected(error) && !host.disk.hasCaused(error))
            throw error;
          trace.add("operator", `${error instanceof RaftNodeError ? error.code : "failed"}: ${words}`);
        },
      );
    });
  }
}

/** `takeSnapshot` asks for a retry while the leader's snapshot is replacing the state. */
function wasOvertaken(error: unknown): boolean {
  return error instanceof StorageError && error.code === "compacted";
}

function hasHappened(step: MembershipChange[number], membership: Membership): boolean {
  const { id } = step;
  switch (step.type) {
    case "remove":
      return !isMember(membership, id);
    case "addLearner":
    case "demote":
      return membership.learners.includes(id);
    case "addVoter":
    case "promote":
      return membership.voters.includes(id);
    case "updateAddress":
      return membership.addresses.get(id) === step.address;
  }
}
