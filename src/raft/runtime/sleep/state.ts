// The states of a replica that can sleep.
//
// | state | meaning | next states |
// | --- | --- | --- |
// | `awake` | counts ticks | asleep, halted |
// | `asleep` | counts no ticks, and may wait in the queue of its process | waking, awake, halted |
// | `waking` | is still asleep, and wakes before the core is fed again | awake, halted |
// | `halted` | has stopped or failed | – |

import { leaderOf, type RaftState } from "../../core/raft/state.js";
import type { NodeId, StateRole, Term } from "../../core/types.js";

export interface Sleeping {
  readonly kind: "asleep" | "waking";
  /** The core's role, term and leader when the node fell asleep. */
  readonly role: StateRole;
  readonly term: Term;
  readonly leader: NodeId;
  /** On a follower: the latest request to sleep, unless it has fallen asleep by itself. */
  readonly request?: { readonly atMs: number; readonly response: Uint8Array } | undefined;
  /** On a leader: when the members that sleep with it stopped being a quorum. */
  readonly quorumLostMs?: number | undefined;
}

export type State =
  { readonly kind: "awake" } | Sleeping | { readonly kind: "halted"; readonly wasAsleep: boolean };

export const AWAKE: State = { kind: "awake" };

export function asleep(raft: RaftState, request: Sleeping["request"]): Sleeping {
  return { kind: "asleep", role: raft.role.kind, term: raft.term, leader: leaderOf(raft), request };
}

export function isSleeping(state: State): state is Sleeping {
  return state.kind === "asleep" || state.kind === "waking";
}

/** Whether an election has begun or ended since the node fell asleep. */
export function isOutdated({ role, term, leader }: Sleeping, raft: RaftState): boolean {
  return role !== raft.role.kind || term !== raft.term || leader !== leaderOf(raft);
}
