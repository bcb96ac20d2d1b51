// What `doctor` says of data folders whose parts do not fit together: a node would not start with them, or not for long.

import { cpSync, mkdirSync, readdirSync, renameSync, rmSync, writeFileSync } from "node:fs";
import fileSystem from "node:fs/promises";
import { syncBuiltinESMExports } from "node:module";
import { join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { restoreBackup } from "../../../src/cli/backup/restore-backup.js";
import { checkFolder } from "../../../src/cli/doctor/check-folder.js";
import { KvStateMachine } from "../../../src/placement/kv/kv-state-machine.js";
import { allowCommand, applyAll, setCommand, temporaryFolder } from "../../placement/kv/support.js";
import { openLog } from "../../storage/support.js";
import { INDEX, newBackup, restoreRequest } from "../backup/backup-files.js";

const quiet = () => {};

/** Its log begins behind its snapshot, and the state has all of that. */
async function restoredNode(): Promise<string> {
  const { folder, file } = await newBackup();
  const data = join(folder, "node");
  await restoreBackup(restoreRequest(file, data), quiet);
  return data;
}

/** In place of the state that there is: up to an index, with one key; 0: with nothing. */
async function replaceState(data: string, index: bigint): Promise<void> {
  const dir = join(data, "kv");
  rmSync(dir, { recursive: true });
  const machine = await KvStateMachine.open({ dir });
  if (index > 0n) await applyAll(machine, [allowCommand(index - 1n), setCommand(index, "k", "v")]);
  await machine.close();
}

const removeSnapshots = (data: string) => rmSync(join(data, "snapshots"), { recursive: true });

/** That of the disk depends on the machine. */
async function complaintsAbout(data: string): Promise<string[]> {
  const findings = await checkFolder(data, quiet);
  return findings.flatMap(({ severity, check, says, advice }) => {
    if (severity === "ok" || check === "disk") return [];
    expect(advice, says).toBeTruthy();
    return [`${severity} ${check}: ${says}`];
  });
}

const FOLDERS: Readonly<
  Record<string, readonly [change: (data: string) => unknown, says: readonly string[]]>
> = {
  "with all that it was made with": [() => {}, []],
  "whose snapshot is gone, which the state needs no more": [removeSnapshots, []],
  "whose state is gone, which the snapshot has": [
    (data) => rmSync(join(data, "kv"), { recursive: true }),
    [],
  ],
  "whose state's file is gone, and the snapshot as well": [
    (data) => {
      rmSync(join(data, "kv", "state.mdb"));
      removeSnapshots(data);
    },
    [
      `problem state: there is none, and it cannot be made anew: the log begins after ${INDEX}, and there is no snapshot of what was before`,
    ],
  ],
  "without any state, which may be that of another program": [
    (data) => {
      rmSync(join(data, "kv"), { recursive: true });
      removeSnapshots(data);
    },
    [
      `warning state: there is none, and it cannot be made anew: the log begins after ${INDEX}, and there is no snapshot of what was before`,
    ],
  ],
  "of another program, which keeps its state itself": [
    (data) => {
      renameSync(join(data, "kv"), join(data, "state"));
      removeSnapshots(data);
    },
    [],
  ],
  "whose state is behind the log, and the snapshot is not": [(data) => replaceState(data, 0n), []],
  "whose state is behind the log, without a snapshot": [
    async (data) => {
      await replaceState(data, 4n);
      removeSnapshots(data);
    },
    [`problem state: the state ends at 4, but the log begins after ${INDEX} and no snapshot lies between`],
  ],
  "with the state of another node": [
    (data) => replaceState(data, INDEX + 1n),
    [
      `problem state: the state contains ${INDEX + 1n}, but the log ends at ${INDEX}: the files of two nodes are mixed, or the log has lost its end`,
    ],
  ],
};

test.each(Object.entries(FOLDERS))("a node %s", async (_, [change, says]) => {
  const data = await restoredNode();
  await change(data);
  expect(await complaintsAbout(data)).toEqual(says);
});

test("a node that waits to be added says so", async () => {
  const data = temporaryFolder(onTestFinished);
  await (await openLog(join(data, "log"))).close();
  expect(await complaintsAbout(data)).toEqual([
    "warning members: it belongs to no cluster yet: it waits to be added",
  ]);
});

test("snapshots of groups are looked at too, and a rewritten membership is told", async () => {
  const data = await restoredNode();
  const groups = ["7", "8"].map((id) => join(data, "groups", id, "snapshots"));
  for (const folder of groups) cpSync(join(data, "snapshots"), folder, { recursive: true });
  writeFileSync(join(data, "recovery-2026.json"), "{}");
  const saidOf = async (check: string) =>
    (await checkFolder(data, quiet)).flatMap((finding) => (finding.check === check ? [finding.says] : []));
  expect((await saidOf("snapshot")).at(-1)).toBe("2 snapshots of groups; the checksums are correct");
  expect(await saidOf("recovery")).toEqual([expect.stringContaining("see recovery-2026.json")]);
  const [first = "", second = ""] = groups;
  const [name = ""] = readdirSync(first);
  const damaged = expect.stringMatching(/^problem snapshot: /);
  writeFileSync(join(first, name), "no snapshot");
  expect(await complaintsAbout(data)).toEqual([damaged]);
  expect((await saidOf("snapshot")).at(-1)).toBe("1 snapshot of groups; the checksums are correct");
  writeFileSync(join(second, name), "no snapshot");
  expect(await complaintsAbout(data)).toEqual([damaged, damaged]);
});

test.each(["snapshots", "groups", "groups/7/snapshots"])(
  "%s that cannot be listed are a problem",
  async (name) => {
    const data = await restoredNode();
    const path = join(data, name);
    mkdirSync(path, { recursive: true });
    // Unlike missing permissions, a file in the place of the folder stops root too.
    rmSync(path, { recursive: true });
    writeFileSync(path, "");
    expect(await complaintsAbout(data)).toEqual([expect.stringMatching(/^problem snapshot: ENOTDIR/)]);
  },
);

const MIB = 1024 ** 2;

test.each([
  [255, 1_000, "problem", "255 MiB are free, 25 % of the disk"],
  [256, 2_600, "warning", "256 MiB are free, 9 % of the disk"],
  [256, 2_560, "ok", "256 MiB are free, 10 % of the disk"],
])("%d MiB free of %d are a %s", async (free, size, severity, says) => {
  const data = temporaryFolder(onTestFinished);
  mkdirSync(join(data, "log"));
  const found = Object.assign(await fileSystem.statfs(data), { bsize: MIB, bavail: free, blocks: size });
  const statfs = vi.spyOn(fileSystem, "statfs").mockResolvedValue(found);
  syncBuiltinESMExports();
  onTestFinished(() => {
    statfs.mockRestore();
    syncBuiltinESMExports();
  });
  const disk = (await checkFolder(data, quiet)).find(({ check }) => check === "disk");
  expect(disk).toMatchObject({ severity, says });
});
