// Enables a new command format once every member can read it. A group is upgraded node by node, and a node that skipped an
// unknown command would diverge from the others.

import type { MetricsResponse } from "../../gen/service_pb.js";
import { versionLabel } from "../../protocol/machine-version.js";
import type { NodeId } from "../../raft/core/types.js";
import { ServiceError } from "../../raft/routing/errors.js";
import { RaftNodeError } from "../../raft/runtime/errors.js";
import { type Membership, memberIds } from "../../raft/runtime/membership/membership.js";
import type { Cancel, Clock, CommandFormats, FormatProposer, Logger } from "../../raft/runtime/ports.js";
import type { ProposeOptions } from "../../raft/runtime/requests/proposals.js";
import type { NodeEvents } from "../../raft/runtime/status/events.js";
import type { GroupQueue } from "../../raft/shared/group-queue.js";
import type { PeerDialer } from "../../rpc/dialing/peer-dialer.js";
import { memberMetrics } from "./query-peer.js";

/** The part of a RaftNode that the monitor uses. */
export interface ProposingMember {
  readonly id: NodeId;
  readonly isLeader: boolean;
  readonly membership: Membership;
  propose(data: Uint8Array, options?: ProposeOptions): Promise<unknown>;
  on(event: "leader", listener: (event: NodeEvents["leader"]) => void): Cancel;
}

export interface CommandFormatMonitorOptions {
  readonly node: ProposingMember;
  /** Undefined if the state machine has no formats, so that every command may be proposed. */
  readonly formats: CommandFormats | undefined;
  readonly dialer: PeerDialer;
  readonly clock: Clock;
  readonly logger: Logger;
  /** Limits how many groups of a process check by themselves at a time. Default: no limit. */
  readonly queue?: Pick<GroupQueue, "run"> | undefined;
}

const CHECK_INTERVAL_MS = 2_000;
const RESPONSE_TIMEOUT_MS = 1_000;

interface SurveyedMember {
  readonly id: NodeId;
  /** Undefined if the member did not respond. */
  readonly metrics: MetricsResponse | undefined;
}

/** Whether the member runs a database that cannot apply the entries of an earlier machine. */
export function lacksPrevious({ metrics }: SurveyedMember): boolean {
  return metrics?.database?.declaresPrevious === false;
}

/** The newest format that a member can read. */
interface MemberFormat {
  readonly id: NodeId;
  /** Undefined if the member did not respond. */
  readonly format: number | undefined;
}

/** Enables a newer command format once every member of the group can read it. */
export class CommandFormatMonitor {
  readonly #options: CommandFormatMonitorOptions;
  readonly #cancels: readonly Cancel[];
  #checking: Promise<readonly MemberFormat[]> | undefined;
  #isWaiting = false;

  constructor(options: CommandFormatMonitorOptions) {
    this.#options = options;
    const check = () => this.#queueCheck();
    const { node, clock, formats } = options;
    this.#cancels =
      formats === undefined ? [] : [node.on("leader", check), clock.every(CHECK_INTERVAL_MS, check)];
    check();
  }

  stop(): void {
    for (const cancel of this.#cancels) cancel();
  }

  /**
   * Resolves when commands of this format may be proposed. Only the leader can determine that.
   * @throws ServiceError `unsupported` if a member cannot read them; RaftNodeError `proposalDropped` if a member does not respond
   */
  async require(format: number): Promise<void> {
    const { formats } = this.#options;
    if (formats === undefined || formats.allowed >= format) return;
    const found = await this.#check();
    if (formats.allowed >= format) return;
    const outdated = found.find((member) => (member.format ?? 0) < format);
    if (outdated === undefined) {
      throw new RaftNodeError("proposalDropped", "the leader is still checking which versions the nodes run");
    }
    const { id, format: known } = outdated;
    if (known === undefined) {
      const problem = `node ${id} does not respond, and may run a version that cannot read this write`;
      throw new RaftNodeError("proposalDropped", `${problem}: start it, or remove it from the cluster`);
    }
    throw new ServiceError(
      "unsupported",
      `node ${id} runs an older version, which cannot read this write: upgrade every node first`,
    );
  }

  /** Asks the other members for their metrics, which include the formats that they support. It never rejects. */
  survey(): Promise<readonly SurveyedMember[]> {
    const { node, dialer } = this.#options;
    const { membership } = node;
    const others = memberIds(membership).filter((id) => id !== node.id);
    return Promise.all(
      others.map(async (id) => {
        const address = membership.addresses.get(id);
        if (address === undefined) return { id, metrics: undefined };
        return { id, metrics: await memberMetrics(dialer, id, address, RESPONSE_TIMEOUT_MS) };
      }),
    );
  }

  #queueCheck(): void {
    const { node, formats, queue } = this.#options;
    if (this.#isWaiting || formats === undefined || !node.isLeader || formats.allowed >= formats.newest)
      return;
    const check = (): Promise<unknown> => {
      this.#isWaiting = false;
      return this.#check();
    };
    this.#isWaiting = true;
    void (queue?.run("routine", check) ?? check());
  }

  /** Runs one check at a time; concurrent callers share it. */
  #check(): Promise<readonly MemberFormat[]> {
    const { node, formats } = this.#options;
    // This empty result is not shared, because this node may become the leader in a moment.
    if (formats === undefined || !node.isLeader || formats.allowed >= formats.newest)
      return Promise.resolve([]);
    this.#checking ??= this.#enableNewest(formats).finally(() => {
      this.#checking = undefined;
    });
    return this.#checking;
  }

  /** Resolves with the formats of the other members. */
  async #enableNewest(formats: CommandFormats): Promise<readonly MemberFormat[]> {
    const { node, logger } = this.#options;
    const { membership } = node;
    // Versions that predate formats report 0.
    const members = await this.survey();
    const found = members.map(({ id, metrics }) => ({
      id,
      format: metrics && Math.max(metrics.commandFormat, 1),
    }));
    const known = found.map(({ format }) => format ?? 0);
    const format = Math.min(formats.newest, ...known);
    // Members that have joined meanwhile were not asked.
    if (format > formats.allowed && node.membership === membership) {
      const leader: FormatProposer = {
        propose: (command) => node.propose(command, { essential: true }),
        isStillSupported: async () =>
          (await this.survey()).every(({ metrics }) => (metrics?.commandFormat ?? 0) >= format) &&
          node.membership === membership,
        typedMachineFormat: Math.min(...members.map(({ metrics }) => metrics?.typedMachineFormat ?? 0)),
        hasMemberWithoutPrevious: members.some(lacksPrevious),
      };
      try {
        await (formats.enable?.(format, leader) ?? leader.propose(formats.allow(format)));
        logger.info(
          { format: versionLabel(format) },
          "all nodes support a newer command format: it is enabled",
        );
      } catch {
        // A later check or the next leader tries again; the command is idempotent.
      }
    }
    return found;
  }
}
