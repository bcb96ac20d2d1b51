// In version 0.14.0, a program chose the id of a split's new group by itself. Logs may still hold such commands.

import { NO_BOOTSTRAP_ID } from "../../raft/runtime/bootstrap/bootstrap-id.js";
import type { StateMachine } from "../../raft/runtime/ports/state-machine.js";
import type { ChildGroup } from "./groups/split.js";
import { CALL, callEach, type PlacementParts } from "./place-group.js";

/** Whether this node or another member has already created the group. It never rejects because a member does not respond. */
export async function wasSplitEarlier(
  { host, replicas }: Pick<PlacementParts<StateMachine>, "host" | "replicas">,
  { id: group, members, bootstrapId }: ChildGroup,
): Promise<boolean> {
  const own = await replicas.probe({ group, entries: [] });
  // The split itself compares a local replica with the group that it expects.
  if (own.exists && (own.membership === undefined || own.hasInitialState)) return true;
  const others = members.filter(({ id }) => id !== host.options.id);
  const { responses } = await callEach(host, others, (client, recipient) =>
    client.probeGroup({ recipient, group }, CALL),
  );
  // Version 0.14.0 tells only whether its group began with a state.
  return responses.some((found) =>
    found.bootstrapId === NO_BOOTSTRAP_ID ? found.hasInitialState : found.bootstrapId === bootstrapId,
  );
}
