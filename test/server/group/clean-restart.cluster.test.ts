// A node that is closed saves its state, so that the next release applies no acknowledged command again.

import { readdirSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { embedRaftNode, type Machine, startRaftHost } from "../../../src/index.js";
import { replay } from "../../../src/testing.js";
import { first, inMemory } from "../../database/command-machines/migration/releases.js";
import { watchedLogger } from "../../raft/storage/support.js";
import { ANY_PORT, addressesFor, startNode } from "../../support/nodes.js";
import { temporaryFolder } from "../../support/temporary-folder.js";

const edited = inMemory((amount) => 100 * amount);
const DEPOSIT = { name: "ada", amount: 1 };
const GROUP = { tickIntervalMs: 30, callBudget: { defaultDeadlineMs: 60_000 } };
const HOST = { id: 1, clusterId: "bank", listen: "127.0.0.1:0" };
const SELF = [{ id: 1, address: "127.0.0.1:7001" }];

function startAlone<M extends Machine>(machine: M, dataDir: string) {
  return embedRaftNode({ ...HOST, ...GROUP, members: SELF, dataDir, machine });
}

test.each([
  ["followers", 1],
  ["all nodes", 0],
])("if %s close just after a write, they keep it under an edited handler", async (_, staying) => {
  const [folder, members] = [temporaryFolder(), await addressesFor(3)];
  const start = (id: bigint, machine: typeof first) => {
    const options = { dataDir: join(folder, `${id}`), members, machine, callBudget: GROUP.callBudget };
    return startNode(members[Number(id) - 1] ?? expect.fail(), { ...options, shutdownGraceMs: 10_000 });
  };
  const replicas = await Promise.all(members.map(({ id }) => start(id, first)));
  for (const { commands } of replicas) await commands.deposit(DEPOSIT);
  const leaderFirst = replicas.toSorted((a, b) => Number(b.node.isLeader) - Number(a.node.isLeader));
  await leaderFirst[0]?.commands.deposit(DEPOSIT);
  const closing = leaderFirst.slice(staying);
  await Promise.all(closing.map((replica) => replica.close()));
  for (const { queries } of await Promise.all(closing.map(({ node }) => start(node.id, edited))))
    expect(await queries.balance("ada")).toBe(4);
});

test("a node that is closed while its leader task sends commands logs no error", async () => {
  const logger = watchedLogger();
  const replica = await startNode(ANY_PORT, { ...GROUP, members: SELF, machine: first, logger });
  await new Promise((working) =>
    replica.whileLeader(async ({ signal }) => {
      for (;;) working(await replica.commands.deposit(DEPOSIT, { signal }));
    }),
  );
  await replica.close();
  expect(logger.error.mock.calls).toEqual([]);
});

test("a host saves all groups, and writes no snapshot for one without new commands", async () => {
  const dataDir = temporaryFolder();
  const ids = Array.from({ length: 20 }, (_, at) => at + 1);
  const start = (machine: typeof first) => startRaftHost({ ...HOST, dataDir, machine, group: () => GROUP });
  const snapshots = () => ids.map((id) => readdirSync(join(dataDir, "groups", `${id}`, "snapshots")));
  {
    await using host = await start(first);
    await Promise.all(
      ids.map(async (id) => (await host.createGroup({ id, members: SELF })).commands.deposit(DEPOSIT)),
    );
  }
  const saved = snapshots();
  {
    await using host = await start(edited);
    for (const id of ids) expect(await host.group(id)?.queries.balance("ada")).toBe(1);
  }
  expect(snapshots()).toEqual(saved);
});

test("replay checks the commands of several runs, until the log is compacted", async () => {
  const dir = temporaryFolder();
  const snapshots = () => readdirSync(join(dir, "snapshots"));
  for (let run = 0; run < 4; run += 1) {
    await using replica = await startAlone(first, dir);
    await replica.commands.deposit(DEPOSIT);
    if (run === 1) await replica.node.compact();
  }
  expect(snapshots()).toHaveLength(2);
  expect(await replay(dir, { machine: first, upgradeFrom: first })).toMatchObject({ commands: 3 });
  await expect(replay(dir, { machine: edited, upgradeFrom: first })).rejects.toThrow("command deposit");

  await using replica = await startAlone(edited, dir);
  expect(await replica.queries.balance("ada")).toBe(4);
  await replica.node.compact();
  expect(snapshots()).toHaveLength(1);
});
