// What must hold after every step. Nodes forget who led and what was committed, so the checks keep a history of their own.

import { MessageType } from "../../../src/raft/core/index.js";
import { textOf } from "./describe.js";
import { numberOf } from "./fingerprint.js";
import { isMessage, type NodeState, type Task, type Transition } from "./node-state.js";
import { FIRST_INDEX } from "./replica.js";

export type Guarantee =
  | "one leader per term"
  | "equal committed entries"
  | "leader completeness"
  | "durability"
  | "no stale read"
  | "read rule"
  | "recovery"
  | "no exception";

export class Violation extends Error {
  constructor(
    readonly guarantee: Guarantee,
    what: string,
  ) {
    super(`${guarantee}: ${what}`);
  }
}

/** An entry, with the term and the voters of the first node that counted it as committed. */
interface Commit extends Pick<NodeState, "term" | "voters"> {
  readonly entry: string;
}

export interface History {
  readonly key: number;
  /** The leader of each term. */
  readonly leaders: Readonly<Record<number, number>>;
  readonly commits: readonly Commit[];
  /** For the context of each read, the highest index that any node had committed when it began. */
  readonly reads: Readonly<Record<string, number>>;
}

export const NO_HISTORY: History = keyed({ leaders: {}, commits: [], reads: {} });

function keyed({ leaders, commits, reads }: Omit<History, "key">): History {
  const key = numberOf(JSON.stringify([leaders, commits, Object.entries(reads).sort()]));
  return { key, leaders, commits, reads };
}

export function recordRead(history: History, context: string): History {
  return keyed({
    ...history,
    reads: { ...history.reads, [context]: FIRST_INDEX + history.commits.length - 1 },
  });
}

/**
 * Adds a node's transition to the history.
 * @param nodes all nodes after it
 * @throws Violation
 */
export function recordTransition(
  before: History,
  transition: Transition,
  nodes: readonly NodeState[],
): History {
  const history = recordCommits(recordLeader(before, transition.state), transition.state);
  history.commits.forEach((commit, position) => {
    checkCompleteness(commit, position, nodes);
    checkDurability(commit, position, nodes);
  });
  checkReads(history, transition);
  return history;
}

function recordLeader(history: History, { id, role, term }: NodeState): History {
  const leader = history.leaders[term];
  if (role !== "leader" || leader === id) return history;
  if (leader !== undefined)
    throw new Violation("one leader per term", `nodes ${leader} and ${id} lead term ${term}`);
  return keyed({ ...history, leaders: { ...history.leaders, [term]: id } });
}

function recordCommits(history: History, { id, log, committed, term, voters }: NodeState): History {
  const { commits } = history;
  const differs = commits.findIndex(({ entry }, position) => position < committed && log[position] !== entry);
  if (differs >= 0) {
    throw new Violation(
      "equal committed entries",
      `node ${id} has committed another entry at ${FIRST_INDEX + differs}`,
    );
  }
  if (committed <= commits.length) return history;
  const added = log.slice(commits.length, committed).map((entry) => ({ entry, term, voters }));
  return keyed({ ...history, commits: [...commits, ...added] });
}

function checkCompleteness(commit: Commit, position: number, nodes: readonly NodeState[]): void {
  for (const { id, role, term, log } of nodes) {
    if (role !== "leader" || term < commit.term || log[position] === commit.entry) continue;
    throw new Violation(
      "leader completeness",
      `node ${id} leads term ${term} without committed entry ${FIRST_INDEX + position}`,
    );
  }
}

function checkDurability({ entry, voters }: Commit, position: number, nodes: readonly NodeState[]): void {
  for (const half of voters) {
    let copies = 0;
    for (const id of half) if (nodes[id - 1]?.durableLog[position] === entry) copies += 1;
    if (2 * copies > half.length) continue;
    throw new Violation(
      "durability",
      `committed entry ${FIRST_INDEX + position} is on ${copies} of the disks of ${half.join(", ")}`,
    );
  }
}

function checkReads(history: History, { reads }: Transition): void {
  for (const { index, requestCtx } of reads) {
    const context = textOf(requestCtx);
    const committed = history.reads[context];
    if (committed !== undefined && index >= committed) continue;
    throw new Violation(
      "no stale read",
      `'${context}' got index ${index}, but ${committed} was committed before it began`,
    );
  }
}

/**
 * Checks that a leader skips the round only for a follower's own request from the leader's term. The proof of the rule needs both
 * conditions, but among these nodes no read gets stale without them: a request only travels to nodes of the same or a later term.
 */
export function checkReadRule({ work, from, term }: Task, { state, tasks }: Transition): void {
  if (!isMessage(work) || work.msgType !== MessageType.MsgReadIndex) return;
  const responds = tasks.some(
    (task) => isMessage(task.work) && task.work.msgType === MessageType.MsgReadIndexResp,
  );
  const isSoleVoter = state.voters.flat().length === 1;
  if (!responds || isSoleVoter || (from === Number(work.from) && term === state.term)) return;
  throw new Violation(
    "read rule",
    `the leader of term ${state.term} responded at once to node ${work.from}'s read, which node ${from} sent in term ${term}`,
  );
}
