// A process that hosts groups on real files but serves no clients, for tests of its internals.

import { onTestFinished } from "vitest";
import type { GroupOptions } from "../../../src/server/group/group-options.js";
import { bytesKind } from "../../../src/server/group/kinds/bytes-kind.js";
import { HostedGroups } from "../../../src/server/host/groups/hosted-groups.js";
import type { CheckedHostOptions } from "../../../src/server/process/host-options.js";
import { openProcess } from "../../../src/server/process/host-process.js";
import { checkHostOptions } from "../../../src/server/process/node-options.js";
import type { EmbedOptions } from "../../../src/start/embed-options.js";
import { ANY_PORT, startWords } from "../../support/nodes.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { TextStateMachine } from "../../support/text-state-machine.js";

export const SELF = { id: 1n, address: "127.0.0.1:7001" };
/** The initial state of groups. */
export const TEXT = "split off";

export function begin(members = [SELF]) {
  return { members, state: Buffer.from(TEXT) };
}

export async function start(
  dataDir = temporaryFolder(),
  change: Partial<GroupOptions<TextStateMachine>> = {},
  within = (openAll: () => Promise<void>) => openAll(),
  ofHost: Partial<CheckedHostOptions> = {},
) {
  const machines: TextStateMachine[] = [];
  const settings: GroupOptions<TextStateMachine> = {
    stateMachine: () => {
      const commandFormats = { newest: 1, allowed: 1, allow: () => Buffer.alloc(0) };
      const machine = Object.assign(new TextStateMachine(), { commandFormats });
      machines.push(machine);
      return machine;
    },
    tickIntervalMs: 1_000,
    ...change,
  };
  const options = checkHostOptions({ dataDir, id: 1, clusterId: "hosted", listen: "127.0.0.1:0" });
  const { host, groups } = await openProcess(
    { ...options, ...ofHost },
    { hasPeers: true, manyGroups: true, listedAddresses: () => [], groupZero: () => undefined },
    async (prepared) => {
      const hosted = new HostedGroups(prepared, () => ({ kind: bytesKind(settings), options: settings }));
      await within(() => hosted.openAll());
      return { host: prepared, groups: hosted };
    },
  );
  onTestFinished(() => groups.close());
  const textOf = (id: bigint) => groups.find(id)?.open?.group.stateMachine.text;
  /** Counts the state machines that are still open. */
  const open = () => machines.filter(({ closed }) => !closed).length;
  return { dataDir, host, groups, textOf, open };
}

/** Starts a node that is the only member of its cluster, and closes it with the test. */
export function embed(options: Partial<EmbedOptions<TextStateMachine>> = {}) {
  // A busy machine must not cause a failure.
  const timing = { tickIntervalMs: 20, nodeLimits: { defaultDeadlineMs: 60_000 } };
  return startWords(ANY_PORT, { clusterId: "embedders", members: [SELF], ...timing, ...options });
}
