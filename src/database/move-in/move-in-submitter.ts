// Sends the commands of a database that has `previous`. Each attempt is parsed for whichever of them applies, and a new group may
// skip `previous` altogether.

import { RaftNodeError } from "../../raft/runtime/errors.js";
import type { CommandEngine } from "../command-machines/command-engine.js";
import { CommandSubmitter, isRetryIn, type Payloads } from "../command-machines/command-submitter.js";
import type { DatabaseSubmitter } from "../engine/requests/database-submitter.js";
import { encodeBeginning } from "../engine/requests/proposals.js";
import { withoutBinary } from "../engine/requests/request-input.js";
import type { Payload } from "../input/input.js";
import type { Machine } from "../machine.js";
import type { DecodedInput } from "../sending/decoded-input.js";
import type { ReplicaServices } from "../sending/replica-port.js";
import type {
  CommandCall,
  CommandForm,
  EncodedCommand,
  Fingerprints,
  Preparation,
  SentCommand,
} from "../sending/submitter.js";

export class MoveInSubmitter extends CommandSubmitter {
  constructor(
    machine: Machine,
    previous: CommandEngine,
    private readonly next: DatabaseSubmitter,
    private readonly port: Pick<ReplicaServices, "surveyBeginning">,
  ) {
    super(machine, previous);
  }

  /** Whether the group is new, and may still begin as a database instead of with `previous`. */
  get #mayBeginAsDatabase(): boolean {
    return this.engine.backend.ledger.isBlank && this.port.surveyBeginning !== undefined;
  }

  override async setUp(preparation: Preparation): Promise<boolean> {
    if (this.#mayBeginAsDatabase) await this.#begin(preparation);
    return this.engine.backend.ledger.isDatabase ? this.next.setUp(preparation) : super.setUp(preparation);
  }

  /** Makes a new group a database at once if a member needs that, or may soon. */
  async #begin({ catchUp, retry }: Preparation): Promise<void> {
    await catchUp();
    const beginning = this.#mayBeginAsDatabase ? await this.port.surveyBeginning?.() : undefined;
    if (beginning === undefined || beginning === "previous") return;
    await retry(async (propose) => {
      try {
        if (this.#mayBeginAsDatabase) await propose(encodeBeginning());
      } catch (error) {
        // The leader refuses the entry if it still runs `previous`, or has appended a command for it.
        const isRefused = error instanceof RaftNodeError && error.code === "proposalDropped";
        if (!isRefused || beginning === "database") throw error;
      }
    });
    await catchUp();
  }

  override requireAvailable(command: SentCommand): void {
    if (!this.#mayBeginAsDatabase) super.requireAvailable(command);
  }

  override toProposal(entry: Uint8Array, decoded?: DecodedInput): Uint8Array {
    return this.next.toProposal(entry, decoded);
  }

  protected override formOf(name: string, newest: Payload, earlier?: Payloads): CommandForm {
    const form = super.formOf(name, newest, earlier);
    return { ...form, shorter: withoutBinary(form.payload) };
  }

  override whyDropped(name: string, outcome: string): string | undefined {
    return super.whyDropped(name, outcome) ?? this.next.whyDropped(name, outcome);
  }

  explainFailure(name: string, problem: string): string {
    return this.next.explainFailure(name, problem);
  }

  explainInvalid(command: SentCommand, encoded: EncodedCommand, error: RaftNodeError): RaftNodeError {
    return this.next.explainInvalid(command, encoded, error);
  }

  override async isRetryOf(first: Fingerprints, call: CommandCall): Promise<boolean> {
    return (await this.next.isRetryOf(first, call)) || isRetryIn(this.machine.previous, first, call);
  }

  override hasTraceOf(key: string): boolean {
    return super.hasTraceOf(key) || this.next.hasTraceOf(key);
  }
}
