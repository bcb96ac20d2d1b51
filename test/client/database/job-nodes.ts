// Real nodes of the database of jobs, and their clients.

import { expect, onTestFinished } from "vitest";
import { type ClusterTransportOptions, connectDatabase } from "../../../src/client.js";
import { type EmbedMachineOptions, embedRaftNode } from "../../../src/index.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { addressesFor } from "../../server/services/nodes.js";
import { closeAfterTest } from "../../support/teardown.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { expose, machine } from "./jobs.js";
import { PATIENT } from "./shop.js";

export const NODE = { id: 1, clusterId: "jobs", machine, expose, logger: SILENT, shutdownGraceMs: 100 };

/** Reserves an address, at which a test can start one node after another. */
export async function oneAddress() {
  const members = await addressesFor(1);
  const { address } = members[0] ?? expect.fail();
  const start = async (options: Partial<EmbedMachineOptions<typeof machine>> = {}) => {
    const callBudget = { defaultDeadlineMs: PATIENT.deadlineMs };
    const replica = await embedRaftNode({
      ...NODE,
      members,
      callBudget,
      dataDir: temporaryFolder(),
      tickIntervalMs: 10,
      ...options,
    });
    closeAfterTest(replica);
    return replica;
  };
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
