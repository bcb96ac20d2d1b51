// One process of the failover benchmark: an embedded node, or a host of many groups.

import { RaftNodeError } from "../../src/raft/runtime/errors.js";
import type { RaftGroup } from "../../src/server/embedded-node.js";
import { embedRaftNode } from "../../src/start/embed-raft-node.js";
import { startRaftHost } from "../../src/start/start-raft-host.js";
import { ownSettings, type ProcessSettings, serveCalls } from "../bench-process.js";
import { BenchMachine } from "../node/machine.js";

export interface FailoverSettings extends ProcessSettings {
  readonly dataDir: string;
  readonly members: readonly { readonly id: number; readonly address: string }[];
  /** 0 starts an embedded node instead of a host. */
  readonly groups: number;
}

export type FailoverCalls = {
  /** The leader of each group as this process knows it, or 0. */
  leaders: { args: object; response: readonly number[] };
  /** The number of groups that are awake. */
  awake: { args: object; response: number };
  /** Writes to the groups at these positions at once. Returns when each write was acknowledged, in milliseconds since the epoch. */
  write: { args: { readonly positions: readonly number[] }; response: readonly number[] };
};

type Group = Pick<RaftGroup<BenchMachine>, "node" | "write">;

export async function runFailoverProcess(): Promise<void> {
  const groups = await openGroups(ownSettings<FailoverSettings>());
  serveCalls<FailoverCalls>({
    leaders: async () => groups.map(({ node }) => Number(node.leaderId ?? 0n)),
    awake: async () => groups.filter(({ node }) => !node.isAsleep).length,
    write: ({ positions }) => Promise.all(positions.flatMap((at) => groups[at] ?? []).map(write)),
  });
}

async function openGroups({ dataDir, id, port, members, groups }: FailoverSettings): Promise<Group[]> {
  const common = { dataDir, id, clusterId: "bench", listen: `127.0.0.1:${port}` };
  const stateMachine = (): BenchMachine => new BenchMachine(0, false);
  if (groups === 0) return [await embedRaftNode({ ...common, members, stateMachine })];
  const host = await startRaftHost({ ...common, group: () => ({ stateMachine }) });
  return Promise.all(Array.from({ length: groups }, (_, at) => host.createGroup({ id: at + 1, members })));
}

/** A write that was forwarded to the dying leader has an unknown outcome, and is repeated as a client would. */
async function write(group: Group): Promise<number> {
  for (;;) {
    try {
      await group.write(new Uint8Array(256), { deadlineMs: 30_000 });
      return Date.now();
    } catch (error) {
      if (!(error instanceof RaftNodeError) || error.code !== "outcomeUnknown") throw error;
    }
  }
}
