// A snapshot of a state in memory copies all of it, however little has changed. One that only shortens the log therefore waits until
// the commands since the last one outweigh it. The cost for each command then does not grow with the state.

const LOG_PER_SNAPSHOT = 8;
/** The most by which the logs of a process grow for this. */
const MAX_AWAITED_BYTES = 32 * 1024 * 1024;
/** A command weighs this much more than its size, for its record in the log. */
const ENTRY_WEIGHT = 64;

export class SnapshotWorth {
  #unsavedBytes = 0;
  #snapshotBytes = 0;

  /** @param groupCount returns how many groups the process runs */
  constructor(private readonly groupCount: () => number = () => 1) {}

  get isWorthTaking(): boolean {
    const shareBytes = MAX_AWAITED_BYTES / Math.max(1, this.groupCount());
    return this.#unsavedBytes >= Math.min(LOG_PER_SNAPSHOT * this.#snapshotBytes, shareBytes);
  }

  commandApplied(bytes: number): void {
    this.#unsavedBytes += ENTRY_WEIGHT + bytes;
  }

  /** A snapshot of this size was taken. */
  taken(bytes: number): void {
    this.#snapshotBytes = bytes;
    this.#unsavedBytes = 0;
  }
}
