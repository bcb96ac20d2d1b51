// In version 0.14.0, a program chose the id of a split's new group by itself. Logs may still hold such commands.

import { NO_BOOTSTRAP_ID } from "../../raft/runtime/bootstrap/bootstrap-id.js";
import type { StateMachine } from "../../raft/runtime/ports/state-machine.js";
import { delay } from "../../util/delay.js";
import type { ChildGroup } from "./groups/split.js";
import { CALL, callEach, type PlacementParts } from "./place-group.js";

type Parts = Pick<PlacementParts<StateMachine>, "host" | "replicas">;

/** A member of 0.14.0 may apply the command a moment after this node, or may still be starting. */
const PATIENCE_MS = 5_000;
const RETRY_MS = 100;

/** Whether this node or another member has created the group, or soon does. It never rejects because a member does not respond. */
export async function wasSplitEarlier(parts: Parts, child: ChildGroup): Promise<boolean> {
  const { clock } = parts.host;
  const endMs = clock.nowMs() + PATIENCE_MS;
  while (!(await isCreated(parts, child))) {
    if (child.members.length === 1 || clock.nowMs() >= endMs) return false;
    await delay(clock, RETRY_MS);
  }
  return true;
}

async function isCreated(
  { host, replicas }: Parts,
  { id: group, members, bootstrapId }: ChildGroup,
): Promise<boolean> {
  const own = await replicas.probe({ group, entries: [] });
  // The split itself compares a local replica with the group that it expects.
  if (own.exists && (own.membership === undefined || own.hasInitialState)) return true;
  const others = members.filter(({ id }) => id !== host.options.id);
  const { responses } = await callEach(host, others, (client, recipient) =>
    client.probeGroup({ recipient, group }, CALL),
  );
  // Version 0.14.0 tells only whether its group began with a state, and not even that once its replica has moved away.
  return responses.some((found) =>
    found.bootstrapId === NO_BOOTSTRAP_ID
      ? found.hasInitialState || found.deleted
      : found.bootstrapId === bootstrapId,
  );
}
