// Real nodes of the database of jobs, and their clients.

import { onTestFinished } from "vitest";
import { type ClusterTransportOptions, connectDatabase } from "../../../src/client.js";
import type { EmbedMachineOptions } from "../../../src/index.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { addressesFor, quickOptions, startNode } from "../../support/nodes.js";
import { expose, machine } from "./jobs.js";
import { PATIENT } from "./shop.js";

export const NODE = { id: 1, clusterId: "jobs", machine, expose, logger: SILENT, shutdownGraceMs: 100 };

/** Reserves an address, at which a test can start one node after another. */
export async function oneAddress() {
  const members = await addressesFor(1);
  const [{ address }] = members;
  const start = (options: Partial<EmbedMachineOptions<typeof machine>> = {}) =>
    startNode(members[0], { ...NODE, ...quickOptions(members), ...options });
  const connect = (options: Partial<ClusterTransportOptions> = {}) => {
    const db = connectDatabase<typeof machine>({
      endpoints: [address],
      clusterId: "jobs",
      ...PATIENT,
      ...options,
    });
    onTestFinished(() => db.close());
    return db;
  };
  return { members, address, start, connect };
}
