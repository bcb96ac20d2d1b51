// Finds out how a new group may begin on a node whose database has `previous`. The other members may still run only the earlier
// machine, or may already have deleted it.

import type { RaftGroup } from "../../server/embedded-node.js";
import { lacksPrevious } from "../../server/services/command-formats.js";
import type { Beginning } from "../sending/replica-port.js";
import type { TypedStateMachine } from "../typed-state-machine.js";
import type { DatabaseMonitor } from "./monitoring/database-monitor.js";

export async function surveyBeginning(
  { formats, stateMachine: { machine } }: Pick<RaftGroup<TypedStateMachine>, "formats" | "stateMachine">,
  databases: Pick<DatabaseMonitor, "hasRunOn">,
): Promise<Beginning> {
  const members = await formats.survey();
  if (members.some(lacksPrevious)) return "database";
  // A migration may put rows into a new group, so it must not be skipped without need.
  if (machine.at(1) !== machine.previous || machine.migrate !== undefined) return "previous";
  // A member that does not respond may be restarting with the release that deletes `previous`.
  const runsDatabase = members.every(({ id, metrics }) =>
    metrics === undefined ? databases.hasRunOn(id, machine) : metrics.database !== undefined,
  );
  return runsDatabase ? "either" : "previous";
}
