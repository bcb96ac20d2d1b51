// Enables a newer command format once every member of a test cluster can read it. In production, members announce it by RPC.

import { RaftNodeError } from "../../raft/runtime/errors.js";
import { memberIds } from "../../raft/runtime/membership/membership.js";
import type { CommandFormats, FormatProposer } from "../../raft/runtime/ports/state-machine.js";
import type { RaftNode } from "../../raft/runtime/raft-node.js";
import type { Clock } from "../../util/clock.js";
import { delay } from "../../util/delay.js";
import { messageOf } from "../../util/thrown.js";
import type { World } from "./world.js";

const MIGRATION_TICKS = 3;

export function runUpgradeGate(
  world: World,
  node: RaftNode,
  clock: Clock,
  formats: CommandFormats | undefined,
): void {
  world.newestFormats.set(node.id, formats?.newest ?? 1);
  if (formats === undefined) return;
  let isProposing = false;
  let reported: unknown;
  const commonFormat = (): number =>
    Math.min(...memberIds(node.membership).map((id) => world.newestFormats.get(id) ?? 1));
  const check = async (): Promise<void> => {
    if (!node.isLeader || isProposing) return;
    const common = commonFormat();
    if (common <= formats.allowed) return;
    const leader: FormatProposer = {
      propose: (command) => node.propose(command),
      // The delay lets faults happen in the middle of a migration.
      isStillSupported: () =>
        delay(clock, MIGRATION_TICKS * world.tickIntervalMs).then(() => commonFormat() >= common),
    };
    isProposing = true;
    try {
      await (formats.enable?.(common, leader) ?? leader.propose(formats.allow(common)));
    } catch (error) {
      // The next tick tries again.
      if (error instanceof RaftNodeError || error === reported) return;
      reported = error;
      world.note(`node ${node.id}`, messageOf(error));
      world.onMigrationError(error);
    } finally {
      isProposing = false;
    }
  };
  node.on("role", () => clock.soon(() => void check()));
  clock.every(world.tickIntervalMs, () => void check());
}
