// Backups of all groups of a cluster, by command and from code, with real processes.

import { EventEmitter, once } from "node:events";
import {
  copyFileSync,
  existsSync,
  mkdirSync,
  readdirSync,
  rmSync,
  statSync,
  utimesSync,
  writeFileSync,
} from "node:fs";
import { dirname, join } from "node:path";
import { createClient } from "@connectrpc/connect";
import { expect, onTestFinished, test, vi } from "vitest";
import {
  describeClusterBackup,
  placeRestored,
  planClusterBackup,
  restoreClusterBackup,
  type SaveClusterBackupOptions,
  saveClusterBackup,
} from "../../../../src/admin/backup/cluster/cluster-backup.js";
import { withGroupSource } from "../../../../src/admin/backup/cluster/group-source.js";
import { type GroupSource, saveGroups } from "../../../../src/admin/backup/cluster/save-groups.js";
import { GroupState, RaftHostService } from "../../../../src/gen/raftnode/host_pb.js";
import { ConnectDialer } from "../../../../src/protocol/connect-dialer.js";
import { runInProcess } from "../../../cli/recorded-output.js";
import { type Process, split, start, wordsOf } from "../../../server/host/shards.js";
import { transportTo } from "../../../support/calls.js";
import { addressesFor, startGroup } from "../../../support/nodes.js";
import { freePorts } from "../../../support/ports.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";

async function startCluster(count: number): Promise<Process[]> {
  return Promise.all((await addressesFor(count)).map((at) => start(at)));
}

async function create(processes: readonly Process[], id: number, words: readonly string[]): Promise<void> {
  const members = processes.map(({ at }) => at);
  const [group] = await Promise.all(processes.map(({ host }) => host.createGroup({ id, members })));
  for (const word of words) await group?.write(word);
}

/** One process with the groups 1 and 5. */
async function smallCluster() {
  const [only] = await startCluster(1);
  if (only === undefined) throw new Error("there is one");
  await Promise.all([create([only], 1, ["a", "z"]), create([only], 5, ["b"])]);
  return {
    only,
    access: { endpoints: only.at.address, deadlineMs: 20_000 },
    backup: join(temporaryFolder(), "backup"),
  };
}

async function restoredWords(backup: string): Promise<(string[] | undefined)[]> {
  const [at] = await addressesFor(1);
  const dataDir = temporaryFolder();
  await restoreClusterBackup(backup, {
    dataDir,
    id: at.id,
    clusterId: "restored",
    members: [at],
    rehearsal: true,
  });
  return wordsOf(await start(at, dataDir, "restored"));
}

test("the CLI saves groups from several processes and restores them on new ones", async () => {
  const processes = await startCluster(3);
  await Promise.all([
    create(processes.slice(0, 2), 1, ["one"]),
    create(processes.slice(1), 2, ["two"]),
    create(processes.slice(2), 3, ["three"]),
  ]);
  const backup = join(temporaryFolder(), "backup");
  const snapshot = async (...words: readonly string[]): Promise<string> => {
    const { status, lines, notes } = await runInProcess("snapshot", ...words);
    return `${status}: ${lines.join("\n")}${notes}`;
  };
  const save = ["save", backup, "--endpoints", `${processes[0]?.at.address}`, "--deadline-ms", "20000"];
  expect(await snapshot(...save, "--dry-run")).toMatch(
    /^0: scope: all groups\nsave 3 groups of cluster shards into .*: 1, 2, 3$/,
  );
  expect(readdirSync(dirname(backup))).toEqual([]);
  expect(await snapshot(...save)).toMatch(/^0: scope: all groups\nsave 3 groups.*\n.*: 3 groups, \d+ bytes$/);
  expect(await snapshot(...save)).toMatch(/^1: .*exists/);
  await processes[0]?.host.group(1)?.write("more");
  expect(await snapshot(...save, "--overwrite")).toMatch(/^0: /);
  expect(readdirSync(dirname(backup))).toEqual(["backup"]);
  expect(await snapshot("verify", backup)).toMatch(/^0: valid: 3 groups/);
  expect(await snapshot("status", backup)).toMatch(/^0: cluster +shards\n.*\n.*\ngroups +1, 2, 3$/);
  const { lines } = await runInProcess("snapshot", "verify", backup, "--json");
  const groups = ["1", "2", "3"].map((id) => ({ id, index: expect.stringMatching(/^\d+$/) }));
  expect(JSON.parse(lines.join())).toMatchObject({ file: backup, clusterId: "shards", groups, sound: true });

  const addresses = await addressesFor(2);
  const members = ["--members", addresses.map(({ id, address }) => `${id}=${address}`).join()];
  const restored: Process[] = [];
  for (const at of addresses) {
    const data = temporaryFolder();
    const restore = ["restore", backup, "--data", data, "--id", `${at.id}`, ...members, "--cluster-id"];
    expect(await snapshot(...restore, "shards")).toMatch(/^2: .*--reuse-cluster-id/);
    expect(await snapshot(...restore, "restored", "--dry-run")).toMatch(/^0: .*\nvoters 1, 2: groups 1, 2\n/);
    expect(await snapshot(...restore, "restored")).toMatch(/^0: /);
    restored.push(await start(at, data, "restored"));
  }
  await restored[1]?.host.group(2)?.write("new");
  await expect
    .poll(() => restored.map(wordsOf))
    .toEqual([
      [["one", "more"], ["two", "new"], ["three"]],
      [
        ["one", "more"],
        ["two", "new"],
      ],
    ]);

  copyFileSync(join(backup, "group-1.backup"), join(backup, "group-2.backup"));
  expect(await snapshot("verify", backup)).toMatch(/^1: .*group-2.backup: it belongs to another group/);
  rmSync(join(backup, "group-2.backup"));
  expect(await snapshot("verify", backup)).toMatch(/^1: .*group-2.backup/);
  writeFileSync(join(backup, "manifest.json"), "null");
  expect(await snapshot("status", backup)).toMatch(/^1: .*manifest.json is invalid/);
});

test("restored nodes that share no group know each other, at the addresses in `peers` if it has any", async () => {
  const { access, backup } = await smallCluster();
  await saveClusterBackup(access, backup);
  const [own = "", ...silent] = (await addressesFor(4)).map(({ address }) => address);
  const at = { id: 2n, address: own };
  // Of two addresses of a node, a merge keeps the greater one.
  const [corrected = "", ...others] = silent.sort();
  const members = [at, ...others.map((address, nth) => ({ id: BigInt(nth + 3), address }))];
  const dataDir = temporaryFolder();
  await restoreClusterBackup(backup, { dataDir, id: at.id, clusterId: "restored", members, rehearsal: true });
  const { host } = await start(at, dataDir, "restored");
  const plan = await planClusterBackup({ ...access, endpoints: at.address }, `${backup}-2`);
  expect(plan).toMatchObject({ groups: [1n], unreachable: [3n] });
  await host.close();
  await start(at, dataDir, "restored", undefined, [{ id: 3n, address: corrected }]);
  const { lines } = await runInProcess("member", "list", "--endpoints", at.address);
  expect(lines.join("\n")).toContain(` 3  ${corrected} `);
});

/** Saves a backup with the command, and returns its status, its notes and its files. */
async function savedByCommand(endpoints: readonly string[]) {
  const file = join(temporaryFolder(), "backup");
  const flags = ["--json", "--deadline-ms", "20000", "--endpoints", endpoints.join()];
  const { status, lines, notes } = await runInProcess("snapshot", "save", file, ...flags);
  const json: unknown = status === 0 ? JSON.parse(lines.join()) : undefined;
  const saved = statSync(file).isDirectory() ? [...(await describeClusterBackup(file)).groups.keys()] : [0n];
  return { status, notes, json, saved };
}

/** Waits until the first process knows of the groups of the second. */
async function untilPublished(reader: Process, { at }: Process, expected: object): Promise<void> {
  const client = createClient(RaftHostService, transportTo(reader.at));
  const summaries = async () => (await client.processes({ onlyAsked: true })).directory?.groupSummaries;
  await expect.poll(summaries).toContainEqual(expect.objectContaining({ node: at.id, ...expected }));
}

test.each([1n, 0n])(
  "a backup saves group %i, and fails if a silent endpoint that its node does not know may have others",
  async (id) => {
    const processes = await startCluster(2);
    await Promise.all([
      create(processes.slice(0, 1), Number(id), ["a"]),
      create(processes.slice(1), 2, ["b"]),
    ]);
    const endpoints = processes.map(({ at }) => at.address);
    const aliases = endpoints.map((address) => address.replace("127.0.0.1", "localhost"));
    expect(await savedByCommand(aliases)).toMatchObject({ notes: "", json: { unreachable: [] } });

    await processes[1]?.host.close();
    expect(await savedByCommand(endpoints)).toMatchObject({
      status: 1,
      notes: expect.stringContaining(`no response from ${endpoints[1]}:`),
      saved: [id],
    });
    const saving = saveClusterBackup({ endpoints, deadlineMs: 20_000 }, join(temporaryFolder(), "backup"));
    await expect(saving).rejects.toMatchObject({ reason: "incomplete" });
  },
);

test.each([
  { owner: "the silent node", ownerAt: 2, fewestVoters: 1, status: 1, saved: [1n] },
  { owner: "another node", ownerAt: 0, fewestVoters: 3, status: 0, saved: [1n, 2n] },
])(
  "with one of three nodes down, a backup ends with $status if $owner has a group alone",
  async ({ ownerAt, fewestVoters, status, saved }) => {
    const processes = await startCluster(3);
    const [first = expect.fail(), , silent = expect.fail()] = processes;
    await create(processes, 1, ["a"]);
    await create(processes.slice(ownerAt, ownerAt + 1), 2, ["b"]);
    await untilPublished(first, silent, { fewestVoters });
    await silent.host.close();
    await first.host.group(1)?.write("c");
    expect(await savedByCommand([first.at.address])).toMatchObject({ status, saved });
  },
);

test("a backup fails for groups behind a silent node, and saves them once their nodes are listed", async () => {
  const processes = await startCluster(5);
  const [first = expect.fail(), , silent = expect.fail()] = processes;
  await Promise.all([create(processes.slice(0, 3), 1, ["a"]), create(processes.slice(2), 2, ["b"])]);
  await untilPublished(first, silent, { members: [1n, 2n, 3n, 4n, 5n] });
  await silent.host.close();
  await expect
    .poll(() => processes.filter(({ host }) => [1, 2].some((id) => host.group(id)?.node.isLeader)))
    .toHaveLength(2);
  const endpoints = processes.map(({ at }) => at.address);
  expect(await savedByCommand(endpoints.slice(0, 1))).toMatchObject({
    status: 1,
    notes: expect.stringContaining("no response from node 3, node 4, node 5"),
    saved: [1n],
  });
  expect(await savedByCommand(endpoints)).toMatchObject({
    json: { groups: [{ id: "1" }, { id: "2" }], unreachable: ["3"], unreachableEndpoints: [] },
  });
});

test("a backup fails if two groups have the same id", async () => {
  const processes = await startCluster(2);
  for (const { host, at } of processes) {
    const group = await host.createGroup({ id: 2, members: [at] });
    await group.write(`on ${at.id}`);
  }
  const access = { endpoints: processes.map(({ at }) => at.address), deadlineMs: 20_000 };
  const saving = saveClusterBackup(access, join(temporaryFolder(), "backup"));
  await expect(saving).rejects.toThrow("lead separate groups with this id");
});

test("a backup reports a node that goes silent while it is saved", async () => {
  const processes = await startCluster(2);
  const [first, second] = processes;
  if (first === undefined || second === undefined) throw new Error("there are two");
  await create([first], 1, ["a"]);
  const access = { endpoints: processes.map(({ at }) => at.address), deadlineMs: 20_000 };
  const saved = await withGroupSource(access, {}, (source) => {
    const save: GroupSource["save"] = (...given) => second.host.close().then(() => source.save(...given));
    const quiet = { signal: undefined, onPlan: () => {}, onProgress: () => {} };
    const folder = join(temporaryFolder(), "backup");
    const request = { folder, overwrite: false, except: new Set<bigint>(), parallel: 1 };
    return saveGroups({ ...quiet, ...request, source: { ...source, save } });
  });
  expect(saved).toEqual({ unreachable: [0n], unreachableEndpoints: [second.at.address] });
});

/** Starts a cluster of which callers reach only the first node, as `tunnel:1`. */
async function startBehindTunnel(
  size: number,
  prepare: (processes: Awaited<ReturnType<typeof startCluster>>) => Promise<unknown>,
) {
  const { dial } = ConnectDialer.prototype;
  const dialled = vi.spyOn(ConnectDialer.prototype, "dial");
  onTestFinished(() => dialled.mockRestore());
  const processes = await startCluster(size);
  await prepare(processes);
  const ofNodes = new Set(dialled.mock.contexts);
  const [closed] = await freePorts(1);
  dialled.mockImplementation(function (this: ConnectDialer, address) {
    const fromOutside = address === "tunnel:1" ? (processes[0]?.at.address ?? "") : `127.0.0.1:${closed}`;
    return dial.call(this, ofNodes.has(this) ? address : fromOutside);
  });
  return processes;
}

test("through a tunnel, a backup reports the members that its node does not know", async () => {
  await startBehindTunnel(3, (all) =>
    Promise.all([create(all.slice(0, 2), 1, ["one"]), create(all.slice(1), 2, ["two"])]),
  );
  const file = join(temporaryFolder(), "backup");
  const { lines } = await runInProcess("snapshot", "save", file, "--dry-run", "--json", "-e", "tunnel:1");
  expect(JSON.parse(lines.join())).toMatchObject({ unreachable: ["3"] });
});

test("through a tunnel, the groups of its node are saved, and other commands say what they need", async () => {
  const processes = await startBehindTunnel(2, (all) =>
    Promise.all([create(all, 1, ["one"]), create(all.slice(1), 2, ["two"])]),
  );
  const [near = "", far = ""] = processes.map(({ at }) => at.address);
  const backup = join(temporaryFolder(), "backup");
  const needs = /needs the members' own addresses/;
  for (const [command, status, says] of [
    [`snapshot save ${backup}`, 1, /1 of the groups could not be saved \(group 2: .*own addresses/],
    [`snapshot save ${backup} --except 2`, 0, /1 group, \d+ bytes/],
    [`snapshot save ${backup}-from --from tunnel:1`, 0, /1 group, \d+ bytes/],
    ["status --group 1", 0, needs],
    ["member rebalance --dry-run", 0, /0 groups changed/],
    ["doctor --group 1", 0, /^healthy/m],
    ["state diff --group 2", 4, needs],
    ["member rebalance", 1, needs],
    ["member rebuild 2 --group 1", 1, needs],
    ["member set 1 2 3=new:3 --dry-run", 1, needs],
    [`member update 2 ${far}`, 1, needs],
    [`member init 1=${near} --deadline-ms 100`, 4, needs],
    ["leader balance", 1, needs],
    ["leader transfer 1", 1, needs],
    ["group delete 1 --confirm shards", 1, needs],
    [`group restore 3 ${backup} --from-group 1`, 1, needs],
  ] as const) {
    const ended = await runInProcess(...command.split(" "), "-e", "tunnel:1");
    expect([ended.status, ended.lines.join("\n") + ended.notes], command).toEqual([
      status,
      expect.stringMatching(says),
    ]);
  }
  expect(await restoredWords(backup)).toEqual([["one"]]);

  // The only node that responds is not the one that moves.
  await processes[1]?.host.close();
  expect((await runInProcess("member", "update", "2", far, "--force", "-e", "tunnel:1")).notes).toMatch(
    needs,
  );
});

test("no group is saved from another cluster at the members' addresses", async () => {
  const { only, backup } = await smallCluster();
  await create([only], 0, ["own"]);
  const { members } = await startGroup(1);
  const { dial } = ConnectDialer.prototype;
  const dialled = vi.spyOn(ConnectDialer.prototype, "dial");
  onTestFinished(() => dialled.mockRestore());
  dialled.mockImplementation(function (this: ConnectDialer, address) {
    return dial.call(this, address === "tunnel:1" ? only.at.address : (members[0]?.address ?? ""));
  });
  const access = { endpoints: "tunnel:1", deadlineMs: 1_000 };
  await expect(saveClusterBackup(access, backup, { except: [1, 5] })).rejects.toThrow(/group 0: .*cluster/);
});

test("an interrupted backup resumes, and saves a group again if it has changed since", async () => {
  const { only, access, backup } = await smallCluster();
  const stop = new AbortController();
  const interrupted = saveClusterBackup(access, backup, {
    parallel: 1,
    signal: stop.signal,
    onProgress: () => stop.abort(),
  });
  await expect(interrupted).rejects.toMatchObject({ reason: "interrupted" });
  expect(existsSync(backup)).toBe(false);
  await expect(restoredWords(`${backup}.partial`)).rejects.toMatchObject({ reason: "incomplete" });

  const savedFile = join(`${backup}.partial`, "group-1.backup");
  utimesSync(savedFile, 0, 0);
  expect((await planClusterBackup(access, backup)).saved, "an old attempt is not resumed").toEqual([]);
  utimesSync(savedFile, new Date(), new Date());
  expect((await planClusterBackup(access, backup)).saved).toEqual([1n]);

  await only.host.group(1)?.write("c");
  expect((await planClusterBackup(access, backup)).saved, "a changed group is saved again").toEqual([]);
  const child = await split(only);
  // The new group's members no longer show which group is its parent.
  const [, other] = await addressesFor(2);
  const learner = await start(other ?? only.at);
  await only.host.group(child)?.write("y");
  await only.host.group(child)?.node.addLearner(learner.at.id, learner.at.address);
  await saveClusterBackup(access, backup);
  expect(await restoredWords(backup)).toEqual([["a", "c"], ["b"], ["z", "y"]]);
});

test("a backup is not replaced by one that lacks a group, unless that was deleted or is left out", async () => {
  const processes = await startCluster(2);
  const [first, second] = processes;
  if (first === undefined || second === undefined) throw new Error("there are two");
  await Promise.all([create([first], 1, ["a"]), create([first], 2, ["b"]), create([second], 3, ["c"])]);
  const access = { endpoints: processes.map(({ at }) => at.address), deadlineMs: 20_000 };
  const backup = join(temporaryFolder(), "backup");
  const save = async (options: SaveClusterBackupOptions = {}): Promise<bigint[]> => [
    ...(await saveClusterBackup(access, backup, { ...options, overwrite: true })).groups.keys(),
  ];
  expect(await save()).toEqual([1n, 2n, 3n]);
  await first.host.removeGroup(2);
  expect(await save()).toEqual([1n, 3n]);
  await expect(save({ endpoint: first.at.address })).rejects.toThrow("the only copy of group 3,");
  await second.host.close();
  await expect(save()).rejects.toThrow("the only copy of group 3,");
  expect(readdirSync(backup)).toContain("group-3.backup");
  access.endpoints.pop();
  expect(await save({ except: [3] })).toEqual([1n]);
});

test.each(["before", "after"])(
  "a split just %s its parent is saved neither loses nor duplicates data",
  async (when) => {
    const { only, access, backup } = await smallCluster();
    const saved: bigint[] = [];
    await withGroupSource(access, {}, ({ list, save, wasDeleted }) => {
      const splitting: GroupSource["save"] = async (group, ...rest) => {
        if (saved.push(group) === (when === "before" ? 1 : 2)) await split(only);
        return save(group, ...rest);
      };
      const quiet = { signal: undefined, onPlan: () => {}, onProgress: () => {} };
      const source = { list, wasDeleted, save: splitting };
      return saveGroups({
        ...quiet,
        folder: backup,
        source,
        overwrite: false,
        except: new Set(),
        parallel: 1,
      });
    });
    expect(saved).toEqual([1n, 5n, 1n, only.host.groups().at(-1)?.id]);
    expect(await restoredWords(backup)).toEqual([["a"], ["b"], ["z"]]);
  },
);

test("a group without quorum fails the backup unless excluded or read from a named node", async () => {
  const { only, access, backup } = await smallCluster();
  const [, absent] = await addressesFor(2);
  await only.host.createGroup({ id: 9, members: [only.at, absent ?? only.at] });
  const failing = withGroupSource(access, {}, ({ list, save, wasDeleted }) =>
    withGroupSource({ ...access, deadlineMs: 50 }, {}, async (impatient) => {
      await impatient.list().catch(() => {});
      const source: GroupSource = {
        list,
        wasDeleted,
        save: (group, ...rest) => (group === 9n ? impatient.save : save)(group, ...rest),
      };
      const quiet = { signal: undefined, onPlan: () => {}, onProgress: () => {} };
      await saveGroups({
        ...quiet,
        folder: backup,
        source,
        overwrite: false,
        except: new Set(),
        parallel: 8,
      });
    }),
  );
  await expect(failing).rejects.toMatchObject({
    reason: "incomplete",
    message: expect.stringContaining("group 9: "),
  });
  expect(await planClusterBackup(access, backup)).toMatchObject({ saved: [1n, 5n], unreachable: [2n] });
  const savedFile = join(`${backup}.partial`, "group-1.backup");
  utimesSync(savedFile, 0, 0);
  expect((await planClusterBackup(access, backup)).saved, "one old file expires the attempt").toEqual([]);
  await expect(saveClusterBackup(access, backup, { except: [9] })).rejects.toThrow("no response from node 2");
  expect([...(await describeClusterBackup(backup)).groups.keys()]).toEqual([1n, 5n]);
  const stale = await saveClusterBackup(access, backup, { overwrite: true, endpoint: only.at.address });
  expect([...stale.groups.keys()]).toEqual([1n, 5n, 9n]);
});

test("a backup does not miss the groups that a starting process has not opened yet", async () => {
  const { only, access, backup } = await smallCluster();
  // More groups than a process opens at once.
  await Promise.all(Array.from({ length: 16 }, (_, at) => create([only], 10 + at, [])));
  await only.host.close();
  const gate = new EventEmitter();
  const [reached, released] = [once(gate, "reached"), once(gate, "released")];
  const starting = start(only.at, only.dataDir, "shards", async () => {
    gate.emit("reached");
    await released;
  });
  await reached;
  const { groups } = await createClient(RaftHostService, transportTo(only.at)).groups({});
  const saving = saveClusterBackup(access, backup);
  gate.emit("released");
  await starting;
  expect((await saving).groups.size).toBe(18);
  expect(groups.filter(({ state }) => state === GroupState.OPENING)).toHaveLength(18);
});

test.each(["is still opening", "was unreachable at first"])(
  "a backup does not omit a group that %s",
  async (problem) => {
    const { access, backup } = await smallCluster();
    const isOpening = problem === "is still opening";
    let listings = 0;
    const saving = withGroupSource(access, {}, ({ list, save, wasDeleted }) => {
      const late: GroupSource["list"] = async () => {
        const listing = await list();
        listings += 1;
        if (listings === 1) return { ...listing, replicas: listing.replicas.slice(0, 1), unreachable: [1n] };
        const state = isOpening ? GroupState.OPENING : GroupState.RUNNING;
        return {
          ...listing,
          replicas: listing.replicas.map((each) => (each.id === 5n ? { ...each, state } : each)),
        };
      };
      const quiet = { signal: undefined, onPlan: () => {}, onProgress: () => {} };
      const source = { list: late, save, wasDeleted };
      return saveGroups({
        ...quiet,
        folder: backup,
        source,
        overwrite: false,
        except: new Set(),
        parallel: 1,
      });
    });
    if (isOpening) await expect(saving).rejects.toThrow(/still opening \(5\)/);
    else expect(await saving.then(() => readdirSync(backup))).toContain("group-5.backup");
  },
);

test("a folder that is not a backup is never replaced", async () => {
  const folder = join(temporaryFolder(), "photos");
  mkdirSync(folder);
  const [unused] = await addressesFor(1);
  const saving = saveClusterBackup({ endpoints: `${unused?.address}` }, folder, { overwrite: true });
  await expect(saving).rejects.toMatchObject({ reason: "fileExists" });
});

test.each([
  ["keep their voters if the new cluster has them", [1n, 2n, 3n, 4n], ["1,2,3", "2,3,4", "4"]],
  ["are spread evenly over other processes", [5n, 6n, 7n, 8n], ["5,6,7", "5,6,8", "7"]],
  ["get fewer voters in a smaller cluster", [1n, 2n], ["1,2", "1,2", "1"]],
])("restored groups %s", (_, processes, expected) => {
  const before = new Map([
    [1n, [1n, 2n, 3n]],
    [2n, [2n, 3n, 4n]],
    [3n, [4n]],
  ]);
  expect([...placeRestored(before, processes).values()].map((voters) => voters.join())).toEqual(expected);
});
