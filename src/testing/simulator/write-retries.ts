// Gives some writes to a user's own state machine an idempotency key, and sends them again much later, on any node.

import { bytesOf } from "../../raft/routing/local-client.js";
import { RaftNodeError } from "../../raft/runtime/errors.js";
import { outcomeDisplaced } from "../../raft/runtime/receipts/key-rules.js";
import { digestOf, tagOf } from "../../raft/runtime/receipts/tag.js";
import type { ProposeResult } from "../../raft/runtime/requests/proposals.js";
import { describeBytes } from "../cluster/machine-driver.js";
import type { SendWrite } from "../cluster/repeated-writes.js";
import type { TestNode } from "../cluster/test-node.js";
import type { World } from "../cluster/world.js";
import type { Random } from "../time/random.js";
import { Finding } from "./failure.js";
import { KEYED_SHARE, MAX_AGE_MS, MAX_CALLS } from "./retries.js";

interface SentWrite {
  readonly command: Uint8Array;
  readonly idempotencyKey: string;
  readonly outcome: string;
  readonly startedMs: number;
}

export class WriteRetries {
  readonly #writes: SentWrite[] = [];
  #keys = 0;

  constructor(
    private readonly world: World,
    private readonly random: Random,
  ) {
    world.aroundWrite = (send) => this.#addingKeys(send);
  }

  /** Repeats one of the earlier writes. @throws Finding, or an error that a fault has caused */
  async retryOn(node: TestNode): Promise<void> {
    const writes = this.#writes.filter(({ startedMs }) => this.world.now - startedMs < MAX_AGE_MS);
    if (writes.length === 0) return;
    const { command, idempotencyKey, outcome } = this.random.pick(writes);
    const found = outcomeOf(await node.write(command, { idempotencyKey }));
    if (found === outcome) return;
    const problem = `a retry of ${describeBytes(command)} with its idempotency key on node ${node.id} has another outcome`;
    throw new Finding("cluster", problem, [`${outcome} vs ${found}`]);
  }

  #addingKeys(send: SendWrite): SendWrite {
    return (given, options, tag) => {
      const isChosen = tag === undefined && this.#keys < MAX_CALLS && this.random.chance(KEYED_SHARE);
      if (!isChosen) return send(given, options, tag);
      this.#keys += 1;
      const command = Buffer.from(bytesOf(given));
      const write = { command, idempotencyKey: `simulated retry ${this.#keys}`, startedMs: this.world.now };
      const response = send(command, options, tagOf(write.idempotencyKey, digestOf(command), false));
      response.then((first) => this.#writes.push({ ...write, outcome: outcomeOf(first) })).catch(() => {});
      return response;
    };
  }
}

/** Crashes can take a result from every node that the leader reaches. The key is still known then. */
export function isResultLost(error: unknown): boolean {
  return error instanceof RaftNodeError && error.message === outcomeDisplaced().message;
}

function outcomeOf({ index, result }: ProposeResult): string {
  return `${describeBytes(result)} at index ${index}`;
}
