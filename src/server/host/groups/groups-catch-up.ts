// Tracks whether a restarted process has caught up in all its groups, including those that were created while it was down. A
// rolling restart must not stop the next process before then.

import { Code, ConnectError, createClient } from "@connectrpc/connect";
import { RaftHostService } from "../../../gen/raftnode/host_pb.js";
import type { GroupId } from "../../../raft/core/types.js";
import type { StateMachine } from "../../../raft/runtime/ports/state-machine.js";
import type { RaftNode } from "../../../raft/runtime/raft-node.js";
import type { GroupQueue } from "../../../raft/shared/group-queue.js";
import type { Clock } from "../../../util/clock.js";
import { endsWithin } from "../../../util/delay.js";
import type { HostProcess } from "../../process/host-process.js";
import type { MemberList } from "../../process/node-options.js";
import { CatchUp } from "../../services/monitoring/readiness.js";
import type { HostedGroups } from "./hosted-groups.js";

/** How long to wait for groups from which no leader is heard, once others have stopped arriving. They may never get one. */
const LEADER_GRACE_MS = 10_000;
/** Probes time out after a second by default. */
const MAX_WAIT_MS = 500;
/** How long the other processes' response is used. It lists all their groups, which is too much for every probe. */
const EXPECTED_FOR_MS = 5_000;
const CALL = { timeoutMs: 2_000 };

export class GroupsCatchUp<M extends StateMachine> {
  #isDone = false;
  readonly #caughtUp = new WeakSet<RaftNode>();
  readonly #checks = new Map<RaftNode, Promise<void>>();
  #expected: (ExpectedGroups & { readonly atMs: number }) | undefined;
  #asking: Promise<void> | undefined;
  /** The fewest expected groups that have been absent, and since when. */
  #fewestAbsent: { readonly count: number; readonly sinceMs: number } | undefined;

  constructor(
    private readonly groups: Pick<HostedGroups<M>, "find" | "isDeleted" | "list" | "openForMs">,
    private readonly queue: Pick<GroupQueue, "emptyForMs" | "run">,
    private readonly clock: Clock,
    private readonly askPeers: () => Promise<ExpectedGroups>,
  ) {}

  /**
   * Counts the groups that have yet to catch up, within a second. Returns undefined while it waits for the other processes to name
   * them. Once the count reaches zero, new groups are not checked.
   */
  async countMissing(): Promise<number | undefined> {
    const { openForMs } = this.groups;
    if (this.#isDone || openForMs === undefined) return 0;
    const checks = this.#unconfirmed()
      .filter(hasLeader)
      .map((node) => this.#check(node));
    await endsWithin(this.clock, MAX_WAIT_MS, Promise.all([...checks, this.#refreshExpected()]));
    const isEarly = Math.min(openForMs, this.queue.emptyForMs("catchUp")) < LEADER_GRACE_MS;
    const behind = this.#unconfirmed().filter((node) => isEarly || hasLeader(node)).length;
    const absent = this.#countAbsent(behind > 0);
    if (absent === undefined) return behind > 0 ? behind : undefined;
    this.#isDone ||= behind + absent === 0;
    return behind + absent;
  }

  #unconfirmed(): readonly RaftNode[] {
    return this.groups.list().flatMap(({ state, open }) => {
      const node = open?.started.node;
      // A replica that takes no entries cannot catch up, and must not keep clients from the other groups.
      const canCatchUp = state === "running" && node?.isMember === true && !node.internals.isLogBlocked;
      return canCatchUp && !this.#caughtUp.has(node) ? node : [];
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

  #refreshExpected(): Promise<void> | undefined {
    const expected = this.#expected;
    if (expected !== undefined && this.clock.nowMs() - expected.atMs < EXPECTED_FOR_MS) return undefined;
    this.#asking ??= this.askPeers().then((response) => {
      this.#expected = { ...response, atMs: this.clock.nowMs() };
      this.#asking = undefined;
    });
    return this.#asking;
  }

  /**
   * Counts the expected groups that have yet to arrive. Returns undefined if there may be more than it knows of.
   * @param isBehind whether other groups are catching up, for which the leaders of these may wait
   */
  #countAbsent(isBehind: boolean): number | undefined {
    if (this.#expected === undefined) return undefined;
    const { ids, isComplete } = this.#expected;
    const absent = [...ids].filter((id) => this.#isAbsent(id));
    const nowMs = this.clock.nowMs();
    if (isBehind || this.#fewestAbsent === undefined || absent.length < this.#fewestAbsent.count)
      this.#fewestAbsent = { count: absent.length, sinceMs: nowMs };
    if (nowMs - this.#fewestAbsent.sinceMs < LEADER_GRACE_MS)
      return isComplete || absent.length > 0 ? absent.length : undefined;
    // A large snapshot may take longer.
    return absent.filter((id) => this.groups.find(id)?.open?.started.node.leaderId !== undefined).length;
  }

  /** Whether this process has no replica of the group yet, or one that still waits for its first snapshot. */
  #isAbsent(id: GroupId): boolean {
    const group = this.groups.find(id);
    if (group?.state === "failed" || this.groups.isDeleted(id)) return false;
    return (group?.open?.started.node.membership.voters.length ?? 0) === 0;
  }
}

function hasLeader({ leaderId }: RaftNode): boolean {
  return leaderId !== undefined;
}

/** Asks the other processes which groups have this one as a member. Its own folder lacks those that were created while it was down. */
interface ExpectedGroups {
  readonly ids: ReadonlySet<GroupId>;
  /** False if a process that is alive has not responded. */
  readonly isComplete: boolean;
}

/** Never rejects. Leaves out the groups whose replica was deleted here, because it does not return by itself. */
export async function askForExpectedGroups(host: HostProcess, peers: MemberList): Promise<ExpectedGroups> {
  const { dialer, logs, network, options } = host;
  const ids = new Set<GroupId>();
  const ask = async ({ id: peer, address }: MemberList[number]): Promise<boolean> => {
    try {
      const client = createClient(RaftHostService, dialer.dial(address));
      let fromId = 0n;
      do {
        const { groups, nextId } = await client.groups({ fromId }, CALL);
        for (const { id, processId, voters, learners } of groups) {
          const isMember = processId === peer && [...voters, ...learners].includes(options.id);
          if (isMember && !logs.isRemoved(id)) ids.add(id);
        }
        fromId = nextId > fromId ? nextId : 0n;
      } while (fromId !== 0n);
      return true;
    } catch (error) {
      const hasOneGroup = ConnectError.from(error).code === Code.Unimplemented;
      return hasOneGroup || !network.transport.liveness.isAlive(peer);
    }
  };
  const results = await Promise.all(peers.map(ask));
  return { ids, isComplete: results.every(Boolean) };
}
