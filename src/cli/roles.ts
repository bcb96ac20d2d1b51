// The names of Raft roles in text and JSON output.

import { Role } from "../gen/raftnode/metrics_pb.js";

export function roleName(role: Role): string {
  switch (role) {
    case Role.LEADER:
      return "leader";
    case Role.FOLLOWER:
      return "follower";
    case Role.CANDIDATE:
      return "candidate";
    case Role.PRE_CANDIDATE:
      return "pre-candidate";
    case Role.LEARNER:
      return "learner";
    case Role.UNSPECIFIED:
      return "unknown";
  }
}
