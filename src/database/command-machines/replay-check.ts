// After a crash, a node applies acknowledged commands again, possibly with an edited handler. This sums up checksums of what the
// commands change, so that the node can note the sums with its applied index, and compare them at its next start. A replay begins
// where the state was last saved, which is unknown until then. So there is a sum since each of the latest saves.

import { WrongRelease } from "../../protocol/apply-errors.js";
import type { LogIndex } from "../../raft/core/types.js";
import type { CommandEffects } from "../../raft/runtime/ports/machine-hooks.js";
import type { Command } from "../../raft/runtime/ports/state-machine.js";
import { hash32 } from "../../util/hash32.js";

/** Backups and snapshots that fail count as saves too, although no replay begins there. */
const MAX_SAVES = 16;
const NOTE = /^(\d+)\.(\d+)((?: \d+:-?\d+)+)$/;

/** The sums of the two checksums of `NetChanges`. */
interface Sums {
  readonly sum: number;
  readonly ofEntries: number;
}

interface Save extends Sums {
  readonly index: LogIndex;
}

const NO_SUMS: Sums = { sum: 0, ofEntries: 0 };

/** What an earlier process has noted. The sum of a save covers the commands after it, up to the last one. */
interface Note {
  readonly last: Pick<Command, "index" | "term">;
  readonly saves: readonly Save[];
  readonly file: string;
}

export class ReplayCheck implements CommandEffects {
  #sums = NO_SUMS;
  #last: Note["last"] = { index: 0n, term: 0n };
  /** Each has the values that `#sums` had then. */
  #saves: Save[];
  /** The index at which this process has got its state. */
  #baseIndex: LogIndex;
  /** Undefined once it is checked, or can no longer be. */
  #note: Note | undefined;
  #replayed = NO_SUMS;

  constructor(appliedIndex: LogIndex) {
    this.#baseIndex = appliedIndex;
    this.#saves = [{ index: appliedIndex, ...NO_SUMS }];
  }

  /** Whether the state may hold changes that the check is going to refuse. */
  get isPending(): boolean {
    return this.#expected !== undefined;
  }

  get #expected(): Save | undefined {
    const note = this.#note;
    return note?.saves.find(({ index }) => index >= this.#baseIndex && index < note.last.index);
  }

  /** A sum of entries follows as a second pair for its index, unless it is 0. Version 0.15.0 reads only the first. */
  describe(): string {
    const sums = this.#saves.map(({ index, sum, ofEntries }) => {
      const second = (this.#sums.ofEntries - ofEntries) | 0;
      return ` ${index}:${(this.#sums.sum - sum) | 0}${second === 0 ? "" : ` ${index}:${second}`}`;
    });
    return `${this.#last.index}.${this.#last.term}${sums.join("")}`;
  }

  expect(text: string, file: string): void {
    const [, index, term, sums] = NOTE.exec(text) ?? [];
    if (index === undefined || term === undefined || sums === undefined) return;
    const pairs = sums
      .trim()
      .split(" ")
      .map((pair) => pair.split(":"));
    const saves = [...Map.groupBy(pairs, ([savedIndex = ""]) => savedIndex)].map(
      ([savedIndex, [first, second]]): Save => ({
        index: BigInt(savedIndex),
        sum: Number(first?.[1]),
        ofEntries: Number(second?.[1] ?? 0),
      }),
    );
    this.#note = { last: { index: BigInt(index), term: BigInt(term) }, saves, file };
  }

  willSave(index: LogIndex): void {
    if (this.#saves.at(-1)?.index === index) return;
    this.#saves = [...this.#saves.slice(1 - MAX_SAVES), { index, ...this.#sums }];
  }

  restored(index: LogIndex): void {
    // A snapshot that replaces applied commands comes from another node.
    if (this.#last.index > 0n) this.#note = undefined;
    this.#baseIndex = index;
    this.#saves = [{ index, ...this.#sums }];
  }

  /**
   * @param checksum of the changes that the command has made
   * @param entryChecksum see `NetChanges.entryChecksum`
   * @throws WrongRelease if this completes a replay that differs
   */
  applied({ index, term }: Command, checksum: number, entryChecksum: number): void {
    const effects = { sum: effectOf(index, checksum), ofEntries: effectOf(index, entryChecksum) };
    this.#sums = plus(this.#sums, effects);
    this.#last = { index, term };
    const note = this.#note;
    if (note === undefined) return;
    const expected = this.#expected;
    if (expected !== undefined && index > expected.index) this.#replayed = plus(this.#replayed, effects);
    if (index < note.last.index) return;
    this.#note = undefined;
    const isSameLog = index === note.last.index && term === note.last.term;
    if (!isSameLog || expected === undefined || isAsNoted(this.#replayed, expected)) return;
    throw new WrongRelease(
      `the handlers of this release make other changes for the entries ${expected.index + 1n} to ${index} than those that were acknowledged: ` +
        `start the earlier release once, and stop it cleanly. To accept the new changes instead, delete ${note.file}`,
    );
  }
}

/** Changes of different commands must not make up for each other. */
function effectOf(index: LogIndex, checksum: number): number {
  return checksum === 0 ? 0 : hash32(String(index), checksum);
}

function plus(one: Sums, other: Sums): Sums {
  return { sum: (one.sum + other.sum) | 0, ofEntries: (one.ofEntries + other.ofEntries) | 0 };
}

/** A note of version 0.15.0 has no sum of entries. */
function isAsNoted(replayed: Sums, noted: Sums): boolean {
  return replayed.sum === noted.sum && (noted.ofEntries === 0 || replayed.ofEntries === noted.ofEntries);
}
