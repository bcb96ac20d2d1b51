// Opens the folders and backups in which 0.15.0 kept the idempotency keys of a user's own state machine.
//
// Each group took "w1" to "w100" with the keys "key-1" to "key-100", slowly enough for each receipt to get its own page, then
// "printed" with a fingerprint, and "header" with the key of a call. It compacted its whole log, saved its backup, and took "last".
// Its node was killed at once, except that of "stopped-keys".

import { readFileSync } from "node:fs";
import { describe, expect, test } from "vitest";
import { RaftClientService } from "../../../src/gen/raftnode/client_pb.js";
import { commandOptions } from "../../../src/index.js";
import type { RaftGroup, WriteOptions } from "../../../src/server/embedded-node.js";
import { ListMachine } from "../../support/list-machine.js";
import { ANY_PORT, startHost, startNode } from "../../support/nodes.js";
import { releasedFolder } from "./released-folders.js";
import { folderOf, GROUP, type Place, QUIET, restored, SOURCES } from "./released-nodes.js";

const NUMBERED = Array.from({ length: 100 }, (_, at) => `w${at + 1}`);
const BEFORE_BACKUP = [...NUMBERED, "printed", "header"];

function optionsOf(command: string): WriteOptions {
  if (command === "printed") return { idempotencyKey: "fingerprint", fingerprint: "request" };
  if (command !== "header") return { idempotencyKey: command.replace("w", "key-") };
  return commandOptions({
    method: RaftClientService.method.write,
    requestHeader: new Headers({ "idempotency-key": "header" }),
    signal: new AbortController().signal,
    timeoutMs: () => undefined,
  });
}

/** Retries these commands, which must get their first results. */
async function expectResults(group: RaftGroup<ListMachine>, commands: readonly string[]): Promise<void> {
  const responses = await Promise.all(commands.map((command) => group.write(command, optionsOf(command))));
  expect(responses.map(({ result }) => `${result}`)).toEqual(
    commands.map((command, at) => `${command} is number ${at + 1}`),
  );
  await expect(group.write("other", optionsOf("w1"))).rejects.toThrow("used for another command");
}

async function expectKeys(group: RaftGroup<ListMachine>, hasLastWrite: boolean): Promise<void> {
  const all = [...BEFORE_BACKUP, "last"];
  expect(await group.read(({ list }) => list)).toEqual(hasLastWrite ? all : BEFORE_BACKUP);
  await expectResults(group, all);
  expect(await group.read(({ list }) => list)).toEqual(all);
}

function openList(place: Place, disk?: Map<string, Uint8Array>) {
  return startNode(ANY_PORT, { ...place, ...QUIET, ...GROUP, stateMachine: () => new ListMachine(disk) });
}

test.each([
  { name: "keys", open: folderOf, source: "the folder of a killed node", hasLastWrite: true },
  { name: "stopped-keys", open: folderOf, source: "the folder of a stopped node", hasLastWrite: true },
  { name: "keys", open: restored, source: "a backup", hasLastWrite: false },
])(
  "$source of 0.15.0 keeps its keys and results, also after a restart",
  async ({ name, open, hasLastWrite }) => {
    const place = await open("0.15.0", name);
    const node = await openList(place);
    await expectKeys(node, hasLastWrite);
    await node.close();
    await expectKeys(await openList(place), true);
  },
);

describe.each(SOURCES)("a $source of 0.15.0", ({ open, hasLastWrite }) => {
  test("keeps the keys and results of many groups", async () => {
    const group = () => ({ ...GROUP, stateMachine: () => new ListMachine() });
    const host = await startHost(ANY_PORT, { ...(await open("0.15.0", "group-keys")), ...QUIET, group });
    for (const id of [1, 2]) {
      await expect.poll(() => host.group(id) !== undefined).toBe(true);
      await expectKeys(host.group(id) ?? expect.fail(), hasLastWrite);
    }
  });
});

test("a killed node of 0.15.0 with its state on disk knows the key whose receipt it had not stored", async () => {
  const disk = new Map([["list", readFileSync(releasedFolder("0.15.0", "durable-keys.list"))]]);
  const node = await openList(await folderOf("0.15.0", "durable-keys"), disk);
  await expectResults(node, BEFORE_BACKUP);
  await expect(node.write("last", optionsOf("last"))).rejects.toThrow("has already run");
  expect(await node.read(({ list }) => list)).toEqual([...BEFORE_BACKUP, "last"]);
});
