// Skips a committed entry on all replicas of a group, or on none. Every member first promises durably never to apply it, and no
// member skips it before all have promised. A promise is never withdrawn, so any member can finish an interrupted attempt.

import { create } from "@bufbuild/protobuf";
import type { HandlerContext, ServiceImpl } from "@connectrpc/connect";
import {
  EntryStanding,
  RaftAdminService,
  type SkipEntryRequest,
  type SkipEntryResponse,
  SkipEntryResponseSchema,
  type SkipEntryStepRequest,
  type SkipEntryStepResponse,
  SkipEntryStepResponseSchema,
  SkipEntryStepRequest_Step as Step,
} from "../../gen/raftnode/admin_pb.js";
import { type GroupId, type LogIndex, type NodeId, sortedIds } from "../../raft/core/types.js";
import { adviceOf, remedy } from "../../raft/remedies/remedy.js";
import { ServiceError } from "../../raft/routing/errors.js";
import { invalid, RaftNodeError } from "../../raft/runtime/errors.js";
import { type Membership, memberIds } from "../../raft/runtime/membership/membership.js";
import type { PeerDialer } from "../../rpc/dialing/peer-dialer.js";
import { callUnary } from "../../rpc/dialing/unary.js";
import { clientHeadersOf } from "./leader/forwarding.js";
import type { LeaderCalls } from "./leader/leader-calls.js";
import { memberMetrics, queryPeer } from "./query-peer.js";

const STEP_TIMEOUT_MS = 5_000;
const LEADER_TIMEOUT_MS = 1_000;
const MAX_TEXT_LENGTH = 1_024;

export interface SkipAudit {
  /** Describes the command, without its data. */
  readonly command: string;
  /** The name of the caller. */
  readonly by: string;
  readonly reason: string;
  /** Whether a node has asked, instead of an operator. */
  readonly automatic?: boolean;
}

/** One replica's part. */
export interface SkippingReplica {
  standingOf(index: LogIndex): { readonly standing: EntryStanding; readonly command: string };
  /**
   * Whether this replica has certainly never applied the command, and has either exceeded a limit in it or waits at an earlier
   * entry. Default: false.
   */
  cannotApply?(index: LogIndex): boolean;
  /** Resolves when the promise is durable. Does nothing if the replica has begun to apply the entry. */
  promise(index: LogIndex, audit: SkipAudit): Promise<void>;
  /** Does nothing without an earlier promise. */
  skip(index: LogIndex, audit: SkipAudit): Promise<void>;
}

export interface SkipEntryParts {
  readonly groupId: GroupId;
  readonly replica: SkippingReplica;
  readonly node: {
    readonly id: NodeId;
    readonly clusterId: string;
    readonly membership: Membership;
    readonly leaderId?: NodeId | undefined;
    readonly applied?: LogIndex;
    requestSnapshot(): Promise<void>;
  };
  /** Dials this group in other processes. */
  readonly dialer: PeerDialer;
  readonly callerName: (context: HandlerContext) => string;
  readonly identityHeaders: (context: HandlerContext) => Readonly<Record<string, string>>;
}

export function skipEntryCalls(
  calls: Pick<LeaderCalls, "own">,
  parts: SkipEntryParts | undefined,
): Pick<ServiceImpl<typeof RaftAdminService>, "skipEntry" | "skipEntryStep"> {
  return {
    skipEntry: (request, context) =>
      calls.own(context, () => new Skip(parts ?? unsupported(), request, context).run()),
    skipEntryStep: (request, context) =>
      calls.own(context, () => takeStep(parts ?? unsupported(), request, parts?.callerName(context) ?? "")),
  };
}

/** A replica that has requested a snapshot accepts no entries until it arrives, so it must ask only a leader that can send one. */
export async function hasLeaderApplied(
  { node, dialer }: Pick<SkipEntryParts, "node" | "dialer">,
  index: LogIndex,
): Promise<boolean> {
  const { id, leaderId = id, membership } = node;
  const address = membership.addresses.get(leaderId) ?? "";
  const leader = leaderId === id ? node : await memberMetrics(dialer, leaderId, address, LEADER_TIMEOUT_MS);
  return node.leaderId === leaderId && (leader?.applied ?? 0n) >= index;
}

export type SkippingMember = Pick<SkipEntryParts, "replica" | "node" | "dialer">;

type StepRequest = Omit<SkipEntryStepRequest, "$typeName">;

async function takeStep(
  { replica, node }: SkippingMember,
  { nodeId, clusterId, index, step, command, reason, automatic }: StepRequest,
  by: string,
): Promise<SkipEntryStepResponse> {
  if (nodeId !== node.id || clusterId !== node.clusterId)
    throw invalid(`node ${node.id} of cluster ${node.clusterId} has this address`);
  if (Math.max(command.length, reason.length) > MAX_TEXT_LENGTH)
    throw invalid(`reason has more than ${MAX_TEXT_LENGTH} characters`);
  const audit = { command, by, reason, ...(automatic && { automatic }) };
  const cannotApply = replica.cannotApply?.(index) === true;
  if (step === Step.PROMISE && (cannotApply || !automatic)) await replica.promise(index, audit);
  if (step === Step.SKIP) await replica.skip(index, audit);
  if (step === Step.FETCH_STATE && replica.standingOf(index).standing === EntryStanding.HELD)
    await node.requestSnapshot();
  return create(SkipEntryStepResponseSchema, {
    ...replica.standingOf(index),
    membershipIndex: node.membership.index,
    cannotApply,
  });
}

export interface Round {
  readonly responses: ReadonlyMap<NodeId, SkipEntryStepResponse>;
  /** A clause for each member that did not respond. */
  readonly problems: readonly string[];
}

/** Makes every member take one step. Never rejects. */
export async function askMembers(
  self: SkippingMember,
  membership: Membership,
  step: Omit<StepRequest, "nodeId" | "clusterId">,
  caller: { readonly name: string; readonly headers: Record<string, string> },
): Promise<Round> {
  const { node, dialer } = self;
  const options = { timeoutMs: STEP_TIMEOUT_MS, headers: caller.headers };
  const responses = new Map<NodeId, SkipEntryStepResponse>();
  const problems: string[] = [];
  const askMember = async (nodeId: NodeId): Promise<void> => {
    const request = { ...step, nodeId, clusterId: node.clusterId };
    const address = membership.addresses.get(nodeId) ?? "";
    const outcome = await queryPeer(address, options, () =>
      nodeId === node.id
        ? takeStep(self, request, caller.name)
        : callUnary(
            dialer.dialAnew?.(address) ?? dialer.dial(address),
            RaftAdminService.method.skipEntryStep,
            request,
            options,
          ),
    );
    if ("response" in outcome) responses.set(nodeId, outcome.response);
    else problems.push(`node ${nodeId}: ${outcome.problem}`);
  };
  await Promise.all(memberIds(membership).map(askMember));
  return { responses, problems: problems.sort() };
}

class Skip {
  readonly #membership: Membership;
  #command = "";

  constructor(
    private readonly parts: SkipEntryParts,
    private readonly request: SkipEntryRequest,
    private readonly context: HandlerContext,
  ) {
    this.#membership = parts.node.membership;
  }

  async run(): Promise<SkipEntryResponse> {
    const { index, reason, dryRun } = this.request;
    if (reason.length > MAX_TEXT_LENGTH) throw invalid(`reason has more than ${MAX_TEXT_LENGTH} characters`);
    let round = await this.#ask(Step.CHECK);
    this.#command = [...round.responses.values()].find(({ command }) => command !== "")?.command ?? "";
    if (!isDecided(round)) {
      this.#requireReady(round);
      if (dryRun) return this.#response(true, memberIds(this.#membership));
      round = await this.#ask(Step.PROMISE);
      if (!isDecided(round)) this.#requireReady(round);
    }
    const isSkipped = !isDecided(round) || idsWith(round, EntryStanding.SKIPPED).length > 0;
    const held = idsWith(round, EntryStanding.HELD);
    if (!isSkipped && (held.length === 0 || !(await hasLeaderApplied(this.parts, index)))) {
      this.#requireAll(round);
      throw invalid(
        `entry ${index} has been applied, so it cannot be skipped: if all replicas wait in front of it, restart one with the release that applied it, or with more memory or a larger stack. The others fetch its state once it leads`,
      );
    }
    if (!dryRun) this.#requireAll(await this.#ask(isSkipped ? Step.SKIP : Step.FETCH_STATE), true);
    return this.#response(isSkipped, isSkipped ? memberIds(this.#membership) : held);
  }

  /** A replica that waits at the entry shows that it is committed, and knows who the members are at that point. */
  #requireReady(round: Round): void {
    const { index } = this.request;
    this.#requireAll(round);
    const held = idsWith(round, EntryStanding.HELD);
    if (held.length === 0)
      throw invalid(`no replica waits in front of entry ${index}: doctor names the entry and its group`);
    for (const [id, { membershipIndex }] of round.responses) {
      if (membershipIndex > this.#membership.index)
        throw invalid(`this node does not know the current members: send the request to node ${id}`);
    }
  }

  /** @param isFinal whether the outcome is decided, so that a replica which is applying something does not matter */
  #requireAll(round: Round, isFinal = false): void {
    const applying = isFinal ? [] : idsWith(round, EntryStanding.APPLYING);
    const problems = [...round.problems, ...applying.map((id) => `node ${id} is applying the entry`)];
    if (problems.length === 0) return;
    const { index } = this.request;
    const state = isFinal ? "the other replicas have gone on" : "no replica has skipped it";
    const advice = adviceOf(remedy("finishSkip", index, this.parts.groupId));
    throw new RaftNodeError(
      isFinal ? "outcomeUnknown" : "membershipRefused",
      `${problems.join("; ")}; ${state}: ${advice}`,
    );
  }

  #ask(step: Step): Promise<Round> {
    const { parts, context } = this;
    const { index, reason } = this.request;
    const request = { index, step, command: this.#command, reason, automatic: false };
    const headers = { ...clientHeadersOf(context), ...parts.identityHeaders(context) };
    return askMembers(parts, this.#membership, request, { name: parts.callerName(context), headers });
  }

  #response(skipped: boolean, nodeIds: readonly NodeId[]): SkipEntryResponse {
    return create(SkipEntryResponseSchema, { skipped, command: this.#command, nodeIds: [...nodeIds] });
  }
}

/** Whether a replica is beyond the entry. The others can then only follow it. */
function isDecided(round: Round): boolean {
  return [EntryStanding.SKIPPED, EntryStanding.APPLIED].some(
    (standing) => idsWith(round, standing).length > 0,
  );
}

export function idsWith({ responses }: Round, wanted: EntryStanding): NodeId[] {
  return sortedIds([...responses].filter(([, { standing }]) => standing === wanted).map(([id]) => id));
}

function unsupported(): never {
  throw new ServiceError("unsupported", "this node cannot skip entries");
}
