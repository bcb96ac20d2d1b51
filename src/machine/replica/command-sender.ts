// Sends typed commands from one node. All attempts of a command carry the same ID, so it can be retried when its outcome is unknown.

import { CommandRejected } from "../../protocol/command-rejected.js";
import type { CommandOptions } from "../../protocol/typed/calls.js";
import { decodeValue } from "../../protocol/values/plain-data.js";
import { WriteSequence } from "../../protocol/write-sequence.js";
import { maxOf } from "../../raft/core/types.js";
import { RaftNodeError } from "../../raft/runtime/errors.js";
import type { WriteOutcome } from "../../raft/runtime/outcomes.js";
import type { ProposeResult } from "../../raft/runtime/requests/proposals.js";
import { tryAsync } from "../../util/try-async.js";
import { SKIPPED_OUTCOME } from "../command-machines/runtime-limits.js";
import { setCaller } from "../database/caller-context.js";
import { withoutBinary } from "../database/request-input.js";
import { CommandFailed } from "../errors.js";
import { formatWith, hasFeature, machineVersionName, versionName } from "../formats.js";
import type { Payload } from "../input/input.js";
import {
  type CommandId,
  encodeCommand,
  MAX_NAME_BYTES,
  Outcome,
  outcomeText,
  SESSION_ID_BYTES,
} from "../ledger/entry-format.js";
import type { CompiledCommand, Machine } from "../machine.js";
import type { TypedStateMachine } from "../typed-state-machine.js";
import { CommandRequest, type CommandRoute } from "./command-request.js";
import type { GroupSetup } from "./group-setup.js";
import { payloadsOf } from "./payloads.js";
import type { ReplicaServices } from "./replica-port.js";

export type { CommandOptions };

type SentCommand = Pick<CompiledCommand, "name" | "since" | "input">;

type Versions = Pick<TypedStateMachine, "machine" | "database" | "commandFormats" | "migrationFailure">;

/** The parts of a command's entry that all of its attempts share. */
interface Contents {
  readonly command: SentCommand;
  readonly key: string;
  readonly fingerprint: string | undefined;
  readonly payload: Payload;
  /** The payloads for the definitions before the newest, while one of them may apply. */
  readonly earlier: ReadonlyMap<Machine, Payload> | undefined;
}

/** A command in flight. It takes its number in the session just before it is first sent. */
class NumberedCommand extends CommandRequest {
  #sequence: bigint | undefined;
  #knownRevision = 0n;

  constructor(
    port: ReplicaServices,
    options: CommandOptions,
    private readonly session: string,
    private readonly sequences: WriteSequence,
  ) {
    super(port, options);
  }

  /** @param knownIndex a committed index, after which the first attempt will be applied */
  id(knownIndex: bigint, fingerprint: string | undefined, parsedBy: number | undefined): CommandId {
    const { session, sequences } = this;
    if (this.#sequence === undefined) {
      this.#sequence = sequences.begin();
      this.#knownRevision = knownIndex;
    }
    return {
      session,
      sequence: this.#sequence,
      finishedBelow: sequences.finishedBelow,
      knownRevision: this.#knownRevision,
      fingerprint,
      parsedBy,
    };
  }

  releaseId(): void {
    if (this.#sequence !== undefined) this.sequences.end(this.#sequence);
    this.#sequence = undefined;
  }

  override conclude(error: unknown): unknown {
    this.releaseId();
    return super.conclude(error);
  }
}

export class CommandSender {
  readonly #sequence = new WriteSequence();
  readonly #session: string;
  /** The highest index in a response. The commit index of a follower can be lower. */
  #knownIndex = 0n;
  /** The version that the leader has named in a response. This node may still be migrating to it. */
  #knownVersion = 0;

  constructor(
    private readonly port: ReplicaServices,
    private readonly route: CommandRoute,
    private readonly setup: GroupSetup,
    private readonly versions: Versions,
  ) {
    const bytes = Array.from({ length: SESSION_ID_BYTES }, () => Math.floor(port.random() * 256));
    this.#session = String.fromCharCode(...bytes);
  }

  /** The number of commands that have been sent and not finished. */
  get inFlight(): number {
    return this.#sequence.inFlight;
  }

  /**
   * Encodes the input at once, because the caller may change it afterwards.
   * @param fingerprint identifies the input of a command with an idempotency key
   * @param pendingKey replaces the key in `options`
   */
  send(
    command: SentCommand,
    input: unknown,
    options: CommandOptions = {},
    fingerprint?: string,
    pendingKey?: Promise<string>,
  ): Promise<unknown> {
    return tryAsync(() => {
      const { machine } = this.versions;
      const ownKey = checkKey(options.idempotencyKey);
      const request = new NumberedCommand(this.port, options, this.#session, this.#sequence);
      const run = (payload: Payload, earlier?: Contents["earlier"], key = ownKey): Promise<unknown> => {
        const contents = { command, key, fingerprint, payload, earlier };
        return this.route.retrier.run(request, () => this.#attempt(request, contents));
      };
      const earlier =
        this.#definition === machine ? undefined : payloadsOf(machine.previous, command.name, input);
      const payload = command.input.encode(input);
      if (earlier === undefined && pendingKey === undefined && !(payload instanceof Promise))
        return run(payload);
      const problem =
        pendingKey === undefined
          ? `the schema of command ${command.name} did not validate the input in time`
          : `command ${command.name} could not be sent in time`;
      return request
        .waitFor(Promise.all([payload, earlier, pendingKey]), problem)
        .then((parts) => run(...parts));
    });
  }

  #attempt(request: NumberedCommand, contents: Contents): Promise<unknown> {
    // The preparation of a new group may enable the command.
    if (!this.setup.mayBeginAsDatabase) this.#requireEnabled(contents.command);
    // A command that is refused while it waits for its turn takes no number, and is never encoded.
    const send = (): Promise<unknown> => this.route.inTurn(request, () => this.#propose(request, contents));
    return this.setup.prepare(request)?.then(send) ?? send();
  }

  #propose(request: NumberedCommand, contents: Contents): Promise<unknown> {
    const { port, setup, versions } = this;
    const { name } = contents.command;
    this.#requireEnabled(contents.command);
    const definition = this.#definition;
    const payload = definition === versions.machine ? contents.payload : contents.earlier?.get(definition);
    if (payload === undefined) throw this.#notEnabled(name, definition.version + 1);
    const format = this.#knownVersion > 0 ? formatWith("parsedBy") : setup.format;
    const id = request.id(
      maxOf(this.#knownIndex, port.node.commit),
      hasFeature(format, "inputFingerprints") ? contents.fingerprint : undefined,
      hasFeature(format, "parsedBy") ? definition.since : undefined,
    );
    const entry = encodeCommand(id, setup.nowMs(), contents.key, name, payload);
    if (versions.database !== undefined && port.node.isLeader) setCaller(entry);
    const shorter = withoutBinary(payload);
    const retryShorter = (error: unknown): Promise<unknown> => {
      if (shorter === undefined || request.failureOf(error)?.reason !== "tooLarge") throw error;
      return this.#propose(request, { ...contents, payload: shorter });
    };
    // Rethrowing would add much to the cost of a refusal.
    return this.route
      .attempt(entry, request)
      .then(
        (applied) => this.#resultOf(request, name, applied),
        shorter === undefined ? undefined : retryShorter,
      );
  }

  /** @throws RaftNodeError `proposalDropped` if the entry had no effect, and the command has to be sent again */
  #resultOf(request: NumberedCommand, name: string, { index, result }: ProposeResult): unknown {
    this.#knownIndex = maxOf(this.#knownIndex, index);
    const outcome = outcomeText(result);
    if (outcome[0] === Outcome.outdated) {
      this.#knownVersion = Math.max(this.#knownVersion, Number(outcome.slice(1)));
      const problem = `the state was migrated to ${versionName(this.#knownVersion)} while command ${name} was sent`;
      throw new RaftNodeError("proposalDropped", problem);
    }
    if (outcome === Outcome.stale)
      throw new RaftNodeError("proposalDropped", `the state changed while the leader ran command ${name}`);
    request.releaseId();
    // After its session has expired, a command can start again under a new ID, unless an attempt may have been applied.
    request.mayRetry = outcome === Outcome.expired && request.attempts.outcome === "notApplied";
    if (outcome !== Outcome.expired) return resultOf(name, outcome, request.attempts.outcome);
    throw new RaftNodeError("proposalDropped", `the session of command ${name} has expired`);
  }

  /** The definition whose handlers run now, as far as this node knows. */
  get #definition(): Machine {
    const { machine, commandFormats } = this.versions;
    return machine.at(Math.max(commandFormats?.allowed ?? 1, this.#knownVersion));
  }

  #requireEnabled({ name, since }: SentCommand): void {
    if (since > (this.versions.commandFormats?.allowed ?? 1)) throw this.#notEnabled(name, since);
  }

  #notEnabled(name: string, version: number): RaftNodeError {
    return new RaftNodeError("proposalDropped", notEnabled(`command ${name}`, version, this.versions));
  }
}

export function notEnabled(subject: string, version: number, { migrationFailure }: Versions): string {
  const reason =
    migrationFailure?.message ??
    "every node must be upgraded and reachable first, and any migration must succeed on the leader";
  return `${subject} needs ${machineVersionName(version)}, which is not enabled yet: ${reason}`;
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

/** @param earlier the outcome of the attempts that got no result */
export function resultOf(name: string, outcome: string, earlier: WriteOutcome = "notApplied"): unknown {
  const text = outcome.slice(1);
  switch (outcome[0]) {
    case Outcome.applied:
      return decodeValue(text);
    case Outcome.rejected: {
      const [code, message, details] = decodeValue(text) as [string, string, unknown];
      throw new CommandRejected(name, code, message, details);
    }
    case Outcome.failed:
      // A skip leaves no trace in the session, so it does not decide the fate of a delayed copy.
      if (outcome === SKIPPED_OUTCOME && earlier !== "notApplied")
        throw new RaftNodeError(
          "outcomeUnknown",
          `an attempt of command ${name} got no response, and the last one failed: ${text}`,
        );
      throw new CommandFailed(name, text);
    case Outcome.invalid:
      throw new RaftNodeError("invalidArgument", text, { outcome: earlier });
    default:
      throw new RaftNodeError(
        "outcomeUnknown",
        `the leader does not run a typed machine, so it misread command ${name}`,
      );
  }
}
