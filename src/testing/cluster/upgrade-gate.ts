// Enables a newer command format once every member of a test cluster can read it. In production, members announce it by RPC.

import type { NodeId } from "../../raft/core/types.js";
import { checkProposal } from "../../raft/runtime/apply/machine-checks.js";
import { RaftNodeError } from "../../raft/runtime/errors.js";
import { memberIds } from "../../raft/runtime/membership/membership.js";
import type { CommandFormats, FormatProposer, StateMachine } from "../../raft/runtime/ports/state-machine.js";
import type { RaftNode } from "../../raft/runtime/raft-node.js";
import type { MemberFormat } from "../../server/services/first-use.js";
import { FirstUse, type FirstUseOptions, formatsLacking } from "../../server/services/first-use.js";
import type { Clock } from "../../util/clock.js";
import { delay } from "../../util/delay.js";
import { rejectingLater } from "../../util/next-turn.js";
import { messageOf } from "../../util/thrown.js";
import type { World } from "./world.js";

const MIGRATION_TICKS = 3;

/** Runs what the leader does by itself for our machines. */
export function runUpgradeGate(
  world: World,
  node: RaftNode,
  clock: Clock,
  formats: CommandFormats | undefined,
): void {
  world.newestFormats.set(node.id, formats?.newest ?? 1);
  if (formats?.enable === undefined) return;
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
      await formats.enable?.(common, leader);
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

interface RequiringProcess extends Pick<FirstUseOptions, "client" | "logger"> {
  readonly world: World;
  readonly clock: Clock;
}

/** Returns the `formats.require` of a node with a user's machine. A member that has crashed does not respond, as in production. */
export function formatRequirer(
  { world, client, clock, logger }: RequiringProcess,
  node: RaftNode,
  stateMachine: StateMachine,
): (format: number) => Promise<void> {
  const reportOf = (id: NodeId): MemberFormat => {
    const metrics = { commandFormat: world.newestFormats.get(id) ?? 1 };
    return { id, metrics: world.running.has(id) ? metrics : undefined };
  };
  const firstUse = new FirstUse({
    client,
    checkProposal: (command) => checkProposal(stateMachine, command),
    survey: async () => memberIds(node.membership).map(reportOf),
    logger,
  });
  const require = async (format: number): Promise<void> => {
    const formats = formatsLacking(format, stateMachine.commandFormats);
    if (formats !== undefined) await firstUse.allow(format, formats);
  };
  return (format) => rejectingLater(clock, require(format));
}
