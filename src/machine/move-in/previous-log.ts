// Compacts the log up to the entry that has made the state a database. Only `previous` can apply the entries before it, so a
// release without `previous` could not start from them, and a new member with such a release must be sent a snapshot instead.

import type { LogIndex } from "../../raft/core/types.js";
import type { Clock, Logger } from "../../raft/runtime/ports.js";
import type { RaftNode } from "../../raft/runtime/raft-node.js";
import { delay } from "../../util/delay.js";
import type { Engine } from "../engine.js";

const RETRY_MS = 200;

interface PreviousLogParts {
  readonly node: Pick<RaftNode, "compact" | "status" | "takeSnapshot">;
  readonly engine: Pick<Engine, "backend">;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly stopped: AbortSignal;
}

/** Resolves when the log begins after `upTo`, or the node has stopped. It never rejects. */
export async function discardPreviousLog(parts: PreviousLogParts, upTo: LogIndex): Promise<void> {
  const { node, engine, clock, logger, stopped } = parts;
  const compact = async (): Promise<boolean> => (await node.compact({ upTo })).firstIndex > upTo;
  while (!stopped.aborted && node.status().firstIndex <= upTo) {
    // A snapshot copies every row, so tables on disk get the time to be flushed.
    const mayNeedSnapshot = engine.backend.inMemory || engine.backend.durableIndex >= upTo;
    try {
      if (await compact()) return;
      if (mayNeedSnapshot && (await node.takeSnapshot().then(compact))) return;
    } catch (error) {
      logger.debug({ error }, "the entries of the previous machine are not compacted yet");
    }
    await delay(clock, RETRY_MS, stopped);
  }
}
