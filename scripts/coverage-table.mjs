// A reporter for Vitest that prints the coverage of each top folder of src/, as docs/internals/testing.md shows it.
// Vitest's own reports do not add the figures of subfolders to those of their parent.

import { relative, sep } from "node:path";

const METRICS = ["lines", "branches", "functions"];

export default class CoverageTable {
  #table = "";

  onCoverage(coverage) {
    const folders = new Map();
    for (const file of coverage.files().sort()) {
      const [folder, ...rest] = relative("src", file).split(sep);
      if (rest.length === 0) continue;
      const summary = coverage.fileCoverageFor(file).toSummary();
      folders.set(folder, folders.get(folder)?.merge(summary) ?? summary);
    }
    const rows = [
      ["folder", ...METRICS],
      ["---", ...METRICS.map(() => "---")],
      ...Array.from(folders, ([folder, summary]) => rowOf(`\`src/${folder}\``, summary)),
      rowOf("all", coverage.getCoverageSummary()),
    ];
    this.#table = rows.map((cells) => `| ${cells.join(" | ")} |`).join("\n");
  }

  onTestRunEnd() {
    console.log(this.#table);
  }
}

function rowOf(name, summary) {
  return [name, ...METRICS.map((metric) => `${summary[metric].pct.toFixed(1)}%`)];
}
