// Finds the entry at which a process keeps dying. While a replica replays its log after a start, a small file names the commands
// that are being applied. The file is never flushed: it only has to outlive the process.

import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import type { LogIndex } from "../../../raft/core/types.js";
import type { Logger } from "../../../util/logger.js";

const FILE_NAME = "applying";
const FORMAT = /^(\d{1,20}) (\d{1,20}) (\d{1,3}) (\d{1,20}) (\d{1,20})\n$/;
/** The first death only narrows the search to a batch, and a single one in a command may have had another cause. */
const DEATHS_TO_HOLD = 3;

export interface IndexSpan {
  readonly first: LogIndex;
  readonly last: LogIndex;
}

/** Commands during which the process has died. */
export interface Suspects extends IndexSpan {
  readonly deaths: number;
}

const NO_SPAN: IndexSpan = { first: 0n, last: 0n };
const NO_SUSPECTS: Suspects = { ...NO_SPAN, deaths: 0 };

/** Reads what earlier processes have left in a group's folder. An absent or damaged file shows no deaths. */
export function readSuspects(folder: string): Suspects {
  const file = join(folder, FILE_NAME);
  let text = "";
  try {
    // A failing read costs far more than this check, and a node may have thousands of groups.
    if (existsSync(file)) text = readFileSync(file, "utf8");
  } catch {
    return NO_SUSPECTS;
  }
  const [first = 0n, last = 0n, deaths = 0n, from = 0n, to = 0n] = (FORMAT.exec(text) ?? [])
    .slice(1)
    .map(BigInt);
  if (from === 0n) return { first, last, deaths: Number(deaths) };
  const isAgain = from === to && first <= from && to <= last;
  return { first: from, last: to, deaths: isAgain ? Number(deaths) + 1 : 1 };
}

/** Returns the index of the one command that has killed the process repeatedly, if there is one. */
export function poisonOf({ first, deaths }: Suspects): LogIndex | undefined {
  return deaths >= DEATHS_TO_HOLD ? first : undefined;
}

export class ReplayMarker {
  #suspects: Suspects;
  readonly #file: string;
  #hasWarned = false;

  constructor(
    folder: string,
    private readonly logger: Logger,
  ) {
    this.#file = join(folder, FILE_NAME);
    this.#suspects = readSuspects(folder);
  }

  get suspects(): Suspects {
    return this.#suspects;
  }

  begin(commands: IndexSpan): void {
    this.#save(this.#suspects, commands);
  }

  /** The process has survived the attempt, and the state has reached this index. */
  end(appliedIndex: LogIndex): void {
    if (appliedIndex >= this.#suspects.last) this.#suspects = NO_SUSPECTS;
    this.#save(this.#suspects, NO_SPAN);
  }

  /** Lets the next process try the command once more, because it may have more memory or a corrected program. */
  allowRetry(): void {
    this.#save({ ...this.#suspects, deaths: DEATHS_TO_HOLD - 1 }, NO_SPAN);
  }

  #save({ first, last, deaths }: Suspects, running: IndexSpan): void {
    try {
      if (deaths === 0 && running === NO_SPAN) {
        rmSync(this.#file, { force: true });
        return;
      }
      mkdirSync(dirname(this.#file), { recursive: true });
      writeFileSync(this.#file, `${first} ${last} ${deaths} ${running.first} ${running.last}\n`);
    } catch (error) {
      // A full disk must not keep the replica from applying the deletions that free it.
      if (!this.#hasWarned)
        this.logger.warn(
          { file: this.#file, error },
          "the entries that are being applied could not be noted",
        );
      this.#hasWarned = true;
    }
  }
}
