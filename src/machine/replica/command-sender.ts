// Sends typed commands from one node. All attempts of a command carry the same ID, so it can be retried when its outcome is unknown.

import { maxOf } from "../../core/types.js";
import { RaftNodeError, type RaftNodeErrorCode } from "../../node/errors.js";
import { type Backoff, backoffMs } from "../../util/backoff.js";
import { delay } from "../../util/delay.js";
import { onAbortOf } from "../../util/shared-signal.js";
import { WriteSequence } from "../../util/write-sequence.js";
import {
  EXACT_FORMAT,
  encodeCommand,
  FORMAT_3,
  MAX_NAME_BYTES,
  Outcome,
  outcomeText,
  SESSION_ID_BYTES,
} from "../entry-format.js";
import { CommandFailed, CommandRejected } from "../errors.js";
import type { Payload } from "../input.js";
import type { CompiledCommand, Machine } from "../machine.js";
import { decodeValue } from "../plain-data.js";
import type { TypedStateMachine } from "../typed-state-machine.js";
import type { GroupSetup } from "./group-setup.js";
import { payloadsOf } from "./payloads.js";
import type { ReplicaPort, StateCallOptions } from "./replica-port.js";

/** Options of a call to a typed command. */
export interface CommandOptions extends StateCallOptions {
  /**
   * Makes your own retries safe, on any node and across restarts. A command with a key that was already used is not applied again,
   * and returns the first result or rejection. Keys have 1 to 255 bytes. The most recent 100,000 keys (up to 32 MiB, with their
   * results) are retained for at least 24 hours. Reusing a key with a different input fails with `invalidArgument`.
   */
  readonly idempotencyKey?: string | undefined;
}

const BACKOFF: Backoff = { firstMs: 10, longestMs: 250 };

/** A preparation with the same deadline fails first, and has the better explanation. */
const PREPARATION_GRACE_MS = 20;

/** Failures that a new leader resolves. */
const RETRIED: ReadonlySet<RaftNodeErrorCode> = new Set([
  "notLeader",
  "noLeader",
  "proposalDropped",
  "outcomeUnknown",
  "nodeStopped",
]);

type Versions = Pick<TypedStateMachine, "machine" | "commandFormats" | "migrationFailure">;

/** The progress of one call. */
interface Call {
  readonly name: string;
  readonly deadlineAtMs: number;
  readonly signal: AbortSignal | undefined;
  failures: number;
  /** True once an attempt has ended with an unknown outcome. */
  mayBeApplied: boolean;
}

export class CommandSender {
  readonly #sequence = new WriteSequence();
  readonly #session: string;
  /** The highest index in a response. The commit index of a follower can be lower. */
  #knownIndex = 0n;
  /** The version that the leader has named in a response. This node may still be migrating to it. */
  #knownVersion = 0;

  constructor(
    private readonly port: ReplicaPort,
    private readonly setup: GroupSetup,
    private readonly versions: Versions,
  ) {
    const bytes = Array.from({ length: SESSION_ID_BYTES }, () => Math.floor(port.random() * 256));
    this.#session = String.fromCharCode(...bytes);
  }

  /** @param fingerprint identifies the input of a command with an idempotency key */
  async send(
    command: CompiledCommand,
    input: unknown,
    options: CommandOptions = {},
    fingerprint?: string,
  ): Promise<unknown> {
    const { port } = this;
    const { machine } = this.versions;
    const { name } = command;
    const key = checkKey(options.idempotencyKey);
    const call = this.#begin(name, options);
    const earlierPayloads =
      this.#definition === machine ? undefined : payloadsOf(machine.previous, name, input);
    const encoded = command.input.encode(input);
    const newest: Payload = encoded instanceof Promise ? await encoded : encoded;
    const earlier = earlierPayloads && (await earlierPayloads);
    while (command.since > (this.versions.commandFormats?.allowed ?? 1))
      await this.#waitForVersion(call, command.since);

    let sequence = this.#sequence.begin();
    let knownRevision = maxOf(this.#knownIndex, port.node.commit);
    try {
      for (;;) {
        const preparation = this.setup.prepare(this.#remainingMs(call));
        if (preparation !== undefined && !(await this.#isPrepared(call, preparation))) continue;
        const definition = this.#definition;
        const payload = definition === machine ? newest : earlier?.get(definition);
        if (payload === undefined) {
          await this.#waitForVersion(call, definition.version + 1);
          continue;
        }
        const id = {
          session: this.#session,
          sequence,
          finishedBelow: this.#sequence.finishedBelow,
          knownRevision,
        };
        const format = this.#knownVersion > 0 ? FORMAT_3 : this.setup.format;
        const entry = encodeCommand(
          id,
          this.setup.nowMs(),
          key,
          name,
          payload,
          format >= EXACT_FORMAT ? fingerprint : undefined,
          format >= FORMAT_3 ? definition.since : undefined,
        );
        const deadlineMs = this.#remainingMs(call);
        let outcome: string;
        try {
          const { result, index } = await port.write(entry, { deadlineMs, signal: call.signal });
          this.#knownIndex = maxOf(this.#knownIndex, index);
          outcome = outcomeText(result);
        } catch (error) {
          await this.#waitToRetry(call, error);
          continue;
        }
        if (outcome[0] === Outcome.outdated) {
          this.#knownVersion = Math.max(this.#knownVersion, Number(outcome.slice(1)));
          const problem = `the state was migrated to version ${this.#knownVersion} while command ${name} was sent`;
          await this.#waitToRetry(call, new RaftNodeError("proposalDropped", problem));
          continue;
        }
        if (outcome !== Outcome.expired) return resultOf(name, outcome);
        const expired = new RaftNodeError("proposalDropped", `the session of command ${name} has expired`);
        if (call.mayBeApplied) throw finalError(call, expired);
        // No attempt was applied, so the command can start again under a new ID.
        this.#sequence.end(sequence);
        sequence = this.#sequence.begin();
        knownRevision = this.#knownIndex;
        await this.#waitToRetry(call, expired);
      }
    } finally {
      this.#sequence.end(sequence);
    }
  }

  /** The definition whose handlers run now, as far as this node knows. */
  get #definition(): Machine {
    const { machine, commandFormats } = this.versions;
    return machine.at(Math.max(commandFormats?.allowed ?? 1, this.#knownVersion));
  }

  #begin(name: string, { deadlineMs = this.port.defaultDeadlineMs, signal }: CommandOptions): Call {
    if (!(deadlineMs > 0)) {
      throw new RaftNodeError("invalidArgument", `deadlineMs must be greater than 0, but is ${deadlineMs}`);
    }
    const deadlineAtMs = this.port.clock.nowMs() + Math.min(deadlineMs, this.port.maxDeadlineMs);
    return { name, deadlineAtMs, signal, failures: 0, mayBeApplied: false };
  }

  #remainingMs(call: Call): number {
    return Math.max(1, call.deadlineAtMs - this.port.clock.nowMs());
  }

  /** Returns false if the preparation has to be repeated. @throws the error for the caller */
  async #isPrepared(call: Call, preparation: Promise<void>): Promise<boolean> {
    const finished = new AbortController();
    const unlink = call.signal && onAbortOf(call.signal, () => finished.abort());
    const timeout = delay(
      this.port.clock,
      this.#remainingMs(call) + PREPARATION_GRACE_MS,
      finished.signal,
    ).then(() => {
      throw new RaftNodeError(
        "noLeader",
        `command ${call.name} was not sent: no majority of the nodes responded in time`,
      );
    });
    try {
      requireWanted(call);
      await Promise.race([preparation, timeout]);
      return true;
    } catch (error) {
      requireWanted(call);
      await this.#waitToRetry(call, notSent(error));
      return false;
    } finally {
      timeout.catch(() => {});
      finished.abort();
      unlink?.();
    }
  }

  #waitForVersion(call: Call, version: number): Promise<void> {
    const problem = notEnabled(`command ${call.name}`, version, this.versions);
    return this.#waitToRetry(call, new RaftNodeError("proposalDropped", problem));
  }

  /** @throws the error for the caller if the command is not to be retried */
  async #waitToRetry(call: Call, error: unknown): Promise<void> {
    if (!(error instanceof RaftNodeError)) throw error;
    const { clock, node } = this.port;
    const delayMs = backoffMs(BACKOFF, call.failures, () => this.port.random());
    const hasTime = clock.nowMs() + delayMs < call.deadlineAtMs;
    const isFinal = !RETRIED.has(error.code) || this.port.isFinal?.(error) === true;
    if (isFinal || !hasTime || node.failure !== undefined) throw finalError(call, error);
    call.failures += 1;
    call.mayBeApplied ||= error.mayBeApplied;
    await delay(clock, delayMs, call.signal);
    requireWanted(call);
  }
}

export function notEnabled(subject: string, version: number, { migrationFailure }: Versions): string {
  const reason =
    migrationFailure?.message ??
    "every node must be upgraded and reachable first, and any migration must succeed on the leader";
  return `${subject} needs version ${version} of the machine, which is not enabled yet: ${reason}`;
}

function requireWanted({ name, signal, mayBeApplied }: Call): void {
  if (signal?.aborted !== true) return;
  throw new RaftNodeError("aborted", `command ${name} was cancelled`, { cause: signal.reason, mayBeApplied });
}

/** Whatever became of the preparation, which may have had another call's deadline, the command itself was not proposed. */
function notSent(error: unknown): unknown {
  if (!(error instanceof RaftNodeError)) return error;
  const isUnanswered = ["outcomeUnknown", "deadlineExceeded", "readDropped"].includes(error.code);
  if (!isUnanswered && !error.mayBeApplied) return error;
  return new RaftNodeError(isUnanswered ? "noLeader" : error.code, error.message, {
    cause: error,
    mayBeApplied: false,
  });
}

/** The last attempt may be certain to have failed while an earlier one is not. */
function finalError({ name, failures, mayBeApplied }: Call, last: RaftNodeError): RaftNodeError {
  // This error names only the time that was left for the last attempt.
  if (last.code === "noLeader" && failures > 0 && !mayBeApplied) {
    const problem = `command ${name} was not accepted before its deadline; last attempt: ${last.message}`;
    return new RaftNodeError(last.code, problem, { cause: last, mayBeApplied: last.mayBeApplied });
  }
  if (!mayBeApplied || last.mayBeApplied) return last;
  const problem = `an earlier attempt of command ${name} may have been applied, and the retry failed: ${last.message}`;
  return new RaftNodeError(last.code === "aborted" ? "aborted" : "outcomeUnknown", problem, { cause: last });
}

function checkKey(key: unknown): string {
  if (key === undefined) return "";
  const isText = typeof key === "string" && key !== "" && key.isWellFormed();
  if (isText && Buffer.byteLength(key) <= MAX_NAME_BYTES) return key;
  throw new RaftNodeError(
    "invalidArgument",
    `idempotencyKey must be a string of 1 to ${MAX_NAME_BYTES} bytes`,
  );
}

export function resultOf(name: string, outcome: string): unknown {
  const text = outcome.slice(1);
  switch (outcome[0]) {
    case Outcome.applied:
      return decodeValue(text);
    case Outcome.rejected: {
      const [code, message, details] = decodeValue(text) as [string, string, unknown];
      throw new CommandRejected(name, code, message, details);
    }
    case Outcome.failed:
      throw new CommandFailed(name, text);
    case Outcome.invalid:
      throw new RaftNodeError("invalidArgument", text);
    default:
      throw new RaftNodeError(
        "outcomeUnknown",
        `the leader does not run a typed machine, so it misread command ${name}`,
      );
  }
}
