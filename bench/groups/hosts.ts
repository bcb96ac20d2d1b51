// Three processes that host groups in a temporary folder, and that can be started again.

import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { BenchProcess, type CallMap } from "../bench-process.js";
import { freeAddresses } from "../node/cluster.js";
import type { HostSettings } from "./calls.js";

const PROCESSES = 3;

/** `start` puts the new process into `hosts`, in place of the one that had its id. */
export async function withHosts<Calls extends CallMap>(
  program: string,
  work: (
    hosts: readonly BenchProcess<Calls>[],
    start: (id: number) => Promise<BenchProcess<Calls>>,
  ) => Promise<void>,
): Promise<void> {
  const dir = await mkdtemp(join(tmpdir(), "raft-node-bench-"));
  const addresses = await freeAddresses(PROCESSES);
  const members = addresses.map((address, at) => ({ id: at + 1, address }));
  const hosts: BenchProcess<Calls>[] = [];
  const start = async (id: number): Promise<BenchProcess<Calls>> => {
    const port = Number(addresses[id - 1]?.split(":")[1]);
    const settings: HostSettings = { id, port, members, dataDir: join(dir, `${id}`) };
    const host = await BenchProcess.start<Calls>(program, settings);
    hosts[id - 1] = host;
    return host;
  };
  try {
    await Promise.all(members.map(({ id }) => start(id)));
    await work(hosts, start);
  } finally {
    await Promise.all(hosts.map((host) => host.kill()));
    await rm(dir, { recursive: true, force: true });
  }
}
