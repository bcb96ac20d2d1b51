// Asks the known nodes whether a group id is in use, before a split takes it.

import type { GroupId } from "../../raft/core/types.js";
import { invalid, RaftNodeError } from "../../raft/runtime/errors.js";
import type { StateMachine } from "../../raft/runtime/ports/state-machine.js";
import { roleOf } from "../group-zero.js";
import type { GroupIdSearch } from "./groups/split.js";
import { CALL, callEach, type PlacementParts } from "./place-group.js";

type Parts = Omit<PlacementParts<StateMachine>, "groups">;

/** Asks the other nodes. It never rejects. */
export async function searchGroupId({ host, directory }: Parts, group: GroupId): Promise<GroupIdSearch> {
  const { responses, problems } = await callEach(host, directory.peers(), (client, recipient) =>
    client.probeGroup({ recipient, group }, CALL),
  );
  return { found: responses.filter(({ exists }) => exists), problems };
}

/** See `RaftHost.requireFreeGroupId`. */
export async function requireFreeGroupId(parts: Parts, group: GroupId): Promise<void> {
  const own = await parts.replicas.probe({ group, entries: [] });
  const { found, problems } = await searchGroupId(parts, group);
  if (own.exists || found.length > 0 || roleOf(group).isPermanent)
    throw invalid(`another group has or had the id ${group}: choose an unused id`);
  if (problems.length === 0) return;
  throw new RaftNodeError(
    "deadlineExceeded",
    `group ${group} may exist on a node that does not respond: start that node, or remove it if it is lost (${problems.join("; ")})`,
    { outcome: "notApplied" },
  );
}
