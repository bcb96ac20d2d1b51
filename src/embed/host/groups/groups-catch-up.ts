// Tracks whether a restarted process has caught up in all its groups. A rolling restart must not stop the next process before
// then.

import type { StateMachine } from "../../../node/ports.js";
import type { RaftNode } from "../../../node/raft-node.js";
import { CatchUp } from "../../../services/monitoring/readiness.js";
import type { HostedGroups } from "./hosted-groups.js";

/** How long after startup to wait for a group without a leader. The group may have lost its majority permanently. */
const LEADER_GRACE_MS = 10_000;

export class GroupsCatchUp<M extends StateMachine> {
  #isDone = false;
  readonly #catchUps = new WeakMap<RaftNode, CatchUp>();

  constructor(private readonly groups: Pick<HostedGroups<M>, "list" | "openForMs">) {}

  /** Counts the groups that have yet to catch up, within a second. Once the count reaches zero, new groups are not checked. */
  async countMissing(): Promise<number> {
    const { openForMs } = this.groups;
    if (this.#isDone || openForMs === undefined) return 0;
    const isEarly = openForMs < LEADER_GRACE_MS;
    const looks = this.groups.list().map(async ({ state, open }) => {
      const node = open?.started.node;
      if (state !== "running" || node?.isMember !== true) return true;
      const hasLeader = node.leaderId !== undefined;
      return (await this.#catchUpOf(node).check(hasLeader)) || !(hasLeader || isEarly);
    });
    const missing = (await Promise.all(looks)).filter((hasCaughtUp) => !hasCaughtUp).length;
    this.#isDone = missing === 0;
    return missing;
  }

  #catchUpOf(node: RaftNode): CatchUp {
    const catchUp = this.#catchUps.get(node) ?? new CatchUp(node);
    this.#catchUps.set(node, catchUp);
    return catchUp;
  }
}
