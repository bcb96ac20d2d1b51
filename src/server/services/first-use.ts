// Allows a command format of a user's state machine when the program first requires it. `allowed` then says that such commands may
// exist, so a release can be rolled back until that moment, and stops after it.

import { ServiceError } from "../../raft/routing/errors.js";
import type { LocalClient } from "../../raft/routing/local-client.js";
import { invalid, RaftNodeError } from "../../raft/runtime/errors.js";
import type { CommandFormats } from "../../raft/runtime/ports/state-machine.js";
import type { Logger } from "../../util/logger.js";
import { messageOf } from "../../util/thrown.js";
import { type MemberFormat, requireReaders } from "./format-readers.js";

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
    await client.write(this.#commandFor(format, formats), { essential: true }).catch(rethrowAsNotApplied);
    if (!(await isAllowed())) throw this.#blocked(format, "apply must raise allowed at the command of allow");
    logger.info({ format }, "a newer command format is allowed: a release that does not read it will stop");
  }

  #commandFor(format: number, formats: CommandFormats): Uint8Array {
    try {
      const command = formats.allow(format);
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
