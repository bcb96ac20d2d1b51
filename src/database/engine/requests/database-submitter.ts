// Sends the commands of a database as requests: the input travels as it was passed, and the leader validates it.

import { RaftNodeError } from "../../../raft/runtime/errors.js";
import { heldBytesOf } from "../../../util/bytes.js";
import { formatWith, hasFeature } from "../../formats.js";
import { encodePlain, type Payload } from "../../input/input.js";
import { encodeSetup, Outcome } from "../../ledger/entry-format.js";
import { fingerprintOfBytes } from "../../ledger/fingerprint.js";
import { withDeletionAdvice } from "../../protocol/values/library-limits.js";
import type { DecodedInput } from "../../sending/decoded-input.js";
import {
  type CommandCall,
  type CommandForm,
  type EncodedCommand,
  type Fingerprints,
  isUnchangedBy,
  type Preparation,
  type SentCommand,
  type Submitter,
} from "../../sending/submitter.js";
import type { Database } from "../database.js";
import { localProposal } from "./local-proposal.js";
import { OPERATOR_COMMAND } from "./operator-command.js";
import { encodeBeginning, REQUEST_MARK } from "./proposals.js";
import { parseRequest, requestOfText, withoutBinary } from "./request-input.js";

export class DatabaseSubmitter implements Submitter {
  /** Whether this node has committed the entry that makes the state a database. It may not have applied it yet. */
  #hasWrittenBeginning = false;

  constructor(
    private readonly database: Pick<
      Database,
      "isActive" | "hold" | "receipts" | "hasCheckedIds" | "wantsCheckedIds"
    >,
    private readonly node: { readonly isLeader: boolean },
  ) {}

  /** The first command makes a blank state a database, without waiting for every member. */
  async setUp({ survey, retry }: Preparation): Promise<boolean> {
    const formats = await survey();
    if (!this.database.isActive && !this.#hasWrittenBeginning) {
      await retry((propose) => propose(encodeBeginning()));
      this.#hasWrittenBeginning = true;
    }
    // The leader would drop the commands meanwhile. Here they keep their order.
    if (this.database.hold !== undefined) await this.database.hold;
    if (!this.database.wantsCheckedIds || this.database.hasCheckedIds) return true;
    return formats.every((format) => hasFeature(format, "checkedIds")) && this.#enableCheckedIds(retry);
  }

  /** Returns false if the leader's disk is full, because the commands that delete rows must still reach it. */
  async #enableCheckedIds(retry: Preparation["retry"]): Promise<boolean> {
    try {
      await retry((propose) => propose(encodeSetup(formatWith("checkedIds"), "")));
      return true;
    } catch (error) {
      if (error instanceof RaftNodeError && error.code === "noSpace") return false;
      throw error;
    }
  }

  encode(command: SentCommand, input: unknown, text?: string): EncodedCommand | Promise<EncodedCommand> {
    const payload = text === undefined ? command.input.encode(input) : requestOfText(text);
    return payload instanceof Promise
      ? payload.then((ready) => this.#asRequest(command, ready))
      : this.#asRequest(command, payload);
  }

  /**
   * Another node may run another release, so it gets the fields that this one does not declare, and the binary form of a protobuf
   * message. A request that is too large with them travels without.
   */
  #asRequest({ input }: SentCommand, payload: Payload): EncodedCommand {
    const form = (): CommandForm => {
      const short = withoutBinary(payload) ?? payload;
      const isForwarded = !this.node.isLeader && typeof payload === "string";
      const first = isForwarded ? (input.forOtherNode?.(payload) ?? payload) : short;
      const shorter = first === short ? undefined : short;
      return { payload: first, shorter, parsedBy: REQUEST_MARK, hasFingerprint: true };
    };
    return { bytes: heldBytesOf(payload), form };
  }

  /** Only the leader knows which commands its release has. */
  requireAvailable(): void {}

  toProposal(entry: Uint8Array, decoded: DecodedInput | undefined): Uint8Array {
    return this.node.isLeader ? localProposal(entry, decoded) : entry;
  }

  whyDropped(name: string, outcome: string): string | undefined {
    return outcome === Outcome.stale ? `the state changed while the leader ran command ${name}` : undefined;
  }

  /** An operator's batch has no handler that could follow the advice. */
  explainFailure(name: string, problem: string): string {
    return name === OPERATOR_COMMAND ? problem : withDeletionAdvice(problem);
  }

  /** An error from another node lacks the schema's issues, so this node validates the input too, unless the schema is async. */
  explainInvalid(
    { schema, message }: SentCommand,
    encoded: EncodedCommand,
    error: RaftNodeError,
  ): RaftNodeError {
    if (schema === undefined || Array.isArray(error.cause) || error.outcome !== "notApplied") return error;
    try {
      const parsed = parseRequest({ schema, message }, Buffer.from(encoded.form().payload));
      if (parsed instanceof Promise) parsed.catch(() => {});
    } catch (own) {
      if (own instanceof RaftNodeError && own.message === error.message) return own;
    }
    return error;
  }

  async isRetryOf({ ofParsed }: Fingerprints, { command, input }: CommandCall): Promise<boolean> {
    const { name } = command;
    try {
      if (fingerprintOfBytes(name, encodePlain(name, input)) !== ofParsed) return false;
    } catch {
      // The input is not plain data, so it cannot equal the output of a schema.
      return false;
    }
    return isUnchangedBy(command, input);
  }

  hasTraceOf(key: string): boolean {
    return this.database.receipts?.has(key) === true;
  }
}
