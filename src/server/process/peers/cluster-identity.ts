// Tells callers which cluster this node belongs to, and rejects those that expect another one. See docs/internals/decisions/0016.

import { create, type DescMethod } from "@bufbuild/protobuf";
import { type NodeIdentity, NodeIdentitySchema } from "../../../gen/raftnode/metrics_pb.js";
import { NO_LEADER, toConnectError } from "../../../protocol/connect-errors.js";
import {
  areDifferentClusters,
  type FolderRecords,
  type Folders,
  parseRecords,
  shareFolder,
} from "../../../protocol/folder-records.js";
import { markAsNotStarted } from "../../../protocol/retry-safety.js";
import { ServiceError } from "../../../raft/routing/errors.js";
import { isBuiltIn } from "../../../rpc/calls/built-in.js";
import { PINNED, RECOVERED_AT } from "../../../rpc/wire/headers.js";
import type { HostIdentities } from "./host-identities.js";

export interface ClusterIdentityOptions {
  readonly identities: Pick<HostIdentities, "report" | "identityHeader" | "suspendedBy" | "knowsAllMembers">;
  readonly clusterId: string;
  /** The cluster id in the backup that the folder was restored from. */
  readonly restoredFrom: string | undefined;
  readonly rehearsal: boolean;
  readonly manyGroups: boolean;
}

/** Callers of one cluster send only a few different headers. */
const MAX_REMEMBERED = 64;

export class ClusterIdentity {
  /** The headers that have named a folder of this cluster. */
  readonly #recognised = new Set<string>();
  /** The recovery that those headers know of. */
  #recoveredAt = 0n;

  constructor(private readonly options: ClusterIdentityOptions) {}

  describe(): NodeIdentity {
    const { identities, restoredFrom, rehearsal, manyGroups } = this.options;
    const { suspendedBy = 0n } = identities;
    const folders = identities.identityHeader();
    return create(NodeIdentitySchema, { folders, restoredFrom, rehearsal, suspendedBy, manyGroups });
  }

  /** The data folders of the cluster, and its last recovery. */
  get folders(): FolderRecords {
    return this.options.identities.report;
  }

  /** Whether the cluster may have used revisions and log indexes twice. */
  get wasRecovered(): boolean {
    return this.options.identities.report.recoveredAt !== undefined;
  }

  /**
   * @param expected the value of `EXPECTED_CLUSTER_HEADER`
   * @param method the method of the call, if its handler has not started
   * @throws ConnectError `otherCluster`
   */
  require(expected: string, method?: DescMethod): void {
    const { identities, clusterId, manyGroups } = this.options;
    const { report } = identities;
    const { recoveredAt = 0n } = report;
    if (recoveredAt !== this.#recoveredAt) this.#recognised.clear();
    this.#recoveredAt = recoveredAt;
    if (this.#recognised.has(expected)) return;
    const [records = "", name, ...modes] = expected.split(" ", 4);
    const hasOtherName = name !== undefined && name !== encodeURIComponent(clusterId);
    const folders: Folders = parseRecords(records)?.folders ?? new Map();
    // A recovery under a new cluster id keeps the folders.
    const isOwn = shareFolder(report.folders, folders) && !(hasOtherName && modes.includes(PINNED));
    // With many groups, a caller may know only nodes that share no group with this one.
    const needsProof = folders.size > 0 && !manyGroups && (identities.knowsAllMembers || mayResume(method));
    if (!isOwn && (needsProof || hasOtherName || areDifferentClusters(report.folders, folders)))
      throw otherCluster(
        "the node at this address belongs to another cluster than the caller, or has lost its data folder",
        method,
      );
    const known = modes.find((mode) => mode.startsWith(RECOVERED_AT))?.slice(RECOVERED_AT.length);
    if (known !== undefined && Number(known) < recoveredAt)
      throw otherCluster("the cluster was recovered since the caller last asked for its members", method);
    if (!isOwn) return;
    if (this.#recognised.size >= MAX_REMEMBERED) this.#recognised.clear();
    this.#recognised.add(expected);
  }
}

/**
 * Whether the request may hold a position that only the caller's cluster understands. A node that does not know its members yet could
 * accept it, and then join a restored cluster. The built-in streams check their positions themselves.
 */
function mayResume(method: DescMethod | undefined): boolean {
  return method?.methodKind === "server_streaming" && !isBuiltIn(method);
}

function otherCluster(problem: string, method: DescMethod | undefined): Error {
  const error = toConnectError(new ServiceError("otherCluster", problem), "write", NO_LEADER);
  return method === undefined ? error : markAsNotStarted(error, method);
}
