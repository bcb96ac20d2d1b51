// Replicas that return to a process, with real LMDB and local HTTP/2.

import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { gunzipSync } from "node:zlib";
import { expect, test } from "vitest";
import { addressesFor, onceAllRespond } from "../../../support/nodes.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { TextStateMachine } from "../../../support/text-state-machine.js";
import { SHARD, start, textOf } from "../hosts.js";

const FAST = { ...SHARD, tickIntervalMs: 20 };

test("a group returns to a process that has deleted it, kept it, or restarted with it", async () => {
  const [first, second] = await addressesFor(2);
  const options = { balanceLeaders: false };
  const { host } = await start(first, undefined, () => FAST, options);
  let other = await start(second, undefined, () => FAST, options);
  const { node, write } = await host.createGroup({ id: 7, members: [first], state: Buffer.from("0") });
  let expected = "0";
  const moveThereAndAway = async (): Promise<void> => {
    expected = (await write("+")).result.toString();
    await node.addLearner(second.id, second.address);
    await expect.poll(() => other.host.groups()).toMatchObject([{ state: "running", learners: [2n] }]);
    expect(await other.host.group(7)?.read(textOf)).toBe(expected);
    await onceAllRespond(() => node.removeNode(second.id));
    await expect.poll(() => other.host.groups()).toMatchObject([{ state: "removed" }]);
  };
  const restart = async (): Promise<void> => {
    await other.host.close();
    other = await start(second, other.dataDir, () => FAST, options);
  };

  await moveThereAndAway();
  await moveThereAndAway();
  await other.host.removeGroup(7);
  await moveThereAndAway();
  await restart();
  await moveThereAndAway();
  await other.host.removeGroup(7);
  await restart();
  await moveThereAndAway();
  expect(expected).toBe("0+++++");
});

test("a replica that stops between applying its removal and its return starts again", async () => {
  const [first, second] = await addressesFor(2);
  const tolerant = () => ({ ...FAST, stateMachine: () => new TextStateMachine() });
  const { host } = await start(first, undefined, tolerant);
  const other = await start(second, undefined, () => FAST);
  const { node, write } = await host.createGroup({ id: 7, members: [first] });
  await write("first");
  await node.addLearner(second.id, second.address);
  await expect.poll(() => other.host.groups()).toMatchObject([{ learners: [2n] }]);
  await onceAllRespond(() => node.removeNode(second.id));
  await expect.poll(() => other.host.groups()).toMatchObject([{ state: "removed" }]);
  // The second process acknowledges this command, and fails when it applies it.
  await write("poison");
  await node.addLearner(second.id, second.address);
  await expect.poll(() => other.host.groups()[0]?.error?.message).toContain("poisoned");
  await other.host.close();

  const again = await start(second, other.dataDir, tolerant);
  await expect.poll(() => again.host.groups()).toMatchObject([{ state: "running", learners: [2n] }]);
});

test("a folder without bootstrap ids opens, and a group returns despite an empty tombstone", async () => {
  const [first, second] = await addressesFor(2);
  const dataDir = temporaryFolder();
  const written = new URL("../../../raft/storage/old-versions/groups-409ad198.mdb.gz", import.meta.url);
  mkdirSync(join(dataDir, "log"));
  writeFileSync(join(dataDir, "log", "raft.mdb"), gunzipSync(readFileSync(written)));
  const { host: old } = await start(second, dataDir, () => FAST);
  expect((await old.group(8)?.write(", new"))?.result.toString()).toBe("old, new");
  await expect(old.createGroup({ id: 7 })).rejects.toMatchObject({ code: "removed" });

  const { host } = await start(first, undefined, () => FAST);
  const { node, write } = await host.createGroup({ id: 7, members: [first] });
  await write("back");
  await node.addLearner(second.id, second.address);
  await expect.poll(() => old.group(7)?.stateMachine.text).toBe("back");
});

test("an older host's folder opens with its states, snapshots and later writes", async () => {
  const [at] = await addressesFor(1);
  const dataDir = temporaryFolder();
  const written = new URL("../../../raft/storage/old-versions/host-409ad198.json.gz", import.meta.url);
  const files: Record<string, string> = JSON.parse(gunzipSync(readFileSync(written)).toString());
  for (const [name, content] of Object.entries(files)) {
    mkdirSync(dirname(join(dataDir, name)), { recursive: true });
    writeFileSync(join(dataDir, name), content, "base64");
  }
  const { host } = await start(at, dataDir, () => FAST);
  const texts = await Promise.all(
    [0, 7, 8].map(async (id) => `${(await host.group(id)?.write("!"))?.result}`),
  );
  expect(texts).toEqual(["zero!", "initial, written!", "compacted, later!"]);
});
