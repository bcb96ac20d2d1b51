// A node that is closed saves its state, so that the next release applies no acknowledged command again.

import { readdirSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { embedRaftNode, type Machine, startRaftHost } from "../../../src/index.js";
import { replay } from "../../../src/testing.js";
import { first, inMemory } from "../../machine/releases.js";
import { addressesFor } from "../../services/nodes.js";
import { closeAfterTest } from "../../support/teardown.js";
import { temporaryFolder } from "../../support/temporary-folder.js";

const edited = inMemory((amount) => 100 * amount);
const DEPOSIT = { name: "ada", amount: 1 };
const GROUP = { tickIntervalMs: 30, callBudget: { defaultDeadlineMs: 60_000 } };
const HOST = { id: 1, clusterId: "bank", listen: "127.0.0.1:0" };
const SELF = [{ id: 1, address: "127.0.0.1:7001" }];

function startAlone<M extends Machine>(machine: M, dataDir: string) {
  return embedRaftNode({ ...HOST, ...GROUP, members: SELF, dataDir, machine });
}

test("a follower that closes just after a write keeps it under an edited handler", async () => {
  const [folder, members] = [temporaryFolder(), await addressesFor(2)];
  const start = async (id: bigint, machine: typeof first) => {
    const options = { id, clusterId: "bank", dataDir: join(folder, `${id}`), members, machine };
    const replica = await embedRaftNode({
      ...options,
      callBudget: GROUP.callBudget,
      shutdownGraceMs: 60_000,
    });
    closeAfterTest(replica);
    return replica;
  };
  const [one, two] = await Promise.all([start(1n, first), start(2n, first)]);
  await one.commands.deposit(DEPOSIT);
  const [leader, follower] = one.node.isLeader ? [one, two] : [two, one];
  await leader.commands.deposit(DEPOSIT);
  await follower.close();
  expect(await (await start(follower.node.id, edited)).queries.balance("ada")).toBe(2);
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
