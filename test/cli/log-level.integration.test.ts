// A log level requested of a running node is kept in its folder until it is reset or the node restarts.

import fs, { readdirSync, statSync, unwatchFile, watchFile, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setImmediate as nextTurn } from "node:timers/promises";
import { expect, onTestFinished, test, vi } from "vitest";
import { logLevelControl, watchLogLevel } from "../../src/cli/log-level.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import { replace } from "./surroundings.js";

test("the latest request wins, and a restart clears it", async () => {
  const folder = temporaryFolder();
  const { levels, current, change } = logLevelControl(folder);
  expect(await current()).toBe("configured");
  expect(levels).toEqual(["debug", "info", "warn", "error", "configured"]);
  for (const level of ["configured", ...levels, "debug"]) {
    await change(level);
    expect(await current()).toBe(level);
  }
  const stop = await watchLogLevel(folder, "info", () => {});
  expect(await current()).toBe("configured");
  expect(readdirSync(folder)).toEqual([]);
  stop();
  const file = join(folder, "log-level");
  const watcher = watchFile(file, { persistent: false }, () => {});
  onTestFinished(() => unwatchFile(file));
  expect(watcher.listenerCount("change")).toBe(1);
});

test("a node is notified of each change, including a reset to the configured level", async () => {
  const folder = temporaryFolder();
  const applied = vi.fn();
  const stop = await watchLogLevel(folder, "info", applied);
  onTestFinished(stop);
  const file = join(folder, "log-level");
  const watcher = watchFile(file, { persistent: false }, () => {});
  onTestFinished(() => unwatchFile(file));
  const { change } = logLevelControl(folder);
  for (const [at, level] of ["debug", "configured", "warn"].entries()) {
    await change(level);
    // Simulates the next poll of the file.
    watcher.emit("change");
    await expect.poll(() => applied.mock.calls.length).toBe(at + 1);
  }
  expect(applied.mock.calls).toEqual([["debug"], ["info"], ["warn"]]);
});

test("the file is written atomically, and an invalid level is ignored", async () => {
  const folder = temporaryFolder();
  const file = join(folder, "log-level");
  const { current, change } = logLevelControl(folder);
  writeFileSync(file, "loud\n");
  expect(await current()).toBe("configured");
  const before = statSync(file).ino;
  await change("warn");
  expect(statSync(file).ino, "the file is replaced atomically").not.toBe(before);
});

test("polls once a second without keeping the process alive, and reports only changes", async () => {
  const watch = vi.fn<(file: string, options: object, onChange: () => void) => void>();
  replace(fs, "watchFile", watch);
  const applied = vi.fn();
  onTestFinished(await watchLogLevel(temporaryFolder(), "info", applied));
  const [, options, onChange] = watch.mock.lastCall ?? [];
  expect(options).toEqual({ interval: 1_000, persistent: false });
  const texts = ["info", "debug", "debug"];
  replace(fs.promises, "readFile", async () => texts.shift());
  for (let polls = texts.length; polls > 0; polls -= 1) {
    onChange?.();
    await nextTurn();
  }
  expect(applied.mock.calls).toEqual([["debug"]]);
});
