// Sends some writes with an idempotency key twice, as a node does whose response was lost. A test thus gets results from receipts too.

import { bytesOf, type LocalClient } from "../../raft/routing/local-client.js";
import { RaftNodeError } from "../../raft/runtime/errors.js";
import type { ProposeResult } from "../../raft/runtime/requests/proposals.js";

export type SendWrite = LocalClient["write"];

const REPEAT_EVERY = 3;

export class RepeatedWrites {
  #keyedWrites = 0;

  wrap(send: SendWrite): SendWrite {
    return (command, options, tag) => {
      if (tag === undefined) return send(command, options);
      this.#keyedWrites += 1;
      if (this.#keyedWrites % REPEAT_EVERY !== 0) return send(command, options, tag);
      // The caller may reuse its buffer.
      const copy = Buffer.from(bytesOf(command));
      return sendTwice(() => send(copy, options, tag));
    };
  }
}

/** If a fault stops the repetition, the first result counts, so that no write fails only because it was repeated. */
async function sendTwice(send: () => Promise<ProposeResult>): Promise<ProposeResult> {
  const first = await send();
  try {
    return await send();
  } catch (error) {
    if (error instanceof RaftNodeError) return first;
    throw error;
  }
}
