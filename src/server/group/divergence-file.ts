// The file that marks a replica as diverged. It exists only while the replica is.

import { existsSync } from "node:fs";
import { mkdir, rm } from "node:fs/promises";
import { join } from "node:path";
import type { DivergenceStore } from "../../raft/runtime/options.js";
import type { Divergence } from "../../raft/runtime/status/status.js";
import { isMissing } from "../../raft/storage/storage-files.js";
import type { Logger } from "../../util/logger.js";
import { SerialQueue } from "../../util/serial-queue.js";
import { DurableTextFile } from "../files/durable-text-file.js";

const FILE_NAME = "diverged";

export interface DivergenceFile extends DivergenceStore {
  /** Resolves when all saves have ended. */
  idle(): Promise<void>;
}

export function isMarkedDiverged(folder: string): boolean {
  return existsSync(join(folder, FILE_NAME));
}

/** @param folder the group's folder, which need not exist */
export async function openDivergenceFile(folder: string, logger: Logger): Promise<DivergenceFile> {
  const path = join(folder, FILE_NAME);
  const file = new DurableTextFile(path, logger);
  // A failing read takes a turn of the event loop, in which the groups that are already open replay their logs.
  const text = isMissing(path) ? undefined : await file.read();
  const saves = new SerialQueue();
  const write = async (divergence: Divergence | undefined): Promise<void> => {
    if (divergence === undefined) return rm(path, { force: true });
    await mkdir(folder, { recursive: true });
    await file.write(`${divergence.agreedIndex} ${divergence.index}${divergence.forked ? " forked" : ""}\n`);
  };
  return {
    initial: text === undefined ? undefined : parse(text),
    save: (divergence) => {
      saves
        .add(() => write(divergence))
        .catch((error: unknown) =>
          logger.error({ file: path, error }, "the record of a divergence could not be saved"),
        );
    },
    idle: () => saves.settled(),
  };
}

/** A damaged file still marks the replica. The next comparison removes it if the state agrees. */
function parse(text: string): Divergence {
  const [, agreedIndex = "0", index = "1", forked] =
    /^(\d{1,19}) ([1-9]\d{0,18})( forked)?\n$/.exec(text) ?? [];
  return {
    agreedIndex: BigInt(agreedIndex),
    index: BigInt(index),
    ...(forked !== undefined && { forked: true }),
  };
}
