// The command on a process with many groups that runs at another address than its folder records.

import { cpSync, lstatSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { defineMachine } from "../../../src/index.js";
import { runInProcess } from "../../cli/recorded-output.js";
import { startHost } from "../../support/nodes.js";
import { freePorts } from "../../support/ports.js";
import { temporaryFolder } from "../../support/temporary-folder.js";

const PATIENT = { deadlineMs: 60_000 };
const machine = defineMachine({
  initial: () => ({ count: 0 }),
  commands: { add: { apply: (state) => ++state.count } },
});

test("the command refuses to reach a cluster through a copy of a node, but not through a node that has moved", async () => {
  const folder = temporaryFolder();
  const [elsewhere = "", ...addresses] = (await freePorts(4)).map((port) => `127.0.0.1:${port}`);
  const members = addresses.map((address, at) => ({ id: at + 1, address }));
  const start = (id: number, address: string, name = String(id)) =>
    startHost({ id: BigInt(id), address }, { dataDir: join(folder, name), machine });
  const hosts = await Promise.all(members.map(({ id, address }) => start(id, address)));
  const groups = await Promise.all(hosts.map((host) => host.createGroup({ id: 1, members })));
  for (const group of groups) await group.commands.add(undefined, PATIENT);
  await hosts[2]?.close();
  cpSync(join(folder, "3"), join(folder, "copy"), {
    recursive: true,
    filter: (path) => !lstatSync(path).isSocket(),
  });
  const original = await start(3, addresses[2] ?? "");
  await start(3, elsewhere, "copy");
  const command = (...args: string[]) =>
    runInProcess(...args, "--endpoints", elsewhere, "--deadline-ms", "60000");

  await expect
    .poll(async () => (await command("member", "list")).notes)
    .toContain("snapshot restore --rehearsal");
  expect((await command("member", "update", "3", elsewhere)).status).not.toBe(0);
  expect(groups[0]?.node.membership.addresses.get(3n)).toBe(addresses[2]);

  await original.close();
  await expect.poll(() => command("member", "update", "3", elsewhere)).toMatchObject({ status: 0 });
  await expect.poll(() => groups[0]?.node.membership.addresses.get(3n)).toBe(elsewhere);
});

test.each(["an endpoint", "a peer"])(
  "a sole host gets its new address although %s is silent",
  async (kind) => {
    const dataDir = temporaryFolder();
    const [former = "", current = "", silent = ""] = (await freePorts(3)).map((port) => `127.0.0.1:${port}`);
    const peers = kind === "a peer" ? [{ id: 2n, address: silent }] : undefined;
    const start = (address: string) => startHost({ id: 1n, address }, { dataDir, machine, peers });
    const host = await start(former);
    const group = await host.createGroup({ id: 1, members: [{ id: 1, address: former }] });
    await group.commands.add(undefined, PATIENT);
    await host.close();
    const moved = await start(current);
    await expect.poll(() => moved.group(1)?.node.isLeader).toBe(true);
    const endpoints = kind === "a peer" ? current : `${current},${silent}`;
    const ran = await runInProcess(
      "member",
      "update",
      "1",
      current,
      "-e",
      endpoints,
      "--deadline-ms",
      "60000",
    );
    expect(ran.status, ran.notes).toBe(0);
    expect(moved.group(1)?.node.membership.addresses.get(1n)).toBe(current);
  },
);
