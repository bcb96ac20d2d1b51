// Proposes an operator's batches. They are never forwarded as commands, because only the leader itself can attach a batch to a request.

import { CommandFailed } from "../../../protocol/command-errors.js";
import { CommandRejected } from "../../../protocol/command-rejected.js";
import type { StateCallOptions } from "../../../raft/routing/local-client.js";
import { invalid, RaftNodeError } from "../../../raft/runtime/errors.js";
import { unvalidatedCodec } from "../../input/input.js";
import { decodeEntry } from "../../ledger/entry-format.js";
import { fingerprintOfBytes } from "../../ledger/fingerprint.js";
import type { CommandRoute, NodeLink } from "../../sending/command-request.js";
import type { CommandSender } from "../../sending/command-sender.js";
import { LocalProposal } from "../requests/local-proposal.js";
import {
  type Batch,
  type BatchConflict,
  type BatchResult,
  OPERATOR_COMMAND,
} from "../requests/operator-command.js";

const MAX_KEY_BYTES = 128;
/** The input of this command is only the batch's key in `#inFlight`. The batch is attached to the entry later. */
const COMMAND = { name: OPERATOR_COMMAND, input: { ...unvalidatedCodec(OPERATOR_COMMAND), encode: String } };

export class BatchSender {
  /** The sender is created for the first batch, because most replicas never get one. */
  #sender: CommandSender | undefined;
  readonly #inFlight = new Map<number, Batch>();
  #sent = 0;

  constructor(
    private readonly link: NodeLink,
    private readonly createSender: (attempt: CommandRoute["attempt"]) => CommandSender,
  ) {}

  /**
   * @param key is empty if the caller will not retry
   * @throws RaftNodeError, which is `notLeader` on another node
   */
  async send(
    batch: Batch,
    key: string,
    { deadlineMs, signal }: StateCallOptions,
  ): Promise<BatchResult | BatchConflict> {
    if (Buffer.byteLength(key) > MAX_KEY_BYTES)
      throw invalid(`idempotency_key may have ${MAX_KEY_BYTES} bytes`);
    this.#sender ??= this.createSender(this.#attempt);
    // The prefix keeps the key apart from the application's idempotency keys, which are in the same ledger.
    const idempotencyKey = key === "" ? undefined : `${OPERATOR_COMMAND} ${key}`;
    // Stored fingerprints do not cover `ifAbsent`, and a retry must match them.
    const fingerprint =
      idempotencyKey &&
      fingerprintOfBytes(OPERATOR_COMMAND, JSON.stringify({ ...batch, ifAbsent: undefined }));
    this.#sent += 1;
    const number = this.#sent;
    this.#inFlight.set(number, batch);
    try {
      const options = { deadlineMs, signal, idempotencyKey };
      return (await this.#sender.send(COMMAND, number, options, { fingerprint })) as BatchResult;
    } catch (error) {
      if (error instanceof CommandRejected)
        return error.code === "alreadyExists"
          ? (error.details as BatchConflict)
          : { conflict: Number(error.details) };
      // The entry is too large, or the database refuses a row. In both cases, this reason makes an import split the batch to find the row.
      throw error instanceof CommandFailed ? new RaftNodeError("tooLarge", error.message) : error;
    } finally {
      this.#inFlight.delete(number);
    }
  }

  readonly #attempt: CommandRoute["attempt"] = (command, request) => {
    request.mayRetry = this.link.port.node.isLeader;
    if (!request.mayRetry) throw new RaftNodeError("notLeader", "this node is no longer the leader");
    const entry = decodeEntry(command);
    if (entry?.kind === "command" && command instanceof LocalProposal)
      command.batch = this.#inFlight.get(Number(entry.payload.toString()));
    return this.link.route.attempt(command, request);
  };
}
