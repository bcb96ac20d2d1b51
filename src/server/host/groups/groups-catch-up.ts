// Tracks whether a restarted process has caught up in all its groups. A rolling restart must not stop the next process before
// then.

import type { Clock, StateMachine } from "../../../raft/runtime/ports.js";
import type { RaftNode } from "../../../raft/runtime/raft-node.js";
import type { GroupQueue } from "../../../raft/shared/group-queue.js";
import { endsWithin } from "../../../util/delay.js";
import { CatchUp } from "../../services/monitoring/readiness.js";
import type { HostedGroups } from "./hosted-groups.js";

/** How long to wait for a group without a leader, once all have had their turn. The group may have lost its majority permanently. */
const LEADER_GRACE_MS = 10_000;
/** Probes time out after a second by default. */
const MAX_WAIT_MS = 500;

export class GroupsCatchUp<M extends StateMachine> {
  #isDone = false;
  readonly #caughtUp = new WeakSet<RaftNode>();
  readonly #checks = new Map<RaftNode, Promise<void>>();

  constructor(
    private readonly groups: Pick<HostedGroups<M>, "list" | "openForMs">,
    private readonly queue: Pick<GroupQueue, "emptyForMs" | "run">,
    private readonly clock: Clock,
  ) {}

  /** Counts the groups that have yet to catch up, within a second. Once the count reaches zero, new groups are not checked. */
  async countMissing(): Promise<number> {
    const { openForMs } = this.groups;
    if (this.#isDone || openForMs === undefined) return 0;
    const checks = this.#unconfirmed()
      .filter(hasLeader)
      .map((node) => this.#check(node));
    await endsWithin(this.clock, MAX_WAIT_MS, Promise.all(checks));
    const isEarly = Math.min(openForMs, this.queue.emptyForMs("catchUp")) < LEADER_GRACE_MS;
    const missing = this.#unconfirmed().filter((node) => isEarly || hasLeader(node)).length;
    this.#isDone ||= missing === 0;
    return missing;
  }

  #unconfirmed(): readonly RaftNode[] {
    return this.groups.list().flatMap(({ state, open }) => {
      const node = open?.started.node;
      return state === "running" && node?.isMember === true && !this.#caughtUp.has(node) ? node : [];
    });
  }

  /** A check goes on after the probe that began it has ended. */
  #check(node: RaftNode): Promise<void> {
    const check =
      this.#checks.get(node) ??
      this.queue.run("routine", async () => {
        if (await new CatchUp(node).check(hasLeader(node))) this.#caughtUp.add(node);
        this.#checks.delete(node);
      });
    this.#checks.set(node, check);
    return check;
  }
}

function hasLeader({ leaderId }: RaftNode): boolean {
  return leaderId !== undefined;
}
