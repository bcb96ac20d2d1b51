// Everything that serves only the nodes and settings of older releases. A new service leaves this file out.

import { parsePeers, type Table } from "raft-node";
import { type BrokerSession, BrokerSessionSchema } from "./gen/placement_pb.js";

/** Nodes of 0.7.0 resume Watch from a cursor. This one is beyond every log, so they start again instead. */
export const RESTART_CURSOR = { index: 2n ** 64n - 1n };

/** Nodes of 0.7.0 read this field of a partition to tell a broker that it has lost it. */
export const formerOwner = (formerId: number): object => ({ formerId });

/** Releases up to 0.8.0 accepted any positive BROKER_TIMEOUT_MS, even one that is too short for a lease. */
export const atLeastOneSecond = (timeoutMs: number): number =>
  timeoutMs > 0 ? Math.max(timeoutMs, 1_000) : timeoutMs;

/** Nodes up to 0.8.0 end a session with this command. */
export const expireBroker = {
  input: BrokerSessionSchema,
  apply: ({ brokers }: { brokers: Table<number, { epoch: bigint }> }, { id, epoch }: BrokerSession) =>
    brokers.get(id)?.epoch === epoch && brokers.delete(id),
};

/** The options of a node without ADDRESSES. It has a fixed id, so it cannot replace a lost disk by itself. */
export function fixedIdOptions(env: NodeJS.ProcessEnv) {
  const { ID = "1", MEMBERS, LISTEN, ADVERTISE, DATA_DIR } = env;
  // With the defaults below, a node whose ADDRESSES is misspelt would form a cluster of its own.
  if (ADVERTISE && !env["ID"] && !MEMBERS && !LISTEN)
    throw new Error(
      "ADDRESSES is missing: set it to the addresses of all nodes, or set ID for a node with a fixed id",
    );
  return {
    id: Number(ID),
    // A node that has an address but no members waits to be added to a running cluster.
    members: MEMBERS || !LISTEN ? parsePeers(MEMBERS ?? "1=127.0.0.1:7001", "MEMBERS") : undefined,
    advertise: ADVERTISE,
    dataDir: DATA_DIR ?? `data/brokers-${ID}`,
  };
}
