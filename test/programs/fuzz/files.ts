// Fuzzers of configuration, token, log and snapshot files. Files that the project's own code parses are read in-process, many per
// second. The commands are run only occasionally.

import {
  cpSync,
  lstatSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { gatherSettings, settingValue } from "../../../src/cli/config/configuration.js";
import { SETTING_NAMES, SETTINGS } from "../../../src/cli/config/settings.js";
import { CommandError } from "../../../src/cli/exit-status.js";
import { AccessConfigInvalid, parseTokens } from "../../../src/server/services/access/access-tokens.js";
import type { Random } from "../../../src/testing/time/random.js";
import { TestProcess } from "../../support/test-process.js";
import { type Fuzzer, shown } from "./fuzzer.js";
import { anyString, anyUint64, damaged, randomBytes } from "./hostile.js";
import { type Target, TargetFailed } from "./target.js";

const COMMAND_MS = 30_000;

export const configurationFuzzer: Fuzzer = {
  name: "configuration files",
  source: "file",
  async sendInput(random) {
    const text = Array.from({ length: 20 }, () => configurationLine(random)).join("\n");
    const bytes = random.chance(0.4) ? damaged(random, Buffer.from(text)) : Buffer.from(text);
    const accepted = inTemporaryFolder((folder) => {
      const file = join(folder, "node.toml");
      writeFileSync(file, bytes);
      return expectOnly(CommandError, bytes, () => {
        const given = gatherSettings(file, {}, new Map());
        for (const name of SETTING_NAMES) settingValue<unknown>(given, SETTINGS[name]);
      });
    });
    expectOnly(AccessConfigInvalid, bytes, () => parseTokens(bytes.toString("utf8"), "tokens.toml"));
    return { description: shown(bytes), accepted };
  },
};

function configurationLine(random: Random): string {
  const keys = SETTING_NAMES.map((name) => SETTINGS[name].key);
  const key = random.chance(0.9) ? random.pick(keys) : JSON.stringify(anyString(random));
  const value = random.pick([
    JSON.stringify(anyString(random)),
    String(anyUint64(random)),
    "true",
    "[]",
    "{}",
    "1979-05-27T07:32:00Z",
    "nan",
    "-1",
    "[[token]]",
    "'''",
  ]);
  return random.chance(0.95) ? `${key} = ${value}` : `[${key}]`;
}

/** Copies the fuzzed node's log while it is being written, and damages the copy. */
export const logFileFuzzer: Fuzzer = {
  name: "damaged logs and snapshots",
  source: "file",
  async sendInput(random, target) {
    const folder = mkdtempSync(join(tmpdir(), "raft-node-fuzz-"));
    try {
      // Locks are sockets, which cannot be copied.
      cpSync(target.dataDir, folder, { recursive: true, filter: (path) => !lstatSync(path).isSocket() });
      const files = filesUnder(folder).filter((file) => statSync(file).size > 0);
      const file = random.pick(files);
      const bytes = readFileSync(file);
      const corrupted = random.chance(0.1) ? randomBytes(random, 9_000) : corrupt(random, bytes);
      writeFileSync(file, corrupted);
      const command = random.pick([
        ["log", "verify", folder],
        ["log", "dump", folder, "--json"],
        ["log", "stats", folder],
        ["doctor", folder],
        ["snapshot", "verify", file],
        ["snapshot", "status", file, "--json"],
        [
          "start",
          "--id",
          "1",
          "--cluster-id",
          "fuzz",
          "--data",
          folder,
          "--listen",
          "127.0.0.1:0",
          "--check-config",
          "--members",
          "1=127.0.0.1:1",
        ],
      ]);
      const accepted = await runCommand(target, command);
      return {
        description: `${command.join(" ")} with ${corrupted.length} of ${bytes.length} bytes`,
        accepted,
      };
    } finally {
      rmSync(folder, { recursive: true, force: true });
    }
  },
};

function corrupt(random: Random, bytes: Buffer): Buffer {
  const result = Buffer.from(bytes);
  if (random.chance(0.2)) return result.subarray(0, random.int(0, result.length));
  for (let times = random.int(1, 30); times > 0; times -= 1) {
    const at = random.int(0, result.length);
    if (random.chance(0.5)) result[at] = random.int(0, 256);
    else result.fill(random.pick([0, 255]), at, Math.min(result.length, at + random.int(1, 5_000)));
  }
  return result;
}

/** A command may fail with an exit status and a message, but not with a signal, a stack trace or a hang. */
async function runCommand({ main }: Target, args: readonly string[]): Promise<boolean> {
  const running = new TestProcess(process.execPath, [main, ...args], { timeout: COMMAND_MS });
  const { status, stderr } = await running.finished;
  const hasStackTrace = /^\s+at .+:\d+:\d+\)?$/m.test(stderr);
  if (status !== null && !hasStackTrace) return status === 0;
  throw new TargetFailed(
    `raft-node ${args.join(" ")} crashed with ${running.exit}: ${stderr.slice(-20_000)}`,
  );
}

function expectOnly(
  expected: abstract new (...args: never[]) => Error,
  bytes: Buffer,
  run: () => void,
): boolean {
  try {
    run();
    return true;
  } catch (error) {
    if (error instanceof expected) return false;
    throw new TargetFailed(`${shown(bytes)} led to ${String(error)}, which is not a ${expected.name}`);
  }
}

function inTemporaryFolder<T>(run: (folder: string) => T): T {
  const folder = mkdtempSync(join(tmpdir(), "raft-node-fuzz-"));
  try {
    return run(folder);
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}

function filesUnder(folder: string): readonly string[] {
  return readdirSync(folder, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map((entry) => join(entry.parentPath, entry.name));
}
