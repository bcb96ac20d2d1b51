// The text output of `raft-node demo`, and what stops it early.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test, vi } from "vitest";
import { ExitStatus } from "../../../src/cli/exit-status.js";
import { inTime } from "../../support/simulated-time.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { SharedStore, type Troubles } from "../demo/shared-store.js";
import { runInProcess } from "../recorded-output.js";

const CONFIRMATION = "No acknowledged write was lost.";

/** @param happened is called at each start and each membership change */
async function demo(troubles: Troubles, happened = () => {}, ...options: readonly string[]) {
  new SharedStore(1, happened, troubles);
  const file = join(temporaryFolder(), "package-lock.json");
  const packages = Array.from({ length: 12 }, (_, at) => [`r${at}`, { version: "1" }]);
  writeFileSync(file, JSON.stringify({ packages: Object.fromEntries(packages) }));
  const listeners = process.listenerCount("SIGHUP");
  const ran = await inTime(runInProcess("demo", "--input", file, ...options));
  expect(process.listenerCount("SIGHUP")).toBe(listeners);
  return ran;
}

test("ends with a summary and confirms that no write was lost", async () => {
  const { status, lines, notes } = await demo({});
  expect([status, notes]).toEqual([ExitStatus.ok, ""]);
  expect(lines[0]).toContain("starting 3 nodes");
  expect(lines.join("\n")).toContain("\n\nrecords: 12\nacknowledged: 12\nlost: 0\n");
  expect(lines.at(-1)).toBe(CONFIRMATION);
});

test("fails without that confirmation if a write was lost", async () => {
  const { status, lines } = await demo({ loss: (_, key) => (key === "r0" ? "" : undefined) });
  expect({ status, lines }).toEqual({
    status: ExitStatus.failed,
    lines: expect.arrayContaining(["lost: 1"]),
  });
  expect(lines).not.toContain(CONFIRMATION);
});

test.each([0, 1])("--json reports %d lost records and sets the exit status", async (lost) => {
  const loss: Troubles["loss"] = (node, key) => (lost > 0 && node === 4 && key === "r7" ? "{}" : undefined);
  const { status, lines, notes } = await demo({ loss }, () => {}, "--json");
  expect(status, notes).toBe(lost);
  expect(JSON.parse(lines[0] ?? "")).toMatchObject({ records: 12, acknowledged: 12, lost });
  if (lost > 0) expect(notes).toContain(`"reason":"lost","message":"1 acknowledged records are lost"`);
});

test("a signal stops the demo", async () => {
  const { status, notes } = await demo({}, () => void process.emit("SIGHUP", "SIGHUP"));
  expect([status, notes]).toEqual([ExitStatus.failed, expect.stringContaining("stopped")]);
});

test("times out after two minutes", async () => {
  const timeout = vi.spyOn(AbortSignal, "timeout").mockReturnValueOnce(AbortSignal.abort());
  const { status, notes } = await demo({});
  expect([status, notes]).toEqual([ExitStatus.failed, expect.stringContaining("stopped")]);
  expect(timeout).toHaveBeenCalledWith(120_000);
});
