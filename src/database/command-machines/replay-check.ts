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

interface Save {
  readonly index: LogIndex;
  readonly sum: number;
}

/** What an earlier process has noted. The sum of a save covers the commands after it, up to the last one. */
interface Note {
  readonly last: Pick<Command, "index" | "term">;
  readonly saves: readonly Save[];
  readonly file: string;
}

export class ReplayCheck implements CommandEffects {
  #sum = 0;
  #last: Note["last"] = { index: 0n, term: 0n };
  /** Each has the value that `#sum` had then. */
  #saves: Save[];
  /** The index at which this process has got its state. */
  #baseIndex: LogIndex;
  /** Undefined once it is checked, or can no longer be. */
  #note: Note | undefined;
  #replayedSum = 0;

  constructor(appliedIndex: LogIndex) {
    this.#baseIndex = appliedIndex;
    this.#saves = [{ index: appliedIndex, sum: 0 }];
  }

  /** Whether the state may hold changes that the check is going to refuse. */
  get isPending(): boolean {
    return this.#expected !== undefined;
  }

  get #expected(): Save | undefined {
    const note = this.#note;
    return note?.saves.find(({ index }) => index >= this.#baseIndex && index < note.last.index);
  }

  describe(): string {
    const sums = this.#saves.map(({ index, sum }) => ` ${index}:${(this.#sum - sum) | 0}`);
    return `${this.#last.index}.${this.#last.term}${sums.join("")}`;
  }

  expect(text: string, file: string): void {
    const [, index, term, sums] = NOTE.exec(text) ?? [];
    if (index === undefined || term === undefined || sums === undefined) return;
    const saves = sums
      .trim()
      .split(" ")
      .map((pair): Save => {
        const [savedIndex = "", sum] = pair.split(":");
        return { index: BigInt(savedIndex), sum: Number(sum) };
      });
    this.#note = { last: { index: BigInt(index), term: BigInt(term) }, saves, file };
  }

  willSave(index: LogIndex): void {
    if (this.#saves.at(-1)?.index === index) return;
    this.#saves = [...this.#saves.slice(1 - MAX_SAVES), { index, sum: this.#sum }];
  }

  restored(index: LogIndex): void {
    // A snapshot that replaces applied commands comes from another node.
    if (this.#last.index > 0n) this.#note = undefined;
    this.#baseIndex = index;
    this.#saves = [{ index, sum: this.#sum }];
  }

  /**
   * @param checksum of the changes that the command has made
   * @throws WrongRelease if this completes a replay that differs
   */
  applied({ index, term }: Command, checksum: number): void {
    // Changes of different commands must not make up for each other.
    const effect = checksum === 0 ? 0 : hash32(String(index), checksum);
    this.#sum = (this.#sum + effect) | 0;
    this.#last = { index, term };
    const note = this.#note;
    if (note === undefined) return;
    const expected = this.#expected;
    if (expected !== undefined && index > expected.index)
      this.#replayedSum = (this.#replayedSum + effect) | 0;
    if (index < note.last.index) return;
    this.#note = undefined;
    const isSameLog = index === note.last.index && term === note.last.term;
    if (!isSameLog || expected === undefined || expected.sum === this.#replayedSum) return;
    throw new WrongRelease(
      `the handlers of this release make other changes for the entries ${expected.index + 1n} to ${index} than those that were acknowledged: ` +
        `start the earlier release once, and stop it cleanly. To accept the new changes instead, delete ${note.file}`,
    );
  }
}
