import { defineDatabase, embedRaftNode, runUntilSignal, table } from "raft-node";
import { z } from "zod";

const name = z.string().max(100);

const machine = defineDatabase({
  tables: {
    workers: table<string, { epoch: bigint }>(),
    shards: table<number, { owner: string }>().index("byOwner", ["owner"]),
  },
  commands: {
    join: {
      input: name,
      apply({ workers }, worker, { index, reject }) {
        if (workers.has(worker)) return reject("alreadyExists", "its lease has not ended");
        workers.put(worker, { epoch: index });
        return index;
      },
    },
    assign: {
      input: z.strictObject({ shard: z.int().min(0).max(999), owner: name }),
      apply({ workers, shards }, { shard, owner }, { reject }) {
        if (!workers.has(owner)) return reject("notFound", "the worker has no lease");
        if (shards.has(shard)) return reject("alreadyExists", "the shard has an owner");
        return shards.put(shard, { owner });
      },
    },
  },
  leases: {
    workers: {
      ttlMs: 10_000,
      onEnd({ shards }, { key }) {
        for (const [shard] of [...shards.index("byOwner").range({ prefix: [key] })]) shards.delete(shard);
      },
    },
  },
  queries: {
    shardsOf: ({ shards }, owner: string) =>
      Array.from(shards.index("byOwner").range({ prefix: [owner] }), ([shard]) => shard),
  },
});

const { ADDRESSES = "", ADVERTISE = "", DATA_DIR = "" } = process.env;
const replica = await embedRaftNode({
  clusterId: "shards",
  addresses: ADDRESSES.split(","),
  advertise: ADVERTISE,
  dataDir: DATA_DIR,
  tls: {
    certFile: "node.crt",
    keyFile: "node.key",
    caFile: "ca.crt",
    peerNames: ["cluster-node"],
    optionalClientCertificates: true, // a worker needs only its token
  },
  access: { tokensFile: "tokens.toml" },
  machine,
  expose: { commands: ["join", "assign"], queries: { shardsOf: { input: name } }, leases: ["workers"] },
});
await runUntilSignal(replica);
