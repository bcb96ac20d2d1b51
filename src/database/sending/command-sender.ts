// Sends typed commands from one node, so that each takes effect at most once. When a leader fails, the sender may not know whether
// its command was committed. Giving up would leave that question to the application, and simply sending it again could apply it
// twice.
//
// So all attempts of a command carry the same ID, which is a session and a sequence number. The replicated ledger recognizes a
// repeated ID, and returns the first result. A remote client brings its own ID, because its retries may go through other nodes.

import { CommandFailed } from "../../protocol/command-errors.js";
import { CommandRejected, type RejectionParts } from "../../protocol/command-rejected.js";
import { REUSED_ID, type WriteId } from "../../protocol/sessions.js";
import { WriteSequence } from "../../protocol/write-sequence.js";
import { maxOf } from "../../raft/core/types.js";
import { RaftNodeError } from "../../raft/runtime/errors.js";
import type { WriteOutcome } from "../../raft/runtime/outcomes.js";
import { checkKey, outcomeDisplaced } from "../../raft/runtime/receipts/key-rules.js";
import type { ProposeResult } from "../../raft/runtime/requests/proposals.js";
import {
  type CommandId,
  encodeCommand,
  Outcome,
  outcomeText,
  SESSION_ID_BYTES,
  SKIPPED_OUTCOME,
} from "../ledger/entry-format.js";
import { decodeValue } from "../protocol/values/plain-data.js";
import { CLIENT_ID, type OptionsWithId, SessionExpired } from "./client-id.js";
import { CommandRequest, type CommandRoute } from "./command-request.js";
import { DECODED_INPUT, type DecodedInput, type OptionsWithInput } from "./decoded-input.js";
import type { GroupSetup } from "./group-setup.js";
import type { PassedInput } from "./passed-input.js";
import type { ReplicaServices } from "./replica-port.js";
import type { CommandForm, EncodedCommand, SentCommand, Submitter } from "./submitter.js";

/**
 * A decoded input can take 20 times the memory of its text. Up to this size, that is no more than its call takes anyway. A larger
 * one is not kept, and the leader decodes it again.
 */
const MAX_DECODED_BYTES = 512;

/** What a command with an idempotency key, or with a remote client's ID, has in addition. */
export interface KeyedParts {
  /** Identifies the input. */
  readonly fingerprint: string | undefined;
  readonly passed?: PassedInput | undefined;
}

/** The parts of a command's entry that all of its attempts share. */
interface Contents {
  readonly command: SentCommand;
  readonly key: string;
  readonly keyed: KeyedParts | undefined;
  readonly encoded: EncodedCommand;
  readonly decoded: DecodedInput | undefined;
}

/** A command in flight. It takes its number in the session just before it is first sent. */
class NumberedCommand extends CommandRequest {
  #sequence: bigint | undefined;
  #knownRevision = 0n;
  /** The ID that a remote client has chosen. */
  readonly clientId: WriteId | undefined;
  explainInvalid: ((error: RaftNodeError) => RaftNodeError | undefined) | undefined;

  constructor(
    port: ReplicaServices,
    options: OptionsWithId,
    private readonly session: string,
    private readonly sequences: WriteSequence,
  ) {
    super(port, options);
    this.clientId = options[CLIENT_ID];
  }

  /** @param knownIndex a committed index, after which the first attempt will be applied */
  id(knownIndex: bigint, fingerprint: string | undefined, parsedBy: number | undefined): CommandId {
    const { session, sequences, clientId } = this;
    if (clientId !== undefined) return { ...clientId, fingerprint, parsedBy };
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
    const concluded = super.conclude(error);
    const isInvalid = concluded instanceof RaftNodeError && concluded.code === "invalidArgument";
    return (isInvalid ? this.explainInvalid?.(concluded) : undefined) ?? concluded;
  }
}

export class CommandSender {
  readonly #sequence = new WriteSequence();
  readonly #session: string;
  /** The highest index in a response. The commit index of a follower can be lower. */
  #knownIndex = 0n;

  constructor(
    private readonly port: ReplicaServices,
    private readonly route: CommandRoute,
    private readonly setup: GroupSetup,
    private readonly submitter: Submitter,
  ) {
    const bytes = Array.from({ length: SESSION_ID_BYTES }, () => Math.floor(port.random() * 256));
    this.#session = String.fromCharCode(...bytes);
  }

  /** The number of commands that have been sent and not finished. */
  get inFlight(): number {
    return this.#sequence.inFlight;
  }

  /**
   * Encodes the input at once, because the caller may change it afterwards. No closure here may capture `input` or `options`: a
   * waiting command would retain them, if only through the stack trace of its last error.
   */
  send(
    command: SentCommand,
    input: unknown,
    options: OptionsWithInput = {},
    keyed?: KeyedParts,
  ): Promise<unknown> {
    try {
      const key = checkKey(options.idempotencyKey);
      const request = new NumberedCommand(this.port, options, this.#session, this.#sequence);
      const given = options[DECODED_INPUT];
      const encoded = this.submitter.encode(command, input, given?.text);
      if (encoded instanceof Promise) return this.#runWhenEncoded(request, encoded, { command, key, keyed });
      const decoded = encoded.bytes <= MAX_DECODED_BYTES ? given : undefined;
      return this.#run(request, { command, key, keyed, encoded, decoded });
    } catch (error) {
      return Promise.reject(error);
    }
  }

  #runWhenEncoded(
    request: NumberedCommand,
    pending: Promise<EncodedCommand>,
    rest: Omit<Contents, "encoded" | "decoded">,
  ): Promise<unknown> {
    const problem = `the schema of command ${rest.command.name} did not validate the input in time`;
    return request
      .waitFor(pending, problem)
      .then((encoded) => this.#run(request, { ...rest, encoded, decoded: undefined }));
  }

  #run(request: NumberedCommand, contents: Contents): Promise<unknown> {
    const { route, submitter } = this;
    const { command, encoded, keyed } = contents;
    const release = route.reserve(encoded.bytes + (keyed?.passed?.bytes ?? 0));
    if (release instanceof RaftNodeError) {
      keyed?.passed?.drop();
      return route.retrier.refuse(request, release);
    }
    request.explainInvalid = (error) => submitter.explainInvalid?.(command, encoded, error);
    const attempt = (): Promise<unknown> => {
      submitter.requireAvailable(command);
      // A command that is refused while it waits for its turn takes no number, and is never encoded.
      const propose = (): Promise<unknown> => this.#propose(request, contents, encoded.form());
      const send = (): Promise<unknown> => route.inTurn(request, propose);
      return this.setup.prepare(request)?.then(send) ?? send();
    };
    return route.retrier.run(request, attempt, release);
  }

  /** No closure here may capture `form`. Its payload can be a copy for the leader, which the backlog has not counted. */
  #propose(request: NumberedCommand, contents: Contents, form: CommandForm): Promise<unknown> {
    const { port, setup, submitter } = this;
    const { name } = contents.command;
    const { shorter, parsedBy, hasFingerprint } = form;
    const fingerprint = hasFingerprint ? contents.keyed?.fingerprint : undefined;
    const id = request.id(maxOf(this.#knownIndex, port.node.commit), fingerprint, parsedBy);
    const entry = encodeCommand(id, setup.nowMs(), contents.key, name, form.payload);
    const retryShorter = (error: unknown): Promise<unknown> => {
      if (shorter === undefined || request.failureOf(error)?.reason !== "tooLarge") throw error;
      return this.#propose(request, contents, {
        payload: shorter,
        shorter: undefined,
        parsedBy,
        hasFingerprint,
      });
    };
    // Errors are caught only if there is a shorter form to try, because rethrowing them would make every refusal costly.
    return this.route
      .attempt(submitter.toProposal(entry, contents.decoded), request)
      .then(
        (applied) => this.#resultOf(request, name, applied),
        shorter === undefined ? undefined : retryShorter,
      );
  }

  /** @throws RaftNodeError `proposalDropped` if the entry had no effect, and the command has to be sent again */
  #resultOf(request: NumberedCommand, name: string, { index, result }: ProposeResult): unknown {
    this.#knownIndex = maxOf(this.#knownIndex, index);
    const outcome = outcomeText(result);
    const problem = this.submitter.whyDropped(name, outcome);
    if (problem !== undefined) throw new RaftNodeError("proposalDropped", problem);
    request.releaseId();
    // After its session has expired, a command can start again under a new ID, unless an attempt may have been applied.
    request.mayRetry =
      outcome === Outcome.expired &&
      request.attempts.outcome === "notApplied" &&
      request.clientId === undefined;
    if (outcome !== Outcome.expired) return resultOf(this.submitter, name, outcome, request.attempts.outcome);
    throw new SessionExpired(name);
  }
}

/** @param earlier the outcome of the attempts that got no result */
export function resultOf(
  submitter: Submitter,
  name: string,
  outcome: string,
  earlier: WriteOutcome = "notApplied",
): unknown {
  const text = outcome.slice(1);
  switch (outcome[0]) {
    case Outcome.applied:
      return decodeValue(text);
    case Outcome.rejected:
      throw new CommandRejected(name, ...(decodeValue(text) as RejectionParts));
    case Outcome.failed:
      // The session does not record a skipped entry, so an earlier attempt that was delayed may still be applied.
      if (outcome === SKIPPED_OUTCOME && earlier !== "notApplied")
        throw new RaftNodeError(
          "outcomeUnknown",
          `an attempt of command ${name} got no response, and the last one failed: ${text}`,
        );
      throw new CommandFailed(name, submitter.explainFailure?.(name, text) ?? text);
    case Outcome.invalid:
      // The first use of the ID may have been an attempt of this call that a proxy has resent.
      throw new RaftNodeError("invalidArgument", text, { outcome: text === REUSED_ID ? "unknown" : earlier });
    case Outcome.displaced:
      throw outcomeDisplaced(earlier !== "notApplied");
    default:
      throw new RaftNodeError(
        "outcomeUnknown",
        `the leader does not run a typed machine, so it misread command ${name}`,
      );
  }
}
