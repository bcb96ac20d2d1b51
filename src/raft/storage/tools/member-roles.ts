// Lists the members of a stored membership with their roles, for tools that show or record it.

import type { MembershipRecord } from "../../../gen/records/raft_pb.js";

export interface MemberView {
  readonly id: bigint;
  readonly address: string | null;
  readonly role: string;
}

/** Lists each member once: voters first, then outgoing voters, then learners. */
export function membersOf({ confState, addresses }: MembershipRecord): MemberView[] {
  const known = new Map(addresses.map(({ id, address }) => [id, address]));
  const roles = new Map<bigint, string>();
  const add = (ids: readonly bigint[] | undefined, role: string): void => {
    for (const id of ids ?? []) roles.set(id, roles.has(id) ? `${roles.get(id)}, ${role}` : role);
  };
  add(confState?.voters, "voter");
  add(confState?.votersOutgoing, "outgoing voter");
  add(confState?.learners, "learner");
  add(confState?.learnersNext, "becomes learner");
  return [...roles].map(([id, role]) => ({ id, address: known.get(id) ?? null, role }));
}
