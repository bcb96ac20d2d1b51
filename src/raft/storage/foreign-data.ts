// Recognises the data folders of other servers, so that a node does not serve an empty store from one by mistake.

import { existsSync } from "node:fs";
import { join } from "node:path";
import { OWN_FOLDER_REMEDY, StorageFault } from "./storage-fault.js";

/** Paths by which each product's folder is recognised. Embedded databases are left out: a state machine may use one. */
const MARKERS: Readonly<Record<string, readonly string[]>> = {
  etcd: ["member/wal", "member/snap", "snap/db"],
  "Consul, Nomad or Vault": ["raft/raft.db", "raft/wal", "server/raft"],
  ZooKeeper: ["version-2"],
  Kafka: ["meta.properties"],
  PostgreSQL: ["PG_VERSION"],
};

/** Returns a `foreignData` fault if another product keeps its data in the folder. */
export function findForeignData(folder: string): StorageFault | undefined {
  for (const [product, markers] of Object.entries(MARKERS)) {
    const marker = markers.find((path) => existsSync(join(folder, path)));
    if (marker === undefined) continue;
    return new StorageFault("foreignData", {
      file: folder,
      problem: `the folder holds data of ${product} (${marker}), which this node cannot read`,
      remedy: `${OWN_FOLDER_REMEDY}${product === "etcd" ? "; to import the data, see docs/store/etcd.md#migrating-from-etcd" : ""}`,
    });
  }
  return undefined;
}
