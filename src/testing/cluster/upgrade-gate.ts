// Enables a newer command format once every member of a test cluster can read it. In production, members announce it by RPC.

import { memberIds } from "../../node/membership/membership.js";
import type { Clock, CommandFormats } from "../../node/ports.js";
import type { RaftNode } from "../../node/raft-node.js";
import type { World } from "./world.js";

export function runUpgradeGate(
  world: World,
  node: RaftNode,
  clock: Clock,
  formats: CommandFormats | undefined,
): void {
  world.newestFormats.set(node.id, formats?.newest ?? 1);
  if (formats === undefined) return;
  let isProposing = false;
  const check = (): void => {
    if (!node.isLeader || isProposing) return;
    const common = Math.min(...memberIds(node.membership).map((id) => world.newestFormats.get(id) ?? 1));
    if (common <= formats.allowed) return;
    isProposing = true;
    // After a failure, the next tick tries again.
    void Promise.allSettled([node.propose(formats.allow(common))]).then(() => {
      isProposing = false;
    });
  };
  node.on("role", () => clock.soon(check));
  clock.every(world.tickIntervalMs, check);
}
