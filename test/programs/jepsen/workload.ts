// What a run needs of the program that its nodes run.

import type { Random } from "../../../src/testing/time/random.js";
import type { FinalState } from "./checker.js";
import type { Cluster } from "./cluster.js";
import type { Member } from "./member.js";
import type { WorkerContext } from "./workers.js";

export const CALL_DEADLINE_MS = 3_000;

export interface Workload {
  /** Writes the initial state. */
  open(): Promise<void>;
  /** Starts the clients, each of which runs until its context stops. */
  work(contextFor: (name: string) => WorkerContext): Promise<void>[];
  /** Records every change from the first revision. */
  watch(name: string, context: WorkerContext): Promise<void>;
  /** Writes and reads once on this member. */
  serve(address: string): Promise<void>;
  /** Reads a member's local state. */
  stateOf(address: string): Promise<FinalState>;
  close(): Promise<void>;
}

/** Mostly picks the same node, to test its view of the cluster. Switches when that node has left. */
export function stickyMember(cluster: Cluster, random: Random): () => Member {
  let member: Member | undefined;
  return () => {
    if (member === undefined || !cluster.members.has(member.id) || random.chance(0.02))
      member = random.pick(cluster.all);
    return member;
  };
}
