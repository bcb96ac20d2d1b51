// The three nodes of a database or of etcd, behind one interface.

import { cpuSecondsOf } from "../process-usage.js";
import type { Processes } from "../service/processes.js";
import type { Kind } from "./clients.js";
import type { NodeCalls } from "./node.js";

export interface Server {
  readonly address: string;
  readonly pid: number | undefined;
  status(): Promise<NodeCalls["status"]["response"]>;
  kill(): Promise<void>;
}

/** @param run the name of the bundle's export that a node of the database runs */
export async function startServers(processes: Processes, kind: Kind, run: string): Promise<Server[]> {
  if (kind === "database")
    return (await processes.embedded<NodeCalls>(run, kind)).map((node) => ({
      address: node.address,
      pid: node.pid,
      status: () => node.call("status", {}),
      kill: () => node.kill(),
    }));
  const etcd = await processes.etcd();
  return etcd.members.map((member) => ({
    address: member.endpoint,
    pid: member.process?.pid,
    status: () => etcd.status(member),
    kill: () => etcd.stop(member),
  }));
}

export async function leaderOf(servers: readonly Server[]): Promise<{ leader: Server; term: number }> {
  for (const server of servers) {
    const { isLeader, term } = await server.status();
    if (isLeader) return { leader: server, term };
  }
  throw new Error("the cluster has no leader");
}

export function cpuMsOf(processes: readonly Pick<Server, "pid">[]): number {
  return processes.reduce((sum, { pid }) => sum + 1_000 * cpuSecondsOf(pid), 0);
}
