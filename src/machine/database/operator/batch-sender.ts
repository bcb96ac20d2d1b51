// Proposes an operator's batches. They are never forwarded as commands, because only the leader itself can attach a batch to a request.

import { CommandRejected } from "../../../protocol/command-rejected.js";
import type { StateCallOptions } from "../../../raft/routing/local-client.js";
import { invalid, RaftNodeError } from "../../../raft/runtime/errors.js";
import { CommandFailed } from "../../errors.js";
import { unvalidatedCodec } from "../../input/input.js";
import { decodeEntry } from "../../ledger/entry-format.js";
import { fingerprintOfBytes } from "../../ledger/fingerprint.js";
import type { CommandRoute } from "../../sending/command-request.js";
import { CommandSender } from "../../sending/command-sender.js";
import type { GroupSetup } from "../../sending/group-setup.js";
import type { ReplicaServices } from "../../sending/replica-port.js";
import type { Database } from "../database.js";
import { DatabaseSubmitter } from "../database-submitter.js";
import { attachBatch, type Batch, type BatchResult, OPERATOR_COMMAND } from "./command.js";

const MAX_KEY_BYTES = 128;
/** The input of this command is only the batch's key in `#inFlight`. The batch is attached to the entry later. */
const COMMAND = { name: OPERATOR_COMMAND, input: { ...unvalidatedCodec(OPERATOR_COMMAND), encode: String } };

/** The property under which the replica of a database has its sender. It is no part of the typed API. */
export const BATCH_SENDER = Symbol("batchSender");

export function batchSenderOf(replica: object): BatchSender | undefined {
  const sender: unknown = Reflect.get(replica, BATCH_SENDER);
  return sender instanceof BatchSender ? sender : undefined;
}

interface Services {
  readonly port: ReplicaServices;
  readonly route: CommandRoute;
  readonly setup: GroupSetup;
}

export class BatchSender {
  /** The sender is created for the first batch, because most replicas never get one. */
  #sender: CommandSender | undefined;
  readonly #inFlight = new Map<number, Batch>();
  #sent = 0;

  constructor(
    private readonly database: Database,
    private readonly services: Services,
  ) {}

  /**
   * @param key is empty if the caller will not retry
   * @throws RaftNodeError, which is `notLeader` on another node
   */
  async send(
    batch: Batch,
    key: string,
    { deadlineMs, signal }: StateCallOptions,
  ): Promise<BatchResult | { readonly conflict: number }> {
    if (Buffer.byteLength(key) > MAX_KEY_BYTES)
      throw invalid(`idempotency_key may have ${MAX_KEY_BYTES} bytes`);
    this.#sender ??= this.#createSender();
    // The prefix keeps the key apart from the application's idempotency keys, which are in the same ledger.
    const idempotencyKey = key === "" ? undefined : `${OPERATOR_COMMAND} ${key}`;
    const fingerprint = idempotencyKey && fingerprintOfBytes(OPERATOR_COMMAND, JSON.stringify(batch));
    this.#sent += 1;
    const number = this.#sent;
    this.#inFlight.set(number, batch);
    try {
      const options = { deadlineMs, signal, idempotencyKey };
      return (await this.#sender.send(COMMAND, number, options, fingerprint)) as BatchResult;
    } catch (error) {
      if (error instanceof CommandRejected) return { conflict: Number(error.details) };
      // The rows were validated before, so the command can fail only because its entry is too large.
      throw error instanceof CommandFailed ? new RaftNodeError("tooLarge", error.message) : error;
    } finally {
      this.#inFlight.delete(number);
    }
  }

  #createSender(): CommandSender {
    const { port, route, setup } = this.services;
    const attempt: CommandRoute["attempt"] = (command, request) => {
      request.mayRetry = port.node.isLeader;
      if (!request.mayRetry) throw new RaftNodeError("notLeader", "this node is no longer the leader");
      const entry = decodeEntry(command);
      if (entry?.kind === "command")
        attachBatch(command, this.#inFlight.get(Number(entry.payload.toString())));
      return route.attempt(command, request);
    };
    const local: CommandRoute = { retrier: route.retrier, inTurn: (_, send) => send(), attempt };
    return new CommandSender(port, local, setup, new DatabaseSubmitter(this.database, port.node));
  }
}
