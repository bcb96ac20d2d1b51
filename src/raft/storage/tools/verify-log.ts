// Verifies a log for inspection tools. Runs all the checks of a starting node and more, but does not stop at the first fault.

import { setImmediate as nextTurn } from "node:timers/promises";
import { EntryType } from "../../../gen/eraftpb_pb.js";
import type { LogIndex, Term } from "../../core/types.js";
import { type LmdbFileReport, verifyOpenFile } from "../lmdb/lmdb-verify.js";
import { loadOpenLog } from "../log/loading/load-log.js";
import { contradictions } from "../log/loading/record-consistency.js";
import { GROUPS_DATABASE, groupKeyName } from "../log/records/group-keys.js";
import { KEYS_DATABASE, unsealPage } from "../log/records/key-records.js";
import { ENTRIES_DATABASE, entryKeyName, RECORD_KEYS, runKeyName } from "../log/records/keys.js";
import type { LogPosition } from "../log/records/record-values.js";
import { StorageFault } from "../storage-fault.js";
import type { LogInspector } from "./inspect-log.js";
import type { LogItem, LogProblem } from "./log-items.js";

/** A run of entries of one term. */
export interface TermSpan {
  readonly term: Term;
  readonly from: LogIndex;
  readonly to: LogIndex;
}

export interface LogReport {
  /** Undefined if the structure of the file is damaged. */
  readonly pages: LmdbFileReport | undefined;
  /** The first {@link MAX_PROBLEMS} problems. `problemCount` has the total. */
  readonly problems: readonly LogProblem[];
  readonly problemCount: number;
  /** Intact entries that belong to the log. */
  readonly entries: number;
  readonly committed: number;
  readonly uncommitted: number;
  /** Intact entries outside the log that are waiting to be deleted. */
  readonly leftovers: number;
  readonly byType: { readonly normal: number; readonly empty: number; readonly membership: number };
  /** Sizes of the records of the log's entries. */
  readonly recordBytes: { readonly total: number; readonly smallest: number; readonly largest: number };
  /** The newest {@link MAX_TERM_SPANS} runs of terms. */
  readonly terms: readonly TermSpan[];
  /** Number of other groups that were also checked, which happens only for group 0. Damaged ones are listed in `problems`. */
  readonly otherGroups: number;
}

export const MAX_PROBLEMS = 1_000;
export const MAX_TERM_SPANS = 1_000;
const ITEMS_PER_TURN = 4_096;

/**
 * Reads and verifies the whole log. Damage is reported and never thrown.
 * @param progress called periodically with the number of items read
 * @throws LogChanged in place of problems that a running node's writes may have caused
 */
export async function verifyLog(
  inspector: LogInspector,
  progress: (items: number) => void = () => {},
): Promise<LogReport> {
  const scan = new LogScan(inspector);
  const pages = await scan.checkStructure();
  if (pages !== undefined) await scan.checkOtherGroups();
  scan.checkRecords();
  let items = 0;
  for (const item of inspector.items()) {
    if (item.kind === "damage") scan.damaged(item);
    else scan.take(item);
    items += 1;
    if (items % ITEMS_PER_TURN === 0) {
      progress(items);
      await nextTurn();
    }
  }
  const report = scan.finish(pages);
  if (report.problemCount > 0) await inspector.file.requireStable();
  return report;
}

type EntryItem = Extract<LogItem, { kind: "entry" }>;

class LogScan {
  readonly #inspector: LogInspector;
  readonly #problems: LogProblem[] = [];
  #problemCount = 0;
  #entries = 0;
  #committed = 0;
  #leftovers = 0;
  #byType = { normal: 0, empty: 0, membership: 0 };
  #bytes = { total: 0, smallest: 0, largest: 0 };
  #terms: { term: Term; from: LogIndex; to: LogIndex }[] = [];
  #last: LogPosition | undefined;
  #damagedKeys = new Set<string>();
  #otherGroups = 0;
  /** The fault for which a node would reject the whole file. */
  #refusal: StorageFault | undefined;

  constructor(inspector: LogInspector) {
    this.#inspector = inspector;
    this.#last = inspector.records.boundary;
    for (const problem of inspector.problems) this.#add(problem);
  }

  /** Checks the pages as strictly as a node does when it opens its log. */
  async checkStructure(): Promise<LmdbFileReport | undefined> {
    try {
      const { file } = this.#inspector;
      const checkReceipts = (key: Buffer, value: Buffer): void => void unsealPage(file.file, { key, value });
      const databases = [ENTRIES_DATABASE, GROUPS_DATABASE].map((name) => [name, () => {}] as const);
      const visitors = new Map([...databases, [KEYS_DATABASE, checkReceipts]]);
      return await verifyOpenFile(file, () => {}, visitors, new Set([GROUPS_DATABASE, KEYS_DATABASE]));
    } catch (error) {
      if (!(error instanceof StorageFault)) throw error;
      this.#add({ place: error.key ?? "the file", problem: error.problem });
      return undefined;
    }
  }

  /** Checks the other groups as a node does, and reports the first problem of each. */
  async checkOtherGroups(): Promise<void> {
    const { path, file, groupId, groups, lostBatch } = this.#inspector;
    if (groupId !== 0n || (groups.groupIds.length === 0 && groups.isComplete)) return;
    try {
      const loaded = await loadOpenLog(file, lostBatch);
      loaded.groups.delete(0n);
      this.#otherGroups = loaded.groups.size;
      for (const found of loaded.groups.values()) {
        if (found instanceof StorageFault) this.#add({ place: found.key ?? path, problem: found.problem });
      }
    } catch (error) {
      if (!(error instanceof StorageFault)) throw error;
      this.#refusal = error;
    }
  }

  checkRecords(): void {
    const { records } = this.#inspector;
    for (const { key, problem } of contradictions(records)) this.#add({ place: key, problem });
    // A node accepts this: it results from a crash during a snapshot installation, and the next start fixes it.
    const { lastIndex, membership } = records;
    if (lastIndex !== undefined && membership !== undefined && membership.index > lastIndex) {
      const problem = `the membership is as of index ${membership.index}, but the log ends at ${lastIndex}`;
      this.#add({ place: RECORD_KEYS.confState, problem });
    }
  }

  damaged(problem: LogProblem): void {
    this.#damagedKeys.add(problem.place);
    this.#add({ place: problem.place, problem: problem.problem });
  }

  take(item: EntryItem): void {
    const { index, term } = item.entry;
    if (item.standing === "leftover") {
      this.#leftovers += 1;
      return;
    }
    this.#checkOrder(index, term);
    this.#last = { index, term };
    this.#entries += 1;
    if (item.standing === "committed") this.#committed += 1;
    if (item.entry.entryType !== EntryType.EntryNormal) this.#byType.membership += 1;
    else if (item.entry.data.length === 0) this.#byType.empty += 1;
    else this.#byType.normal += 1;
    const { smallest, largest, total } = this.#bytes;
    this.#bytes = {
      total: total + item.recordBytes,
      smallest: this.#entries === 1 ? item.recordBytes : Math.min(smallest, item.recordBytes),
      largest: Math.max(largest, item.recordBytes),
    };
    const span = this.#terms.at(-1);
    if (span?.term === term) span.to = index;
    else this.#terms.push({ term, from: index, to: index });
    if (this.#terms.length > MAX_TERM_SPANS) this.#terms.shift();
  }

  finish(pages: LmdbFileReport | undefined): LogReport {
    const { lastIndex } = this.#inspector.records;
    if (lastIndex !== undefined && this.#last !== undefined) this.#checkGap(this.#last.index, lastIndex + 1n);
    this.#addRefusal();
    return {
      pages,
      problems: this.#problems,
      problemCount: this.#problemCount,
      entries: this.#entries,
      committed: this.#committed,
      uncommitted: this.#entries - this.#committed,
      leftovers: this.#leftovers,
      byType: this.#byType,
      recordBytes: this.#bytes,
      terms: this.#terms,
      otherGroups: this.#otherGroups,
    };
  }

  #nameOf(index: LogIndex): string {
    return groupKeyName(this.#inspector.groupId, entryKeyName(index));
  }

  #checkOrder(index: LogIndex, term: Term): void {
    if (this.#last === undefined) return;
    this.#checkGap(this.#last.index, index);
    if (term < this.#last.term) {
      const problem = `its term ${term} is lower than the term ${this.#last.term} before it`;
      this.#add({ place: this.#nameOf(index), problem });
    }
  }

  /** Reports a gap, unless it is a single run that was already reported as damaged. */
  #checkGap(before: LogIndex, after: LogIndex): void {
    const from = before + 1n;
    const to = after - 1n;
    if (from > to) return;
    const place = groupKeyName(
      this.#inspector.groupId,
      runKeyName({ index: to, count: Number(to - before) }),
    );
    if (this.#damagedKeys.has(place)) return;
    const problem = "missing or damaged although it belongs to the log";
    this.#add({ place, problem: from === to ? problem : `${to - from + 1n} entries are ${problem}` });
  }

  /** Reports `#refusal`, unless a problem at the same place was already reported, as it usually is. */
  #addRefusal(): void {
    if (this.#refusal === undefined) return;
    const { key: place = this.#inspector.path, problem } = this.#refusal;
    if (!this.#problems.some((named) => named.place === place)) this.#add({ place, problem });
  }

  #add(problem: LogProblem): void {
    this.#problemCount += 1;
    if (this.#problems.length < MAX_PROBLEMS) this.#problems.push(problem);
  }
}
