// Backups of applications' state machines are saved from running nodes and restored into new clusters.

import { join } from "node:path";
import { expect, test } from "vitest";
import { z } from "zod";
import {
  ChangesCompacted,
  defineDatabase,
  defineDurableMachine,
  type Machine,
  restoreBackup,
  saveBackup,
  type Table,
  table,
  verifyBackup,
} from "../../../src/index.js";
import { runInProcess } from "../../cli/recorded-output.js";
import {
  addressesFor,
  leaderOf,
  onceAllRespond,
  startGroup,
  startHost,
  startNode,
  startWords,
  type TestAddress,
  TICK_MS,
} from "../../support/nodes.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { TextStateMachine } from "../../support/text-state-machine.js";

const PATIENT = { deadlineMs: 30_000 };

function membersFlag(members: readonly TestAddress[]): string[] {
  return ["--members", members.map(({ id, address }) => `${id}=${address}`).join(",")];
}

test("restoring a follower's backup keeps the state and drops the old learners", async () => {
  const { addresses, nodes, leader } = await startGroup(2, 1);
  const learner = addresses[2];
  if (learner === undefined) throw new Error("expected a spare address");
  nodes.push(await startWords(learner));
  await onceAllRespond(() => leader.node.addLearner(learner.id, learner.address));
  const { index } = await leader.write("saved", PATIENT);
  const file = join(temporaryFolder(), "backup");
  const follower = nodes.find((each) => each !== leader) ?? leader;
  const saved = await saveBackup(follower, file, PATIENT);
  expect(saved.members).toContainEqual({ ...learner, learner: true });
  expect(await verifyBackup(file)).toMatchObject({
    index: saved.index,
    clusterId: "test",
    store: undefined,
  });
  await leader.write(" lost", PATIENT);
  await Promise.all(nodes.map((each) => each.close()));

  const members = await addressesFor(2);
  const restored = await Promise.all(
    members.map(async (at) => {
      const options = { dataDir: join(temporaryFolder(), "node"), id: at.id, clusterId: "new" };
      await restoreBackup(file, { ...options, members });
      return startWords(at, options);
    }),
  );
  const written = await (await leaderOf(restored)).write(" new", PATIENT);
  expect(written.index).toBeGreaterThan(index);
  for (const replica of restored) {
    expect(await replica.read(({ text }) => text, PATIENT)).toBe("saved new");
    expect(replica.node.membership).toMatchObject({ voters: [1n, 2n], learners: [] });
    expect([...replica.node.membership.addresses]).toEqual(members.map(({ id, address }) => [id, address]));
  }
});

test("without a leader, a backup requires allowStale", async () => {
  const { nodes, leader } = await startGroup(2);
  await leader.write("word", PATIENT);
  await nodes.find((each) => each !== leader)?.close();
  const file = join(temporaryFolder(), "backup");
  await expect(saveBackup(leader, file, { deadlineMs: 100 })).rejects.toMatchObject({
    name: "RaftNodeError",
  });
  expect((await saveBackup(leader, file, { allowStale: true })).sizeBytes).toBe(4n);
});

const summing = {
  tables: { sums: table<string, number>() },
  commands: {
    add: {
      input: z.number(),
      apply({ sums }: { readonly sums: Table<string, number> }, amount: number) {
        const sum = (sums.get("sum") ?? 0) + amount;
        sums.put("sum", sum);
        return sum;
      },
    },
  },
};

test.each<[string, Machine]>([
  ["durable machine", defineDurableMachine(summing)],
  ["database", defineDatabase(summing)],
])(
  "the command saves and restores a %s, with its idempotency keys but not its feed positions",
  async (_, machine) => {
    const [at, unreachable] = await addressesFor(2);
    const folder = temporaryFolder();
    const start = (clusterId: string) =>
      startNode(at, {
        clusterId,
        dataDir: join(folder, clusterId),
        members: [at],
        machine,
        tickIntervalMs: TICK_MS,
      });
    const old = await start("old");
    await old.commands["add"]?.(5, { ...PATIENT, idempotencyKey: "first" });
    const file = join(folder, "backup");
    const member = [
      "--id",
      "1",
      "--cluster-id",
      "new",
      "--data",
      join(folder, "new"),
      ...membersFlag([at]),
      "--rehearsal",
    ];
    for (const args of [
      ["save", file, "--endpoints", `${unreachable.address},${at.address}`, "--deadline-ms", "600000"],
      ["status", file],
      ["verify", file],
      ["restore", file, ...member],
    ]) {
      const { status, lines, notes } = await runInProcess("snapshot", ...args);
      expect([status, notes, lines.join()]).toEqual([
        0,
        "",
        expect.stringContaining("an application's state"),
      ]);
    }
    await old.commands["add"]?.(1, PATIENT);
    const lostIndex = old.node.applied;
    await old.close();
    const restored = await start("new");
    expect(await restored.commands["add"]?.(5, { ...PATIENT, idempotencyKey: "first" })).toBe(5);
    expect(await restored.commands["add"]?.(2, PATIENT)).toBe(7);
    await expect(restored.changes({ after: lostIndex }).next()).rejects.toThrow(ChangesCompacted);
  },
);

test("the command restores the groups of a process from one backup each", async () => {
  const members = await addressesFor(1);
  const address = members[0].address;
  const folder = temporaryFolder();
  const start = async (name: string) => {
    const group = () => ({ stateMachine: () => new TextStateMachine(), tickIntervalMs: TICK_MS });
    return startHost(members[0], { clusterId: name, dataDir: join(folder, name), group });
  };
  const old = await start("old");
  const files: string[] = [];
  for (const id of [7, 8]) {
    await (await old.createGroup({ id, members })).write(`group ${id}`, PATIENT);
    const file = join(folder, `backup-${id}`);
    expect((await runInProcess("snapshot", "save", file, "-e", address, "--group", `${id}`)).notes).toBe("");
    files.push("--group", `${id}=${file}`);
  }
  await old.close();
  const member = [
    "--id",
    "1",
    "--cluster-id",
    "new",
    "--data",
    join(folder, "new"),
    ...membersFlag(members),
    "--rehearsal",
  ];
  for (const wrong of [[], ["--group", "seven"], [...files, ...files]]) {
    expect((await runInProcess("snapshot", "restore", ...wrong, ...member)).status).toBe(2);
  }
  const { lines } = await runInProcess("snapshot", "restore", ...files, ...member, "--json");
  expect(JSON.parse(lines.join())).toMatchObject({ groups: [{ id: "7" }, { id: "8" }] });
  const restored = await start("new");
  expect(restored.groups().map(({ id }) => id)).toEqual([7n, 8n]);
  for (const id of [7, 8])
    expect(await restored.group(id)?.read(({ text }) => text, PATIENT)).toBe(`group ${id}`);
});
