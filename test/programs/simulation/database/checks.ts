// What must hold for the history of a database. Each check throws `Violated`.

import { inspect, isDeepStrictEqual } from "node:util";
import { type Evaluated, type History, type Run, Violated } from "./history.js";
import { PlainRows } from "./programs.js";

/** @param receipts the runs whose writes are in the final state */
export function checkHistory(history: History, receipts: readonly number[]): void {
  const applied = new Set(receipts.flatMap((id) => history.runs[id] ?? []));
  checkSchemas(history);
  const answered = checkCalls(history, applied);
  checkSerialOrder(history, [...new Set([...applied, ...answered])]);
  checkIndexes(history);
  checkRepetitions(history);
  checkStaleEntries(history);
}

function checkSchemas({ runs }: History): void {
  const run = runs.find(({ hasOwnSchema }) => !hasOwnSchema);
  if (run !== undefined)
    throw new Violated("the leader's schema validates", `${nameOf(run)} got another input`);
}

/** Returns the runs whose results and rejections have reached a caller. */
function checkCalls({ operations, runs }: History, applied: ReadonlySet<Run>): Run[] {
  const effects = new Map<number, Run>();
  for (const run of applied) {
    if (run.ending !== "result")
      throw new Violated("writes are rolled back", `${nameOf(run)} took effect after its ${run.ending}`);
    const other = effects.get(run.operation);
    if (other !== undefined) throw new Violated("at most once", `${nameOf(run)} repeats run ${other.id}`);
    effects.set(run.operation, run);
  }
  return operations.flatMap(({ id, endings }) => {
    const effect = effects.get(id);
    const problem = (): string =>
      `operation ${id} ended with ${show(endings)}, and the state has the writes of run ${effect?.id ?? "none"}`;
    if (effect !== undefined && endings.every(({ kind }) => kind === "notApplied" || kind === "failure"))
      throw new Violated("notApplied is true", problem());
    const mayFail = (run: Run): boolean =>
      run.operation === id && (run.ending === "exception" || run.ending === "tooManyWrites");
    if (endings.some(({ kind }) => kind === "failure") && !runs.some(mayFail))
      throw new Violated("only a handler fails a command", problem());
    const answers = endings.filter((ending) => "run" in ending);
    return answers.map(({ kind, run: number }) => {
      const run = runs[number];
      const isOwn = run?.operation === id && run.ending === kind && number === answers[0]?.run;
      if (isOwn && effect === (kind === "result" ? run : undefined)) return run;
      throw new Violated("results are true", problem());
    });
  });
}

/** Repeats the runs one at a time in the order of `context.index`, and compares what they and the queries have read. */
function checkSerialOrder({ operations, scans }: History, runs: readonly Run[]): void {
  const events = [
    ...runs.map((run) => ({ index: run.index, run, scan: undefined })),
    ...scans.map((scan) => ({ index: scan.appliedIndex, run: undefined, scan })),
  ].sort((a, b) => Number(a.index - b.index));
  let model = new PlainRows();
  for (const { index, run, scan } of events) {
    const after = run === undefined ? scan.after - 1n : (operations[run.operation]?.after ?? 0n);
    const name = run === undefined ? `a query at index ${index}` : nameOf(run);
    if (index <= after) throw new Violated("real-time order", `${name} misses an acknowledged command`);
    if (run === undefined) {
      requireEqual("queries see committed rows", name, scan.rows, model.all());
      continue;
    }
    const rows = model.copy();
    requireEqual(
      "serializable",
      name,
      run.seen,
      run.program(rows, (range) => rows.inIndex(run.fields, range)),
    );
    if (run.ending === "result") model = rows;
  }
}

function checkIndexes({ entries }: History): void {
  for (const [id, { index, committed }] of entries) {
    if (committed?.isStale === false && committed.index !== index)
      throw new Violated("context.index is true", `entry ${id} took effect at index ${committed.index}`);
  }
}

/** The ledger would ignore such a run, but the entries that were computed on top of it would be lost. */
function checkRepetitions({ entries, runs }: History): void {
  const decisive = new Map<number, Run>();
  for (const { run, committed } of entries.values()) {
    const isDecisive =
      committed?.isStale === false && (run?.ending === "result" || run?.ending === "rejection");
    if (isDecisive && !decisive.has(run.operation)) decisive.set(run.operation, run);
  }
  for (const run of runs) {
    const first = decisive.get(run.operation);
    if (first !== undefined && run.id > first.id && run.term >= first.term)
      throw new Violated("a repeated call does not run", `${nameOf(run)} follows run ${first.id}`);
  }
}

/** A stale entry is safe, so the other checks cannot see a leader that keeps its books badly. */
function checkStaleEntries({ entries, disturbedTerms }: History): void {
  /** Returns the first entry of the chain that has had no effect. */
  const firstLost = (entry: Evaluated): Evaluated => {
    const base = entries.get(entry.base);
    const isLost = base?.term === entry.term && base.index < entry.index && base.committed?.isStale !== false;
    return isLost ? firstLost(base) : entry;
  };
  const isExplained = (entry: Evaluated): boolean => {
    const first = firstLost(entry);
    const couldNotKnow = first !== entry && first.index > entry.appliedIndex;
    return disturbedTerms.has(entry.term) && (entry.committed?.index !== entry.index || couldNotKnow);
  };
  for (const [id, entry] of entries) {
    if (entry.committed?.isStale === true && !isExplained(entry))
      throw new Violated("no needless stale entry", `entry ${id} was computed on entry ${entry.base}`);
  }
}

export function requireEqual(invariant: string, name: string, actual: unknown, expected: unknown): void {
  if (!isDeepStrictEqual(actual, expected))
    throw new Violated(invariant, `${name} has read ${show(actual)}, and the model ${show(expected)}`);
}

function nameOf({ id, operation, index }: Run): string {
  return `run ${id} of operation ${operation} at index ${index}`;
}

function show(value: unknown): string {
  return inspect(value, { depth: 5, breakLength: Number.POSITIVE_INFINITY, compact: true });
}
