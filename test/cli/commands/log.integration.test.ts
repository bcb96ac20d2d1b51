// Behaviour shared by the `raft-node log` commands: they always close the log, and errors have a machine-readable reason.

import { join } from "node:path";
import { setImmediate as nextTurn } from "node:timers/promises";
import { afterEach, expect, test, vi } from "vitest";
import { ExitStatus } from "../../../src/cli/exit-status.js";
import { runProgram } from "../../../src/cli/program.js";
import { LogInspector } from "../../../src/raft/storage/tools/inspect-log.js";
import { entriesOf, MEMBERS, openLog, writeOf } from "../../raft/storage/support.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { runInProcess } from "../recorded-output.js";
import { recordProgress } from "../streams.js";

afterEach(() => {
  vi.restoreAllMocks();
});

async function folderWithLog(lastIndex: number): Promise<string> {
  const folder = temporaryFolder();
  const log = await openLog(join(folder, "log"), { bootstrap: MEMBERS });
  await log.append(writeOf(entriesOf(2, lastIndex, 1), 2, 1));
  await log.close();
  return folder;
}

test.each(["dump", "verify", "stats"])("%s closes the log even if printing fails", async (command) => {
  const args = ["log", command, await folderWithLog(3)];
  const { close: closeAtOnce } = LogInspector.prototype;
  const close = vi.spyOn(LogInspector.prototype, "close").mockImplementation(function (this: LogInspector) {
    return nextTurn().then(() => closeAtOnce.call(this));
  });
  const line = () => {
    throw new Error("no screen");
  };
  expect((await runInProcess(...args)).status).toBe(ExitStatus.ok);
  expect(await runProgram(args, { line, bytes: () => {}, note: () => {} })).toBe(ExitStatus.failed);
  expect(close.mock.settledResults.map(({ type }) => type)).toEqual(["fulfilled", "fulfilled"]);
});

test("reports an unreadable log with the error's message and code", async () => {
  const folder = temporaryFolder();
  const fault: unknown = await LogInspector.open(folder).catch((error: unknown) => error);
  const { status, notes } = await runInProcess("log", "verify", folder, "--json");
  const { error }: { error: { reason: string; message: string } } = JSON.parse(notes);
  expect(status).toBe(ExitStatus.failed);
  expect(fault).toMatchObject({ code: error.reason, message: error.message });
});

test("shows progress on a terminal while reading a long log", async () => {
  const folder = await folderWithLog(5_001);
  const shown = recordProgress();
  const { lines } = await runInProcess("log", "verify", folder, "--json");
  expect([shown()[0], shown().at(-1)]).toEqual([expect.stringMatching(/^\d+ entries read$/), ""]);
  expect(JSON.parse(lines.join())).toMatchObject({ sound: true, entries: 5_000 });
});
