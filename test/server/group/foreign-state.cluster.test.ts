// State files that were copied from another cluster or group, in real hosts: a start and `doctor` refuse the same ones.

import { cpSync, rmSync } from "node:fs";
import { join } from "node:path";
import { Readable } from "node:stream";
import { expect, onTestFinished, test } from "vitest";
import { recoverNode } from "../../../src/admin/recovery/recover-node.js";
import { checkFolder } from "../../../src/cli/doctor/check-folder.js";
import { defineDurableMachine, table } from "../../../src/database/index.js";
import { openMachine } from "../../../src/database/open-machine.js";
import type { HookedMachine } from "../../../src/raft/runtime/ports/machine-hooks.js";
import { KvStateMachine } from "../../../src/store/kv/kv-state-machine.js";
import { addressesFor, startHost } from "../../support/nodes.js";
import { temporaryFolder } from "../../support/temporary-folder.js";

const GROUPS = [7, 8];
const machine = defineDurableMachine({ tables: { seats: table<string, string>() }, commands: {} });

const KINDS: readonly (readonly [
  name: string,
  stateDir: string,
  open: (dir: string) => Promise<HookedMachine>,
])[] = [
  ["the store", "kv", (dir) => KvStateMachine.open({ dir })],
  ["a durable machine", "state", (dir) => openMachine(machine, { dir })],
];

test.each(KINDS)(
  "%s is refused in another cluster or group, until it is moved away",
  async (_, stateDir, stateMachine) => {
    const members = await addressesFor(1);
    const stateOf = (dataDir: string, id: number): string => join(dataDir, "groups", `${id}`, stateDir);

    /** Runs a node until its groups have applied something. Returns the errors of those that do not open. */
    async function run(dataDir: string, clusterId: string): Promise<string[]> {
      const host = await startHost(members[0], {
        dataDir,
        clusterId,
        group: () => ({ stateMachine, stateDir }),
      });
      for (const id of GROUPS) {
        const group = await host.createGroup({ id, members }).catch(() => undefined);
        await group?.read(() => {}, { deadlineMs: 60_000 });
      }
      const errors = host.groups().flatMap(({ error }) => error?.message ?? []);
      await host.close();
      return errors;
    }

    async function expectRefused(
      dataDir: string,
      clusterId: string,
      problems: readonly string[],
    ): Promise<void> {
      const expected = problems.map((problem) => expect.stringContaining(problem));
      expect(await run(dataDir, clusterId)).toEqual(expected);
      // This also shows that the refused start has not claimed the files.
      const findings = await checkFolder(dataDir, () => {});
      expect(
        findings.flatMap(({ severity, check, says }) => (check === "state" && severity !== "ok" ? says : [])),
      ).toEqual(expected);
    }

    const [prod, staging] = [temporaryFolder(), temporaryFolder()];
    await run(prod, "prod");
    await run(staging, "staging");
    cpSync(stateOf(prod, 7), stateOf(prod, 8), { recursive: true });
    cpSync(stateOf(staging, 7), stateOf(prod, 7), { recursive: true });
    await expectRefused(prod, "prod", [
      'belongs to group 7 of cluster "staging", this replica to group 7 of cluster "prod"',
      'belongs to group 7 of cluster "prod", this replica to group 8 of cluster "prod"',
    ]);

    for (const id of GROUPS) rmSync(stateOf(prod, id), { recursive: true });
    await expectRefused(prod, "prod", []);
    await recoverNode(prod, { newClusterId: "renamed" });
    await expectRefused(prod, "renamed", []);
  },
);

test.each(KINDS)(
  "%s keeps its owner when its file is replaced, and does not pass it on in a snapshot",
  async (_, __, open) => {
    const [from, to, unowned] = [await open(temporaryFolder()), temporaryFolder(), temporaryFolder()];
    onTestFinished(() => from.close());
    from.setStateOwner?.({ clusterId: "from", groupId: 1n });
    await from.apply([], 5n);
    const chunks: Uint8Array[] = [];
    const snapshot = await from.snapshot();
    await snapshot.write(async (chunk) => void chunks.push(Uint8Array.from(chunk)));
    snapshot.release();

    for (const [dir, owner] of [
      [to, { clusterId: "to", groupId: 2n }],
      [unowned, undefined],
    ] as const) {
      const restored = await open(dir);
      if (owner !== undefined) restored.setStateOwner?.(owner);
      await restored.restore(5n, Readable.from(chunks));
      await restored.close();
      const reopened = await open(dir);
      onTestFinished(() => reopened.close());
      expect(reopened.stateOwner?.clusterId).toBe(owner?.clusterId);
    }
  },
);
