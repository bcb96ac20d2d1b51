// `raft-node log-level` shows and changes the level requested of the node that runs in a folder.

import { mkdirSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { ExitStatus } from "../../../src/cli/exit-status.js";
import { requestedLogLevel } from "../../../src/cli/log-level.js";
import { FolderLock } from "../../../src/raft/storage/folder-lock.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { runInProcess } from "../recorded-output.js";

test("shows, changes and resets the log level", async () => {
  const folder = temporaryFolder();
  const node = await FolderLock.acquire(folder);
  onTestFinished(() => node.release());
  mkdirSync(join(folder, "kv"));
  for (const [words, status, lines, requested] of [
    [[], 0, ["configured"], undefined],
    [["debug"], 0, ["debug, within 1 s"], "debug"],
    [[], 0, ["debug"], "debug"],
    [["--json"], 0, ['{"level":"debug"}'], "debug"],
    [["loud"], ExitStatus.usage, [], "debug"],
    [["warn", "--json"], 0, ['{"level":"warn"}'], "warn"],
    [["configured"], 0, ["configured, within 1 s"], undefined],
    [["configured", "--json"], 0, ['{"level":"configured"}'], undefined],
  ] as const) {
    const ran = await runInProcess("log-level", folder, ...words);
    expect({ ...ran, requested: await requestedLogLevel(folder) }, words.join(" ")).toMatchObject({
      status,
      lines,
      requested,
    });
  }
});

test("fails for an application, which would ignore the request", async () => {
  const folder = temporaryFolder();
  const application = await FolderLock.acquire(folder);
  onTestFinished(() => application.release());
  expect(await runInProcess("log-level", folder, "debug")).toMatchObject({
    status: ExitStatus.failed,
    notes: expect.stringContaining("controls its own logger"),
  });
  expect(await requestedLogLevel(folder)).toBeUndefined();
});

test.each([
  ["no node is running", "", /^error: no node is running in /],
  ["the folder is missing", "missing", /^error: .*missing cannot be read: ENOENT/],
])("prints and writes nothing if %s", async (_, name, message) => {
  const folder = temporaryFolder();
  for (const words of [[], ["debug"]]) {
    expect(await runInProcess("log-level", join(folder, name), ...words)).toEqual({
      status: ExitStatus.failed,
      lines: [],
      notes: expect.stringMatching(message),
    });
  }
  expect(readdirSync(folder)).toEqual([]);
});
