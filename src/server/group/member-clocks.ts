// Lets a group compare its node's clock with those of the other members.

import type { MemberClocks } from "../../raft/runtime/time/command-times.js";
import type { PeerReports } from "../process/peers/peer-reports.js";

export function memberClocks(peers: PeerReports, isOneOfMany: boolean): MemberClocks {
  const seemsAlive = isOneOfMany ? undefined : true;
  return {
    wallClockMs: () => Date.now(),
    clockOf: async (id, address) => (await peers.of(id, address, seemsAlive))?.wallClockMs,
    lacksStamps: (id) => peers.lastOf(id)?.entryFormat === 0,
  };
}
