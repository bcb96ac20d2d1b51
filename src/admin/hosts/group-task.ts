// Carries out the change of one group. Every step starts from the leader's current members, so it is safe to repeat, and the
// leader refuses any step that would cost the group its majority.

import { setTimeout as sleep } from "node:timers/promises";
import { type Client, Code, ConnectError, createClient } from "@connectrpc/connect";
import { type MembershipResponse, RaftAdminService } from "../../gen/raftnode/admin_pb.js";
import { RaftMetricsService, Role } from "../../gen/raftnode/metrics_pb.js";
import { errorDetail } from "../../protocol/connect-errors.js";
import { groupDialer } from "../../protocol/group-dialer.js";
import type { GroupId, NodeId } from "../../raft/core/types.js";
import type { PeerDialer } from "../../rpc/dialing/peer-dialer.js";
import { type GroupMembers, type MemberAdmin, promoteWhenReady, replaceMember } from "../replace-member.js";
import type { PlannedChange } from "./operation-plan.js";
import type { ReplicaMove } from "./planner.js";
import type { ProcessClient } from "./process-client.js";

export interface TaskContext {
  readonly dialer: PeerDialer;
  readonly processes: Pick<ProcessClient, "addressOf" | "requireUp" | "deleteReplica" | "isDeleted">;
  readonly deadlineMs: number;
  readonly waitMs: number;
  readonly signal: AbortSignal;
}

const RETRY_MS = 250;
/** The attempts span more time than an election takes. */
const MAX_ATTEMPTS = 40;
const FINAL_CODES: ReadonlySet<Code> = new Set([
  Code.InvalidArgument,
  Code.Unauthenticated,
  Code.PermissionDenied,
]);

export async function runTask(task: PlannedChange, context: TaskContext): Promise<void> {
  const { processes } = context;
  const admin = new GroupAdmin(
    task.group,
    task.replicas.map((id) => processes.addressOf(id)),
    context,
  );
  const deleteData = (id: NodeId): Promise<void> =>
    retry(admin, context, async () => {
      const { members, index } = (await admin.leader()).membership;
      if (members.every((member) => member.id !== id)) await processes.deleteReplica(id, task.group, index);
    });
  const { update, initial, empty = [] } = task;
  for (const id of empty) await processes.deleteReplica(id, task.group, 0n);
  if (initial !== undefined) await retry(admin, context, () => admin.initialize(initial));
  if (update !== undefined)
    await retry(admin, context, () => admin.updateAddress(update.id, update.address, update.force));
  for (const id of task.leftovers) await deleteData(id);
  for (const move of task.moves) {
    await retry(admin, context, () => runMove(admin, move, context));
    if (move.from !== 0n && task.group !== 0n) await deleteData(move.from);
  }
}

async function runMove(
  admin: MemberAdmin,
  { from, to, learner }: ReplicaMove,
  context: TaskContext,
): Promise<unknown> {
  const { processes, waitMs, signal } = context;
  const { members } = (await admin.leader()).membership;
  const others = members.filter(({ id }) => id !== from);
  const hasLeft = others.length === members.length;
  if (to === 0n) return hasLeft || admin.remove(from);
  const waiting = (): void => {
    signal.throwIfAborted();
    processes.requireUp(to);
  };
  waiting();
  const successor = members.find(({ id }) => id === to);
  const address = successor?.address ?? processes.addressOf(to);
  if (from !== 0n && !learner)
    return replaceMember(admin, { oldId: from, newId: to, address, waitMs }, { done: () => {}, waiting });
  if (!hasLeft)
    return admin.changeMembership([...others.filter(({ id }) => id !== to), { id: to, address, learner }]);
  if (successor === undefined) await admin.addLearner(to, address);
  return (
    learner || successor?.learner === false || promoteWhenReady(admin, { newId: to, waitMs }, { waiting })
  );
}

/** Repeats a step whose call has failed, for example during an election or while another change is pending. */
async function retry<T>(
  admin: GroupAdmin,
  { signal, processes }: TaskContext,
  step: () => Promise<T>,
): Promise<T> {
  for (let attempt = 1; ; attempt += 1) {
    signal.throwIfAborted();
    try {
      return await step();
    } catch (error) {
      if (!(error instanceof ConnectError) || FINAL_CODES.has(error.code) || attempt === MAX_ATTEMPTS)
        throw error;
      if (processes.isDeleted(admin.group)) throw error;
    }
    admin.forgetLeader();
    await sleep(RETRY_MS);
  }
}

type Leader = Awaited<ReturnType<MemberAdmin["leader"]>>;

/** Sends the calls of one group to its last known leader. */
class GroupAdmin implements MemberAdmin {
  readonly #dialer: PeerDialer;
  readonly #call: { readonly timeoutMs: number };
  /** The leader's address first. */
  #addresses: readonly string[];
  /** The index of the newest membership seen. A deposed or new leader may still report an older one. */
  #index = 0n;
  /** Kept up to date from the responses, until a call fails. */
  #leader: Leader | undefined;

  constructor(
    readonly group: GroupId,
    addresses: readonly string[],
    { dialer, deadlineMs }: TaskContext,
  ) {
    this.#dialer = groupDialer(dialer, group);
    this.#call = { timeoutMs: deadlineMs };
    this.#addresses = addresses;
  }

  async leader(): Promise<Leader> {
    this.#leader ??= await this.#findLeader();
    return this.#leader;
  }

  forgetLeader(): void {
    this.#leader = undefined;
  }

  async #findLeader(): Promise<Leader> {
    let failure: unknown;
    // The loop also visits the leaders that the responses name.
    const candidates = new Set(this.#addresses);
    for (const address of candidates) {
      try {
        const client = createClient(RaftMetricsService, this.#dialer.dial(address));
        const { id, role, leaderId, membership } = await client.metrics({}, this.#call);
        if (role === Role.LEADER && membership !== undefined && membership.index >= this.#index) {
          this.#addresses = [...new Set([address, ...candidates])];
          this.#index = membership.index;
          return { id, membership };
        }
        const named = membership?.members.find((member) => member.id === leaderId);
        if (named !== undefined) candidates.add(named.address);
      } catch (error) {
        failure = error;
      }
    }
    const isDenied = failure instanceof ConnectError && FINAL_CODES.has(failure.code);
    throw isDenied ? failure : new ConnectError("there is no leader", Code.Unavailable);
  }

  async initialize(members: NonNullable<PlannedChange["initial"]>): Promise<void> {
    await this.#client.initialize({ members: [...members] }, this.#call);
  }

  addLearner(nodeId: NodeId, address: string): Promise<GroupMembers> {
    return this.#changed(this.#client.addLearner({ nodeId, address }, this.#call));
  }

  changeMembership(members: GroupMembers["members"]): Promise<GroupMembers> {
    return this.#changed(this.#client.changeMembership({ members: [...members] }, this.#call));
  }

  promote(nodeId: NodeId): Promise<GroupMembers> {
    return this.#changed(this.#client.promoteLearner({ nodeId }, this.#call));
  }

  remove(nodeId: NodeId): Promise<GroupMembers> {
    return this.#changed(this.#client.removeNode({ nodeId }, this.#call));
  }

  async updateAddress(nodeId: NodeId, address: string, force = false): Promise<GroupMembers> {
    await this.leader();
    return this.#changed(this.#client.updateAddress({ nodeId, address, force }, this.#call));
  }

  async transfer(): Promise<NodeId> {
    const { leaderId } = await this.#client.transferLeader({}, this.#call);
    const { membership } = await this.leader();
    this.#adopt(leaderId, membership);
    return leaderId;
  }

  refusalOf(error: unknown): string | undefined {
    return errorDetail(error)?.reason === "membershipRefused"
      ? ConnectError.from(error).rawMessage
      : undefined;
  }

  get #client(): Client<typeof RaftAdminService> {
    return createClient(RaftAdminService, this.#dialer.dial(this.#addresses[0] ?? ""));
  }

  async #changed(response: Promise<MembershipResponse>): Promise<GroupMembers> {
    const { membership = { members: [], index: 0n, joint: false } } = await response;
    this.#adopt((await this.leader()).id, membership);
    return membership;
  }

  #adopt(id: NodeId, membership: GroupMembers): void {
    const address = membership.members.find((member) => member.id === id)?.address;
    const others = membership.members.map((member) => member.address);
    // The addresses in use may differ from those in the membership, for example after a process has moved.
    const first = id === this.#leader?.id || address === undefined ? [] : [address];
    this.#addresses = [...new Set([...first, ...this.#addresses, ...others])];
    if (membership.index > this.#index) this.#index = membership.index;
    this.#leader = address === undefined ? undefined : { id, membership };
  }
}
