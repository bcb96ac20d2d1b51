// A badge that shows the state of a group on one node.

import { type GroupReport, GroupState } from "../../../gen/raftnode/host_pb.js";

export function StateBadge({
  report: { state, leaderId, asleep, impairment, agreement },
}: {
  readonly report: GroupReport;
}) {
  switch (state) {
    case GroupState.FAILED:
      return <span class="badge bad">failed</span>;
    case GroupState.REMOVED:
      return <span class="badge warning">removed</span>;
    case GroupState.OPENING:
      return <span class="badge">opening</span>;
    default:
      if (agreement !== undefined && agreement.divergedIndex + agreement.disputedIndex > 0n)
        return (
          <span class="badge bad" title="its state differs from that of another replica">
            diverged
          </span>
        );
      if (impairment !== "")
        return (
          <span class="badge bad" title={impairment}>
            cannot serve
          </span>
        );
      if (leaderId === 0n) return <span class="badge warning">no leader</span>;
      return <span class="badge good">{asleep ? "asleep" : "running"}</span>;
  }
}
