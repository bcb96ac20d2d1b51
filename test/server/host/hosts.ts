// Multi-group processes on real files and sockets.

import { expect } from "vitest";
import type { Command } from "../../../src/raft/runtime/ports/state-machine.js";
import type { GroupOptions } from "../../../src/server/group/group-options.js";
import type { RaftHost, RaftHostOptions } from "../../../src/start/raft-host.js";
import { addressesFor, startHost, type TestAddress } from "../../support/nodes.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { TextStateMachine } from "../../support/text-state-machine.js";

/** Throws on the command "poison". */
export class FailingTextStateMachine extends TextStateMachine {
  override apply(commands: readonly Command[], appliedIndex: bigint): ReturnType<TextStateMachine["apply"]> {
    if (commands.some(({ data }) => Buffer.from(data).toString() === "poison")) throw new Error("poisoned");
    return super.apply(commands, appliedIndex);
  }
}

/** The long deadline outlasts elections on a busy machine. */
export const SHARD: GroupOptions<TextStateMachine> = {
  stateMachine: () => new FailingTextStateMachine(),
  callBudget: { defaultDeadlineMs: 20_000 },
};

export interface TestHost {
  readonly at: TestAddress;
  readonly dataDir: string;
  readonly host: RaftHost<TextStateMachine>;
}

export async function start(
  at: TestAddress,
  dataDir = temporaryFolder(),
  group: (groupId: bigint, host: RaftHost<TextStateMachine>) => GroupOptions<TextStateMachine> = () => SHARD,
  options: Partial<RaftHostOptions<TextStateMachine>> = {},
): Promise<TestHost> {
  return { at, dataDir, host: await startHost(at, { dataDir, clusterId: "broker", group, ...options }) };
}

export async function startHosts(count: number) {
  const addresses = await addressesFor(count);
  return Promise.all(addresses.map((at) => start(at)));
}

export function byId(hosts: readonly TestHost[], id: bigint): TestHost {
  const found = hosts.find(({ at }) => at.id === id);
  if (found === undefined) throw new Error(`there is no host ${id}`);
  return found;
}

export function membersOf(hosts: readonly TestHost[]): TestAddress[] {
  return hosts.map(({ at }) => at);
}

export function createEverywhere(hosts: readonly TestHost[], id: number, state?: string) {
  const begin = {
    id,
    members: membersOf(hosts),
    state: state === undefined ? undefined : Buffer.from(state),
  };
  return Promise.all(hosts.map(({ host }) => host.createGroup(begin)));
}

export const textOf = ({ text }: TextStateMachine) => text;

/** Waits for the group to have a leader, and returns that member. */
export async function leaderOf(hosts: readonly TestHost[], id: number) {
  const leads = () => hosts.find(({ host }) => host.group(id)?.node.isLeader)?.host.group(id);
  await expect.poll(() => leads() !== undefined).toBe(true);
  const leader = leads();
  if (leader === undefined) throw new Error(`group ${id} has lost its leader`);
  return leader;
}
