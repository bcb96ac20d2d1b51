// The model on LmdbStorage. No node crashes, so a write counts as durable whenever the seed says so.

import { expect, onTestFinished, test } from "vitest";
import { LmdbStorage } from "../../../../src/raft/storage/lmdb-storage.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import type { Disk } from "./disks.js";
import { IDS, Model, seeds } from "./model.js";

test.each(seeds(8))(
  "correct loops on LmdbStorage have equal replicas, also on disk (seed %i)",
  async (seed) => {
    const writes: Promise<void>[] = [];
    const open = async (nodeId: bigint, dir = temporaryFolder()) => {
      const log = await LmdbStorage.open({ dir, clusterId: "model", nodeId, snapshots: "inline" });
      onTestFinished(() => log.close());
      return { nodeId, dir, log };
    };
    const diskOf = ({ log }: { log: LmdbStorage }): Disk => ({
      storage: { ...log.storage, unsyncedReady: () => undefined },
      store(ready) {
        // The loop reuses its memory while the write is under way.
        const given = { ...ready, entries: [...ready.entries], snapshot: structuredClone(ready.snapshot) };
        writes.push(log.append(given));
        given.entries.length = 0;
        given.snapshot?.data.fill(0);
        return () => {};
      },
      save: (index, state, confState) => writes.push(log.saveSnapshot(index, state, confState)),
      compact: (index) => writes.push(log.compact(index)),
    });
    const nodes = await Promise.all(IDS.map((id) => open(id)));
    const model = new Model(seed, nodes.map(diskOf));
    try {
      for (let round = 0; round < 4; round += 1) {
        model.run(1_000);
        await Promise.all(writes);
      }
      model.heal();
    } finally {
      await Promise.all(writes);
    }
    for (const { nodeId, dir, log } of nodes) {
      const before = contentsOf(log);
      await log.close();
      expect(contentsOf((await open(nodeId, dir)).log)).toEqual(before);
    }
  },
);

function contentsOf({ storage, installedSnapshot }: LmdbStorage): unknown[] {
  return [storage.initialState(), storage.firstIndex(), storage.lastIndex(), installedSnapshot];
}
