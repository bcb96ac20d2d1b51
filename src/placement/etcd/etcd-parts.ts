// What all services of etcd's API are built from, and the header that stands in each of their answers.

import { createHash } from "node:crypto";
import type { EmbedContext } from "../../embed/embedded-node.js";
import type { ResponseHeader } from "../../gen/etcd/rpc_pb.js";
import type { Clock } from "../../node/ports.js";
import type { RaftNode } from "../../node/raft-node.js";
import type { LeaderCalls } from "../../services/leader/leader-calls.js";
import type { MembershipCalls } from "../../services/membership/membership-calls.js";
import type { KvStateMachine } from "../kv/kv-state-machine.js";
import type { KvWriter } from "../kv/kv-writer.js";

export interface EtcdParts {
  readonly node: RaftNode;
  readonly calls: LeaderCalls;
  readonly machine: KvStateMachine;
  /** The same as that of KvService. */
  readonly writer: KvWriter;
  readonly clock: Clock;
  readonly maxValueBytes: number;
  /** What the node proposes at most. */
  readonly maxCommandBytes: number;
  /** As in PlacementConfig. */
  readonly watchProgressIntervalMs?: number | undefined;
  /** Undefined: every client that can connect may do everything. */
  readonly tokens: EmbedContext<KvStateMachine>["tokens"];
  readonly reauthorize: EmbedContext<KvStateMachine>["reauthorize"];
  /** Changes of membership, as RaftAdminService makes them. */
  readonly membershipCalls: MembershipCalls;
  readonly clientsAddresses: EmbedContext<KvStateMachine>["clientsAddresses"];
  /** How the addresses of members are reached. */
  readonly scheme: "http" | "https";
}

/** @param revision that the answer is of */
export function etcdHeader({ node }: Pick<EtcdParts, "node">, revision: bigint): ResponseHeader {
  return {
    $typeName: "etcdserverpb.ResponseHeader",
    clusterId: etcdClusterId(node.clusterId),
    memberId: node.id,
    revision,
    raftTerm: node.term,
  };
}

let known: { readonly name: string; readonly id: bigint } | undefined;

/** etcd's clusters have numbers, ours have names. */
function etcdClusterId(name: string): bigint {
  if (known?.name !== name) {
    known = { name, id: createHash("sha256").update(name).digest().readBigUInt64BE() };
  }
  return known.id;
}
