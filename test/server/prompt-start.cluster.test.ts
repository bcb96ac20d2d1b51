// Nodes that start do not wait for timeouts. The timeouts here are longer than a test may take.

import { expect, onTestFinished, test } from "vitest";
import { embedRaftNode } from "../../src/index.js";
import { first as machine } from "../database/command-machines/migration/releases.js";
import { addressesFor } from "../support/nodes.js";
import { temporaryFolder } from "../support/temporary-folder.js";

const HOUR_MS = 3_600_000;

test.each([[[1, 2, 3]], [[3, 2, 1]]])(
  "nodes that start in the order %j find a leader without a timeout, also after a restart",
  async (order) => {
    const members = await addressesFor(3);
    const folder = temporaryFolder();
    const start = async (id: number) => {
      const replica = await embedRaftNode({
        id,
        clusterId: "prompt",
        dataDir: `${folder}/${id}`,
        members,
        machine,
        raft: { electionTick: 36_000 },
        transportLimits: { backoffMinMs: HOUR_MS, backoffMaxMs: HOUR_MS },
      });
      onTestFinished(() => replica.node.stop({ handOverMs: 0 }).then(() => replica.close()));
      return replica;
    };
    const replicas: Awaited<ReturnType<typeof start>>[] = [];
    for (const id of order) replicas[id - 1] = await start(id);
    await expect.poll(() => replicas.map(({ node }) => node.leaderId)).toEqual([1n, 1n, 1n]);

    await replicas[2]?.close();
    await expect.poll(() => replicas[0]?.metrics().transport.peers[1]?.lastError).toMatch(/ECONNREFUSED/);
    const { node } = await start(3);
    await expect.poll(() => node.leaderId).toBe(1n);
  },
);
