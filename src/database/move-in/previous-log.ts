// Compacts the log up to the entry that has made the state a database. Only `previous` can apply the entries before it, so a
// release without `previous` could not start from them, and a new member with such a release must be sent a snapshot instead.

import type { LogIndex } from "../../raft/core/types.js";
import { delay } from "../../util/delay.js";
import { wholeNodeOf } from "../engine/database-binding.js";
import type { Engine } from "../engine-port.js";
import type { NodeLink } from "../sending/command-request.js";

const RETRY_MS = 200;

/** Resolves when the log begins after `upTo`, or the node has stopped. It never rejects. */
export async function discardPreviousLog(engine: Engine, link: NodeLink, upTo: LogIndex): Promise<void> {
  const { port, stopped } = link;
  const node = wholeNodeOf(port);
  const compact = async (): Promise<boolean> => (await node.compact({ upTo })).firstIndex > upTo;
  while (!stopped.aborted && node.status().firstIndex <= upTo) {
    // A snapshot copies every row, so tables on disk get the time to be flushed.
    const mayNeedSnapshot = engine.backend.inMemory || engine.backend.durableIndex >= upTo;
    try {
      if (await compact()) return;
      if (mayNeedSnapshot && (await node.takeSnapshot().then(compact))) return;
    } catch (error) {
      port.logger.debug({ error }, "the entries of the previous machine are not compacted yet");
    }
    await delay(port.clock, RETRY_MS, stopped);
  }
}
