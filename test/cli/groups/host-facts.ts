// Builds the reports of three nodes with many groups.

import { create } from "@bufbuild/protobuf";
import type { HostFacts } from "../../../src/admin/diagnosis/group-view.js";
import {
  type GroupReport,
  GroupReportSchema,
  GroupState,
  type ProcessReport,
  ProcessReportSchema,
} from "../../../src/gen/raftnode/host_pb.js";
import { MetricsResponseSchema } from "../../../src/gen/raftnode/metrics_pb.js";

export const NODES = [1n, 2n, 3n];

export type Said = Partial<Omit<GroupReport, "id" | "processId" | "$typeName">>;

export interface Facts {
  readonly groups?: number;
  /** Overrides a member's healthy report. Returns null if the member is missing. */
  readonly member?: (group: bigint, node: bigint) => Said | null;
  readonly silent?: readonly bigint[];
  readonly outOfSpace?: readonly bigint[];
  /** Overrides the fields that all processes otherwise share. */
  readonly process?: (node: bigint) => { readonly version?: string; readonly clockAheadMs?: bigint };
}

/** Builds groups 1 to `groups`, each with a member on every node. Leaders are assigned round-robin. */
export function facts({
  groups = 30,
  member = () => ({}),
  silent = [],
  outOfSpace = [],
  process = () => ({}),
}: Facts): HostFacts {
  const ids = Array.from({ length: groups }, (_, at) => BigInt(at + 1));
  const reports = ids.flatMap((id) =>
    NODES.filter((node) => !silent.includes(node)).flatMap((processId) => {
      const said = member(id, processId);
      if (said === null) return [];
      const leaderId = NODES[Number(id) % NODES.length] ?? 0n;
      const common = { id, processId, leaderId, voters: [...NODES], state: GroupState.RUNNING };
      return create(GroupReportSchema, { ...common, ...said });
    }),
  );
  const processes = NODES.map((id): ProcessReport => {
    const common = { id, address: `h:${id}` };
    if (silent.includes(id))
      return create(ProcessReportSchema, { ...common, problem: "connect ECONNREFUSED" });
    const own = reports.filter(({ processId }) => processId === id);
    const counts = { running: own.length, led: own.filter(({ leaderId }) => leaderId === id).length };
    const { version = "1.0.0", clockAheadMs = 0n } = process(id);
    const metrics = create(MetricsResponseSchema, {
      id,
      clusterId: "broker",
      version,
      outOfSpace: outOfSpace.includes(id),
    });
    return create(ProcessReportSchema, { ...common, metrics, groups: counts, clockAheadMs });
  });
  return { processes, groups: reports };
}
