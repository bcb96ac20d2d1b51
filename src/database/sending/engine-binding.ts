// Connects the typed API to an engine on a running node. An engine that treats commands, queries or changes differently extends this class.

import { RepeatableHandler } from "../../protocol/keys/repeatable-handler.js";
import type { AppliedCommand } from "../feed/change-history.js";
import { outcomeText } from "../ledger/entry-format.js";
import type { CompiledCommand, Machine } from "../machine.js";
import type { Change } from "../protocol/typed/changes.js";
import { decodeValue } from "../protocol/values/plain-data.js";
import { type OptionsWithId, REQUEST_FINGERPRINT } from "./client-id.js";
import type { NodeLink } from "./command-request.js";
import { CommandSender } from "./command-sender.js";
import { GroupSetup } from "./group-setup.js";
import { KeyedCommands } from "./keyed-commands.js";
import type { Submitter } from "./submitter.js";

export class EngineBinding {
  readonly sender: CommandSender;
  protected readonly setup: GroupSetup;
  readonly #keyed: KeyedCommands;

  constructor({ stateMachine, port, route }: NodeLink, submitter: Submitter) {
    this.setup = new GroupSetup(stateMachine, port, route, submitter);
    this.sender = new CommandSender(port, route, this.setup, submitter);
    this.#keyed = new KeyedCommands(this.sender, stateMachine, port, submitter);
  }

  send(command: CompiledCommand, input: unknown, options?: OptionsWithId): Promise<unknown> {
    const refusal = RepeatableHandler.refusalOf(command.name, options);
    if (refusal !== undefined) return Promise.reject(refusal);
    // The sender refuses a key of another type, which no earlier call can have used.
    if (typeof options?.idempotencyKey === "string") return this.#keyed.send(command, input, options);
    const fingerprint = options?.[REQUEST_FINGERPRINT];
    return this.sender.send(command, input, options, fingerprint === undefined ? undefined : { fingerprint });
  }

  runQuery<Result>(_name: string, run: () => Result): Result {
    return this.setup.runWithTime(run);
  }

  decodeChange(machine: Machine, { index, now, data, outcome }: AppliedCommand): Change {
    const { name = "", input } = machine.decodeCommand(data) ?? {};
    return { index, now, command: name, input, result: decodeValue(outcomeText(outcome).slice(1)) };
  }
}
