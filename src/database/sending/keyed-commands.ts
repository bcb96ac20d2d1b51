// Sends commands that have an idempotency key. Such a call may be a retry, so its own failure says nothing about the key: this
// release may refuse an input that an earlier one has applied. Only the ledger knows.

import { CALL_KEYS, type OptionsWithKeys } from "../../protocol/keys/call-keys.js";
import type { CommandOptions } from "../../protocol/keys/command-options.js";
import { plainOptions } from "../../raft/core/plain-options.js";
import { RaftNodeError } from "../../raft/runtime/errors.js";
import { uncertain } from "../../raft/runtime/receipts/key-rules.js";
import { fingerprintOfInput, fingerprintOfParsed } from "../ledger/fingerprint.js";
import type { KeyedOutcome } from "../ledger/idempotency-keys.js";
import type { CompiledCommand } from "../machine.js";
import { CommandRequest, type NodeLink } from "./command-request.js";
import { type CommandSender, resultOf } from "./command-sender.js";
import { DECODED_INPUT, type OptionsWithInput } from "./decoded-input.js";
import { PassedInput } from "./passed-input.js";
import type { ReplicaServices } from "./replica-port.js";
import type { Submitter } from "./submitter.js";

const UNCHECKED = "; the node could not check whether an earlier call with this idempotencyKey was applied";

interface KeyedCall {
  readonly command: CompiledCommand;
  readonly passed: PassedInput;
  readonly fingerprint: string | undefined;
}

export class KeyedCommands {
  constructor(
    private readonly sender: CommandSender,
    private readonly stateMachine: NodeLink["stateMachine"],
    private readonly port: ReplicaServices,
    private readonly submitter: Submitter,
  ) {}

  /** Uses the next key of the command's call, unless the handler has chosen another key. */
  send(
    command: CompiledCommand,
    input: unknown,
    options: OptionsWithKeys & OptionsWithInput,
  ): Promise<unknown> {
    const passed = new PassedInput(input, options[DECODED_INPUT]?.text);
    const call = { command, passed, fingerprint: fingerprintOfRequest(command, input) };
    const keys = options[CALL_KEYS];
    if (keys === undefined || keys.clientKey !== options.idempotencyKey)
      return this.#send(call, input, options);
    return keys.use(call.fingerprint ?? input, (key) =>
      this.#send(call, input, { ...plainOptions(options), idempotencyKey: key }),
    );
  }

  /** It is not async, because it would retain the input while it waits. */
  #send(call: KeyedCall, input: unknown, options: CommandOptions): Promise<unknown> {
    const { port } = this;
    const { command, passed, fingerprint } = call;
    // Only commands with a key are sent through this class.
    const { signal, deadlineMs = port.defaultDeadlineMs, idempotencyKey = "" } = options;
    const deadlineAtMs = port.clock.nowMs() + Math.min(deadlineMs, port.maxDeadlineMs);
    return this.sender.send(command, input, options, { fingerprint, passed }).catch((error: unknown) => {
      if (!(error instanceof RaftNodeError) || error.outcome !== "notApplied") throw error;
      const limits = { signal, deadlineMs: Math.max(1, deadlineAtMs - port.clock.nowMs()) };
      return this.#earlierResult(call, idempotencyKey, limits, error);
    });
  }

  /** Settles as the first command with this key did, if the call that has failed with `error` repeats it. */
  async #earlierResult(
    call: KeyedCall,
    key: string,
    limits: CommandOptions,
    error: RaftNodeError,
  ): Promise<unknown> {
    const first = await this.#findFirst(call, key, limits).catch(() =>
      Promise.reject(uncertain(error, UNCHECKED)),
    );
    if (first === undefined) throw this.submitter.hasTraceOf(key) ? uncertain(error) : error;
    if (!first.isSame) throw uncertain(error);
    return resultOf(this.submitter, call.command.name, first.outcome);
  }

  /** Looks up the command that has used the key, and whether it had the same name and input. */
  async #findFirst(
    call: KeyedCall,
    key: string,
    { deadlineMs, signal }: CommandOptions,
  ): Promise<{ readonly outcome: string; readonly isSame: boolean } | undefined> {
    const { port, stateMachine } = this;
    const request = new CommandRequest(port, { deadlineMs, signal });
    const problem = `command ${call.command.name} could not be compared with earlier ones in time`;
    const limits = { deadlineMs: request.requireTime(), signal };
    const first = await port.read(() => stateMachine.ledger.findKey(key), limits);
    if (first === undefined) return undefined;
    return { outcome: first.outcome, isSame: await request.waitFor(this.#isRetryOf(first, call), problem) };
  }

  async #isRetryOf(first: KeyedOutcome, { command, passed, fingerprint }: KeyedCall): Promise<boolean> {
    const known = first.fingerprint.split(",");
    const ofParsed = known[0];
    const ofPassed = known.at(-1);
    if (fingerprint === ofPassed) return true;
    const input = passed.read();
    return (
      input !== undefined && this.submitter.isRetryOf({ ofParsed, ofPassed }, { command, input: input.value })
    );
  }
}

/** Hashes what the caller has passed. If that is not plain data, it hashes what a synchronous schema makes of it. */
function fingerprintOfRequest(command: CompiledCommand, input: unknown): string | undefined {
  const fingerprint = fingerprintOfInput(command.name, input);
  if (fingerprint !== undefined) return fingerprint;
  try {
    const payload = command.input.encode(input);
    if (!(payload instanceof Promise)) return fingerprintOfParsed(command, payload);
    payload.catch(() => {});
  } catch {
    // The sender reports invalid input.
  }
  return undefined;
}
