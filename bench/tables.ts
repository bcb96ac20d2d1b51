// Measures `table import` and `table export` on three nodes, and what the application notices of them. Then it measures `count` and `scan`,
// and the CPU time for a row.

import { createHash } from "node:crypto";
import { createReadStream, createWriteStream } from "node:fs";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { pipeline } from "node:stream/promises";
import { measureCommand } from "./measure-command.js";
import { requireBuild } from "./placement/nodes.js";
import { type Benchmark, median, type Report } from "./report.js";
import { PATIENT, Processes } from "./service/processes.js";
import type { Order, TableNodeCalls } from "./tables/child.js";
import type { RowCostCalls } from "./tables/row-costs.js";

const MIB = 1024 * 1024;

export const tables: Benchmark = {
  title: "importing, exporting, counting and scanning a table, and the CPU time for a row",
  options: { "cost-turns": { text: "turns of each measurement of CPU time, or 0 to skip them", default: 9 } },
  lists: {
    "table-rows": { text: "numbers of rows to import, or 0 to skip that", default: [100_000, 1_000_000] },
  },
  async run(report, _note, { "cost-turns": turns = 0 }, { "table-rows": sizes = [] }) {
    for (const rows of sizes.filter((size) => size > 0)) {
      requireBuild();
      const dir = await mkdtemp(join(tmpdir(), "tables-bench-"));
      await Processes.with((processes) => roundTrip(processes, dir, rows, report)).finally(() =>
        rm(dir, { recursive: true, force: true }),
      );
    }
    if (turns > 0) await Processes.with((processes) => rowCosts(processes, turns, report));
  },
};

async function rowCosts(processes: Processes, turns: number, report: Report): Promise<void> {
  const [node] = await processes.embedded<RowCostCalls>("runRowCostNode", "database", 1);
  for (const { name, databaseMicros, lmdbMicros } of (await node?.call("measure", { turns })) ?? []) {
    report(name, databaseMicros, "µs/row", { kind: "database" });
    report(name, lmdbMicros, "µs/row", { kind: "lmdb" });
    report(`${name}-ratio`, databaseMicros / lmdbMicros, "of lmdb's");
  }
}

async function roundTrip(processes: Processes, dir: string, rows: number, report: Report): Promise<void> {
  const nodes = await processes.embedded<TableNodeCalls>("runTableNode", "database");
  const cluster = [
    `--endpoints=${nodes.map(({ address }) => address).join()}`,
    `--deadline-ms=${PATIENT.deadlineMs}`,
  ];
  const file = (name: string): string => join(dir, name);
  const step = async (name: string, ...args: readonly string[]): Promise<void> => {
    const { seconds, cpuSeconds, anonymousBytes } = await measureCommand(["table", ...args]);
    report(name, rows / seconds, "rows/s", { rows, cpuSeconds });
    report(`${name}-peak-memory`, anonymousBytes / MIB, "MiB", { rows });
  };
  await pipeline(orderArray(rows), createWriteStream(file("orders")));
  await nodes[0]?.call("observe", {});
  await step("import", "import", "orders", file("orders"), "--key=id", ...cluster);
  await step("export", "export", "orders", "--output", file("first"), ...cluster);
  await step("import-indexed", "import", "copies", file("first"), ...cluster);
  await measureCommand(["snapshot", "save", file("backup"), ...cluster]);
  const { elections = Number.NaN, writesMs = [] } = (await nodes[0]?.call("endObservation", {})) ?? {};
  await step("export-backup", "export", "copies", "--backup", file("backup"), "--output", file("second"));
  report("elections", elections, "", { rows });
  report("other-command-median", median(writesMs), "ms", { rows });
  report(
    "other-command-slowest",
    writesMs.reduce((a, b) => Math.max(a, b), 0),
    "ms",
    { rows },
  );
  const [first, second] = await Promise.all([digestOf(file("first")), digestOf(file("second"))]);
  if (first.lines !== rows) throw new Error(`the export has ${first.lines} of ${rows} rows`);
  if (first.hash !== second.hash) throw new Error("the second export differs from the first");
  for (const node of nodes) {
    const passes = await node.call("passes", { dir, rows });
    for (const { name, ms, stallMs } of passes) report(name, ms, "ms", { rows, stallMs });
    if (passes.length > 0) return;
  }
}

/** Yields a JSON array on one line. */
function* orderArray(rows: number): Generator<string> {
  yield "[";
  for (let id = 0; id < rows; id += 1) {
    const order: Order = {
      id,
      customer: `customer-${(id * 7_919) % 10_007}`,
      placedAt: new Date(1_900_000_000_000 + id * 1_000).toISOString(),
      cents: id % 100_000,
      items: ["tea", "crème brûlée"],
    };
    yield (id === 0 ? "" : ",") + JSON.stringify(order);
  }
  yield "]";
}

async function digestOf(file: string): Promise<{ readonly hash: string; readonly lines: number }> {
  const hash = createHash("sha256");
  let lines = 0;
  for await (const text of createReadStream(file, "latin1") as AsyncIterable<string>) {
    hash.update(text);
    lines += text.split("\n").length - 1;
  }
  return { hash: hash.digest("hex"), lines };
}
