// Allows a command format of a user's state machine when the program first requires it. `allowed` then says that such commands may
// exist, so a release can be rolled back until that moment, and stops after it.

import type { MetricsResponse } from "../../gen/raftnode/metrics_pb.js";
import type { NodeId } from "../../raft/core/types.js";
import { ServiceError } from "../../raft/routing/errors.js";
import type { LocalClient } from "../../raft/routing/local-client.js";
import { invalid, RaftNodeError } from "../../raft/runtime/errors.js";
import { type Membership, memberIds } from "../../raft/runtime/membership/membership.js";
import type { CommandFormats } from "../../raft/runtime/ports/state-machine.js";
import type { PeerDialer } from "../../rpc/dialing/peer-dialer.js";
import type { Logger } from "../../util/logger.js";
import { messageOf } from "../../util/thrown.js";
import { memberMetrics } from "./query-peer.js";

const RESPONSE_TIMEOUT_MS = 1_000;
/** Each format costs a write, so formats that are numbered like dates must not be counted through. */
const MAX_FORMATS_AT_ONCE = 1_000;

export interface FirstUseOptions {
  readonly client: Pick<LocalClient, "read" | "write">;
  /** Throws if the state machine refuses a command. */
  readonly checkProposal: (command: Uint8Array) => void;
  /** Asks the other members for their formats. It never rejects. */
  readonly survey: () => Promise<readonly MemberFormat[]>;
  readonly logger: Logger;
}

/**
 * Returns the formats if they do not allow `format` yet.
 * @throws RaftNodeError `invalidArgument` if this program does not have the format
 */
export function formatsLacking(
  format: number,
  formats: CommandFormats | undefined,
): CommandFormats | undefined {
  if (format <= 1) return undefined;
  if (!Number.isInteger(format)) throw invalid(`the command format must be an integer, got ${format}`);
  if (formats === undefined)
    throw invalid(
      `the state machine has no commandFormats, so nothing keeps format ${format} from older nodes: add them`,
    );
  if (format > formats.newest)
    throw invalid(
      `this program reads only format ${formats.newest}: raise commandFormats.newest to ${format}`,
    );
  return formats.allowed < format ? formats : undefined;
}

export class FirstUse {
  /** The attempt in flight for each format, which concurrent callers share. */
  readonly #attempts = new Map<number, Promise<void>>();
  #hasWarned = false;

  constructor(private readonly options: FirstUseOptions) {}

  /** Resolves when this node's state allows the format. @throws as `CommandFormatMonitor.require` */
  allow(format: number, formats: CommandFormats): Promise<void> {
    const attempt =
      this.#attempts.get(format) ??
      this.#attempt(format, formats).finally(() => this.#attempts.delete(format));
    this.#attempts.set(format, attempt);
    return attempt;
  }

  async #attempt(format: number, formats: CommandFormats): Promise<void> {
    const { client, survey, logger } = this.options;
    const isAllowed = (): Promise<boolean> => client.read(() => formats.allowed >= format);
    // A node that lags must not need every member for a format that is in use.
    if (await isAllowed()) return;
    requireReaders(await survey(), format);
    for (const command of this.#commandsUpTo(format, formats))
      await client.write(command, { essential: true }).catch(rethrowAsNotApplied);
    if (!(await isAllowed())) throw this.#blocked(format, "apply must raise allowed at the command of allow");
    logger.info({ format }, "a newer command format is allowed: a release that does not read it will stop");
  }

  /** A release that was rolled back recognises only the command for the format after its own, so none is left out. */
  #commandsUpTo(format: number, formats: CommandFormats): Uint8Array[] {
    const { allowed } = formats;
    const length = format - allowed;
    if (length > MAX_FORMATS_AT_ONCE) {
      const rule = `formats are allowed one by one, so number them without gaps, and require at most ${allowed + MAX_FORMATS_AT_ONCE} next`;
      throw this.#blocked(format, rule);
    }
    return Array.from({ length }, (_, position) => this.#commandFor(allowed + position + 1, formats));
  }

  #commandFor(format: number, formats: CommandFormats): Uint8Array {
    try {
      // `allow` may reuse its buffer for the next format.
      const command = Buffer.from(formats.allow(format));
      // The error of a write does not show whether this check or the node has refused it.
      this.options.checkProposal(command);
      return command;
    } catch (error) {
      throw this.#blocked(
        format,
        `allow must return a command that checkProposal accepts (${messageOf(error)})`,
      );
    }
  }

  #blocked(format: number, rule: string): ServiceError {
    const mistake = `the command format ${format} is blocked by commandFormats: ${rule}`;
    if (!this.#hasWarned) this.options.logger.warn({ needsAction: true }, mistake);
    this.#hasWarned = true;
    return new ServiceError("unsupported", mistake);
  }
}

/** The caller's own command has not been sent, whatever has become of the one that allows its format. */
function rethrowAsNotApplied(error: unknown): never {
  if (!(error instanceof RaftNodeError) || error.outcome === "notApplied") throw error;
  const problem = `the command format may not be allowed yet, so try again: ${error.message}`;
  throw new RaftNodeError("proposalDropped", problem, { cause: error });
}

export interface SurveyedMember {
  readonly id: NodeId;
  /** Undefined if the member did not respond. */
  readonly metrics: MetricsResponse | undefined;
}

/** The part of a member's report that says which formats it reads. */
export interface MemberFormat {
  readonly id: NodeId;
  /** Undefined if the member did not respond. */
  readonly metrics: Pick<MetricsResponse, "commandFormat"> | undefined;
}

/** Queries each other member. It never rejects. */
export function surveyMembers(
  node: { readonly id: NodeId; readonly membership: Membership },
  dialer: PeerDialer,
): Promise<SurveyedMember[]> {
  const { membership } = node;
  const others = memberIds(membership).filter((id) => id !== node.id);
  const queries = others.map(async (id) => {
    const address = membership.addresses.get(id);
    if (address === undefined) return { id, metrics: undefined };
    return { id, metrics: await memberMetrics(dialer, id, address, RESPONSE_TIMEOUT_MS) };
  });
  return Promise.all(queries);
}

/** Returns 0 for a member that did not respond. Versions that predate formats report 0, and read format 1. */
export function newestFormatOf({ metrics }: MemberFormat): number {
  return metrics === undefined ? 0 : Math.max(metrics.commandFormat, 1);
}

/**
 * Finds out which command formats the members of a group can read.
 * @throws RaftNodeError `proposalDropped` if a member has not responded, or ServiceError `unsupported` if it is too old
 */
export function requireReaders(members: readonly MemberFormat[], format: number): void {
  const outdated = members.find((member) => newestFormatOf(member) < format);
  if (outdated === undefined) return;
  const { id, metrics } = outdated;
  if (metrics === undefined) {
    const problem = `node ${id} does not respond, and may run a version that cannot read this write`;
    throw new RaftNodeError("proposalDropped", `${problem}: start it, or remove it from the cluster`);
  }
  throw new ServiceError(
    "unsupported",
    `node ${id} runs an older version of this program, which cannot read command format ${format}: upgrade every node first`,
  );
}
