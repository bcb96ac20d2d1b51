// Decides what follows when the write of a state stalls. It normally fails, so that the node exits and its supervisor restarts it.
// Nothing restarts a single group of a host, so such a write is awaited there. The states are opened by the user's code, and
// only their folder shows where they belong.

import { resolve, sep } from "node:path";
import { EndListeners } from "../../../util/end-listeners.js";
import type { Cancel, Logger } from "../../runtime/ports.js";

interface Waiting {
  readonly folder: string;
  readonly logger: Logger;
  readonly ending: EndListeners;
}

const waiting = new Set<Waiting>();

/** Keeps stalled writes below a folder from failing. The returned function ends that, also for those in flight. */
export function awaitStalledWrites(folder: string, logger: Logger): Cancel {
  const entry: Waiting = { folder: resolve(folder) + sep, logger, ending: new EndListeners() };
  waiting.add(entry);
  return () => {
    waiting.delete(entry);
    entry.ending.end();
  };
}

/** Calls `fail` as soon as a stalled write is no longer awaited, unless the returned function is called before. */
export function failUnlessAwaited(file: string, fail: () => void): Cancel | undefined {
  const entry = [...waiting].find(({ folder }) => file.startsWith(folder));
  if (entry === undefined) fail();
  entry?.logger.warn(
    { file, needsAction: true },
    "a write to a state file hangs, and its group waits: check the disk",
  );
  return entry?.ending.onEnd(fail);
}
