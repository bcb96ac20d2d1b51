// Restoring one group into a running cluster, with real LMDB and local HTTP/2.

import { join } from "node:path";
import { createClient } from "@connectrpc/connect";
import { expect, test, vi } from "vitest";
import { saveBackup } from "../../../../src/admin/backup/backups.js";
import { saveClusterBackup } from "../../../../src/admin/backup/cluster/cluster-backup.js";
import { restoreIntoCluster } from "../../../../src/admin/backup/cluster/restore-into-cluster.js";
import { defineMachine } from "../../../../src/database/index.js";
import { RaftHostService } from "../../../../src/gen/raftnode/host_pb.js";
import { KvStateMachine } from "../../../../src/store/kv/kv-state-machine.js";
import { crc32 } from "../../../../src/util/checksum.js";
import { runInProcess } from "../../../cli/recorded-output.js";
import { type Process, split, start, wordsOf } from "../../../server/host/shards.js";
import { transportTo } from "../../../support/calls.js";
import { addressesFor, startHost } from "../../../support/nodes.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { KEYS, newBackup } from "../backup-files.js";

/** Two processes with group 1, and a backup in which it holds "a" and "z". */
async function clusterWithBackup() {
  const [first, second] = await Promise.all((await addressesFor(2)).map((at) => start(at)));
  if (first === undefined || second === undefined) throw new Error("there are two");
  const members = [first.at, second.at];
  const [group] = await Promise.all([first, second].map(({ host }) => host.createGroup({ id: 1, members })));
  for (const word of ["a", "z"]) await group?.write(word);
  const access = { endpoints: first.at.address, deadlineMs: 20_000 };
  const backup = join(temporaryFolder(), "backup");
  await saveClusterBackup(access, backup);
  return { first, second, access, backup };
}

test("a group is rolled back to a backup, repeatedly, also on a process that missed its deletion", async () => {
  const { first, second, backup } = await clusterWithBackup();
  const restore = async (...args: readonly string[]): Promise<string> => {
    const options = ["-e", first.at.address, "--deadline-ms", "20000"];
    const { status, lines, notes } = await runInProcess("group", "restore", ...args, ...options);
    return `${status}: ${lines.join("\n")}${notes}`;
  };
  expect(await restore("1", backup)).toMatch(
    /^1: .*group 1 exists on nodes 1, 2: .*group delete 1 --confirm shards/s,
  );
  expect(await restore("5", backup)).toMatch(/^2: .*has no group 5/s);
  expect(await restore("5", backup, "--from-group", "1", "--replicas", "3")).toMatch(
    /^2: .*needs 3 nodes.*lower --replicas.*member add/s,
  );

  let other: Process = second;
  for (const round of [1, 2]) {
    await first.host.group(1)?.write(`bad ${round}`);
    await other.host.close();
    await first.host.deleteGroup(1);
    expect(await restore("1", backup)).toMatch(/^4: .*node 2 does not respond/s);
    other = await start(other.at, other.dataDir);
    expect(await restore("1", backup)).toMatch(
      /^0: scope: group 1\nrestore .* on node 1, 2,.*\ngroup 1 is restored$/,
    );
    await other.host.group(1)?.write("b");
    await expect.poll(() => [first, other].map(wordsOf)).toEqual([[["a", "z", "b"]], [["a", "z", "b"]]]);
    expect(first.host.groups()).toMatchObject([{ state: "running", voters: [1n, 2n] }]);
  }
  expect(await restore("1", backup)).toMatch(/^1: .*restored from this backup before/s);
});

test("a change feed does not resume across any of several restores of a typed group", async () => {
  const [at] = await addressesFor(1);
  const machine = defineMachine({
    initial: { count: 0 },
    commands: { add: { apply: (state) => ++state.count } },
  });
  const host = await startHost(at, { clusterId: "t", machine });
  const patient = { deadlineMs: 20_000 };
  const group = () => host.group(7) ?? expect.fail("the group is not open");
  await (await host.createGroup({ id: 7, members: [at] })).commands.add(undefined, patient);
  const file = join(temporaryFolder(), "backup");
  await saveBackup(group(), file);
  for (const round of ["first", "second"]) {
    await group().commands.add(undefined, patient);
    const after = group().node.applied;
    await host.deleteGroup(7);
    await restoreIntoCluster({ endpoints: at.address, ...patient }, file, { id: 7 });
    await expect(group().changes({ after }).next(), round).rejects.toMatchObject({
      name: "ChangesCompacted",
    });
    expect(await group().commands.add(undefined, patient), round).toBe(2);
  }
});

test("an interrupted restore resumes, and keeps the writes made meanwhile", async () => {
  const { first, second, access, backup } = await clusterWithBackup();
  const copy = { id: 9, fromGroup: 1 };
  const stop = new AbortController();
  const onProgress = ({ step }: { readonly step: string }): void => void (step === "copied" && stop.abort());
  await expect(
    restoreIntoCluster(access, backup, { ...copy, signal: stop.signal, onProgress }),
  ).rejects.toMatchObject({ reason: "interrupted" });
  // The process needs a moment to discard the upload.
  const { voters } = await vi.waitFor(
    () => restoreIntoCluster(access, backup, { ...copy, replicas: 1 }),
    20_000,
  );
  await [first, second]
    .find(({ at }) => at.id === voters[0])
    ?.host.group(9)
    ?.write("b");
  expect(await restoreIntoCluster(access, backup, copy)).toMatchObject({ restored: voters });
  await second.host.close();
  for (const each of [first, await start(second.at, second.dataDir)])
    await expect
      .poll(() => wordsOf(each))
      .toEqual([
        ["a", "z"],
        ["a", "z", "b"],
      ]);
});

test("a parent that applies its split again leaves the restored group alone", async () => {
  const [at] = await addressesFor(1);
  const only = await start(at);
  const parent = await only.host.createGroup({ id: 1, members: [at] });
  for (const word of ["a", "z"]) await parent.write(word);
  const child = await split(only);
  await only.host.group(child)?.write("y");
  const file = join(temporaryFolder(), "backup");
  await saveBackup(only.host.group(child) ?? parent, file);
  await only.host.deleteGroup(child);
  await restoreIntoCluster({ endpoints: at.address, deadlineMs: 20_000 }, file, {
    id: child,
  });
  await only.host.close();
  const again = await start(at, only.dataDir);
  await again.host.group(1)?.write("b");
  expect(wordsOf(again)).toEqual([
    ["a", "b"],
    ["z", "y"],
  ]);
});

test("a group that runs the store continues with later revisions", async () => {
  const [at] = await addressesFor(1);
  const host = await startHost(at, {
    clusterId: "stores",
    group: () => ({ stateMachine: (dir) => KvStateMachine.open({ dir }) }),
  });
  await restoreIntoCluster({ endpoints: at.address, deadlineMs: 20_000 }, (await newBackup()).file, {
    id: 3,
  });
  expect(host.group(3)?.stateMachine.revision).toBeGreaterThan(BigInt(KEYS));
});

test("a process refuses an upload that is incomplete or cannot be loaded, and one for a group that it has", async () => {
  const { first } = await clusterWithBackup();
  const upload = (group: bigint, text: string, sizeBytes = BigInt(text.length)) =>
    createClient(RaftHostService, transportTo(first.at)).restoreReplica(
      (async function* () {
        const backup = { index: 5n, term: 1n, sizeBytes, checksum: crc32(Buffer.from(text)) };
        const recipient = { clusterId: "shards", processId: 1n };
        yield {
          part: {
            case: "start" as const,
            value: { recipient, group, address: first.at.address, backup, term: 2n },
          },
        };
        yield { part: { case: "data" as const, value: Buffer.from(text) } };
      })(),
    );
  await expect(upload(1n, "[]")).rejects.toThrow("group 1 exists here");
  await expect(upload(9n, "[]", 3n)).rejects.toThrow("does not have the size and checksum");
  await expect(upload(9n, "not JSON")).rejects.toThrow("could not be loaded");
  expect(wordsOf(first)).toEqual([["a", "z"]]);
  await upload(9n, '["ok"]');
  expect(wordsOf(first)).toEqual([["a", "z"], ["ok"]]);
});
