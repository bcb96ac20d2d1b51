// The dependencies of all etcd services, and the header of their responses.

import { createHash } from "node:crypto";
import type { ResponseHeader } from "../../gen/etcd/rpc_pb.js";
import type { RaftNode } from "../../raft/runtime/raft-node.js";
import type { EmbedContext, RaftGroup } from "../../server/embedded-node.js";
import type { LeaderCalls } from "../../server/services/leader/leader-calls.js";
import type { MembershipCalls } from "../../server/services/membership/membership-calls.js";
import type { Clock } from "../../util/clock.js";
import type { KvStateMachine } from "../kv/kv-state-machine.js";
import type { KvWriter } from "../kv/kv-writer.js";

export interface EtcdParts {
  readonly node: RaftNode;
  readonly calls: LeaderCalls;
  readonly machine: KvStateMachine;
  /** The same writer that KvService uses. */
  readonly writer: KvWriter;
  readonly clock: Clock;
  readonly maxValueBytes: number;
  /** The size limit of a proposed command. */
  readonly maxCommandBytes: number;
  /** See PlacementConfig. */
  readonly watchProgressIntervalMs?: number | undefined;
  /** Returns undefined if no tokens are configured. */
  readonly tokens: EmbedContext<KvStateMachine>["tokens"];
  readonly reauthorize: EmbedContext<KvStateMachine>["reauthorize"];
  readonly identify: EmbedContext<KvStateMachine>["identify"];
  /** Writes a command with this node's own authority. */
  readonly write: RaftGroup<KvStateMachine>["write"];
  /** The membership changes that RaftAdminService offers. */
  readonly membershipCalls: MembershipCalls;
  readonly clientsAddresses: EmbedContext<KvStateMachine>["clientsAddresses"];
  /** The scheme of the members' URLs. */
  readonly scheme: "http" | "https";
}

/** @param revision the revision that the response reflects */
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

/** Derives a numeric cluster id, as etcd has, from the cluster's name. */
function etcdClusterId(name: string): bigint {
  if (known?.name !== name) {
    known = { name, id: createHash("sha256").update(name).digest().readBigUInt64BE() };
  }
  return known.id;
}
