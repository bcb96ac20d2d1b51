// Loads and validates the log of a group other than group 0.

import type { GroupId } from "../../../core/types.js";
import type { StorageFault } from "../../storage-fault.js";
import type { EntryPositions } from "../entry-positions.js";
import type { GroupEntryKey } from "../records/group-keys.js";
import { GROUP_RECORD_KEYS } from "../records/keys.js";
import { groupChecksum } from "../records/record-codec.js";
import { decodeGroupState, type LogPosition } from "../records/record-values.js";
import type { Run } from "../records/run.js";
import { runProblem } from "../records/run-codec.js";
import { EntryReplay } from "./entry-replay.js";
import type { LoadedLog, SealedRecords } from "./loaded-log.js";
import { contradictions } from "./record-consistency.js";

const KNOWN_KEYS: ReadonlySet<string> = new Set(Object.values(GROUP_RECORD_KEYS));

export class GroupLoader {
  readonly #records: SealedRecords;
  readonly #checksum: number;
  readonly #boundary: LogPosition;
  /** The sequence number in the state record. */
  readonly sequence: number;
  readonly #replay: EntryReplay;
  readonly #rest: Pick<LoadedLog, "membership" | "snapshot">;
  #refused: StorageFault | undefined;
  #found = 0;

  /** @throws StorageFault naming the invalid record */
  constructor(file: string, groupId: GroupId, records: SealedRecords) {
    records.requireOnly(KNOWN_KEYS);
    this.#records = records;
    this.#checksum = groupChecksum(groupId);
    const state = records.read(GROUP_RECORD_KEYS.state, decodeGroupState);
    this.#boundary = state.extent.boundary;
    this.sequence = state.sequence;
    this.#replay = new EntryReplay(file, groupId, state);
    this.#rest = records.readCommon();
  }

  get positions(): EntryPositions {
    return this.#replay.positions;
  }

  /** Number of this group's entries in the file, including dead ones. */
  get found(): number {
    return this.#found;
  }

  /** Whether `record` was written for this run of this group. */
  owns(run: Run, record: Buffer): boolean {
    return runProblem(run, record, this.#checksum) === undefined;
  }

  /** Marks the whole group as damaged, so that `finish` throws. */
  refuse(fault: StorageFault): void {
    this.#refused ??= fault;
  }

  take(key: GroupEntryKey, record: Buffer, isIntact: boolean): void {
    this.#found += key.count;
    this.#replay.take(key, record, isIntact);
  }

  /** @throws StorageFault naming the first missing or invalid entry */
  finish(): LoadedLog {
    if (this.#refused !== undefined) throw this.#refused;
    this.#replay.requireComplete();
    const { last, hardState, terms, longestContext } = this.#replay;
    const boundary = this.#boundary;
    const [found] = contradictions({ boundary, firstIndex: boundary.index + 1n, lastIndex: last, hardState });
    if (found !== undefined) throw this.#records.fault(GROUP_RECORD_KEYS.state, found.problem);
    return {
      ...this.#rest,
      extent: { boundary, last },
      terms,
      hardState,
      garbage: undefined,
      longestContext,
    };
  }
}
