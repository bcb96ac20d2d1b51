// What callers see during a fault, beside what the manual promises. A missed aim is reported, and wrong data fails the run.

import { mkdtempSync, rmSync } from "node:fs";
import { constants, tmpdir } from "node:os";
import { join } from "node:path";
import { BenchProcess } from "./bench-process.js";
import { CASES, type Case } from "./faults/cases.js";
import type { CaseCalls, CaseSettings } from "./faults/child.js";
import { FIGURES, type Figure, type Figures } from "./faults/figures.js";
import { requireBuild } from "./placement/nodes.js";
import { type Benchmark, byPosition, type Report } from "./report.js";

const STOP_SIGNALS = ["SIGINT", "SIGTERM", "SIGHUP"] as const;
/** This only catches a case that would never end. */
const CASE_LIMIT_MS = 300_000;

export const faults: Benchmark = {
  title: "what a database's client sees during a fault, beside the aims of the manual",
  lists: {
    cases: byPosition(CASES.map(({ name, bed }) => (bed.isolated ? `${name} (needs namespaces)` : name))),
  },
  async run(report, note, _options, { cases: positions = [] }) {
    const selected = positions.map(caseAt);
    requireBuild();
    const missed: string[] = [];
    let skipped = 0;
    for (const each of selected) {
      const obstacle = each.bed.obstacle();
      if (obstacle !== undefined) {
        note(`SKIPPED ${each.name}: ${obstacle}`);
        skipped += 1;
        continue;
      }
      note(`${each.name}: ${each.fault}${each.bed.isolated ? ", in network namespaces" : ""}`);
      missed.push(...reportFigures(report, each, await measure(each)));
    }
    for (const text of missed) note(`MISSED ${text}`);
    note(`cases run: ${selected.length - skipped}, skipped: ${skipped}, aims missed: ${missed.length}`);
  },
};

function caseAt(position: number): Case {
  const found = CASES[position - 1];
  if (found === undefined)
    throw new Error(`--cases takes numbers from 1 to ${CASES.length}, not ${position}`);
  return found;
}

/** Reports the figures that have an aim, and the counts. Returns a description of each missed aim. */
function reportFigures(report: Report, { name, aims }: Case, figures: Figures): string[] {
  const missed: string[] = [];
  for (const figure of Object.keys(FIGURES) as Figure[]) {
    const [value, aim, unit] = [figures[figure], aims[figure], FIGURES[figure]];
    if (value === undefined || (aim === undefined && unit === "s")) continue;
    report(figure, value, unit, { case: name, ...(aim !== undefined && { aim }) });
    if (aim !== undefined && value > aim)
      missed.push(`${name}: ${figure} is ${+value.toFixed(2)}, above ${aim}`);
  }
  return missed;
}

/** Runs the case in a process group of its own, so that one signal ends all of its processes, even a frozen one. */
async function measure({ name, bed }: Case): Promise<Figures> {
  const dir = mkdtempSync(join(tmpdir(), "raft-node-faults-"));
  let leader: number | undefined;
  const stop = (): void => killGroup(leader);
  const removeFolder = (): void => rmSync(dir, { recursive: true, force: true, maxRetries: 10 });
  const interrupt = (signal: NodeJS.Signals): void => {
    stop();
    removeFolder();
    process.exit(128 + constants.signals[signal]);
  };
  for (const signal of STOP_SIGNALS) process.on(signal, interrupt);
  const overdue = setTimeout(stop, CASE_LIMIT_MS);
  try {
    const settings: CaseSettings = { id: 0, port: 0, name, dir };
    const wrapper = bed.isolated ? ["unshare", "--net"] : [];
    const child = await BenchProcess.start<CaseCalls>("runFaultCase", settings, { wrapper, detached: true });
    leader = child.pid;
    const figures = await child.call("run", {}).finally(stop);
    await child.kill();
    removeFolder();
    return figures;
  } catch (cause) {
    throw new Error(`the case ${name} has failed; its data and logs are in ${dir}`, { cause });
  } finally {
    clearTimeout(overdue);
    for (const signal of STOP_SIGNALS) process.off(signal, interrupt);
  }
}

function killGroup(leader: number | undefined): void {
  try {
    if (leader !== undefined) process.kill(-leader, "SIGKILL");
  } catch {
    // The process group is already empty.
  }
}
