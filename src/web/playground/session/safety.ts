// Checks Raft's safety properties (figure 3 of the paper) for the whole group after every command. The stage checks the
// invariants of single nodes.

import type { LogIndex, NodeId, Term } from "../../../raft/core/index.js";
import { entriesOf } from "../story/entries.js";
import type { Stage } from "../story/stage.js";

export const SAFETY_PROPERTIES = {
  election: "At most one leader per term",
  matching: "Logs that agree on an entry agree on all earlier entries",
  completeness: "A leader has every committed entry",
  stateMachine: "No two nodes apply different entries at the same index",
} as const;

export type SafetyPropertyName = keyof typeof SAFETY_PROPERTIES;

export interface Violation {
  readonly property: SafetyPropertyName;
  readonly what: string;
}

interface Entry {
  readonly index: LogIndex;
  readonly term: Term;
}

/** The state of a running node that the checks need. */
export interface SeenNode {
  readonly id: NodeId;
  readonly term: Term;
  readonly isLeader: boolean;
  readonly committed: LogIndex;
  /** The last entry, which shows whether the log has changed. */
  readonly last: Entry;
  /** Earlier entries are compacted. */
  readonly firstIndex: LogIndex;
  readonly entries: () => readonly Entry[];
}

export function nodesOf(stage: Stage): readonly SeenNode[] {
  return stage.machines
    .filter(({ isUp }) => isUp)
    .map(({ node: { raft } }) => {
      const { id, term, role, log } = raft;
      return {
        id,
        term,
        isLeader: role.kind === "leader",
        committed: log.committed,
        last: { index: log.lastIndex(), term: log.lastTerm() },
        firstIndex: log.firstIndex(),
        entries: () => entriesOf(raft),
      };
    });
}

/** Checks the safety properties against everything seen in earlier steps of the same story. */
export class Safety {
  readonly #leaders = new Map<Term, NodeId>();
  /** The term of each entry that some node considers committed, and that node's term when it first did. */
  readonly #committed = new Map<LogIndex, { readonly term: Term; readonly seenIn: Term }>();
  readonly #seen = new Map<NodeId, LogIndex>();

  #lastState = "";

  /** @returns the violations found in this step, or none if the state has not changed since the last check */
  check(running: readonly SeenNode[]): readonly Violation[] {
    // Skip the checks if nothing relevant changed. That is true of most steps, and stories are long.
    const state = running
      .map(({ id, isLeader, term, committed, last }) => [
        id,
        isLeader,
        term,
        committed,
        last.index,
        last.term,
      ])
      .join(";");
    if (state === this.#lastState) return [];
    this.#lastState = state;
    const logs = running.map((node) => ({ node, entries: node.entries() }));
    const violations: Violation[] = [];
    for (const { id, term, isLeader } of running) {
      if (!isLeader) continue;
      const other = this.#leaders.get(term);
      this.#leaders.set(term, id);
      if (other === undefined || other === id) continue;
      violations.push({ property: "election", what: `nodes ${other} and ${id} both led term ${term}` });
    }
    for (const { node, entries } of logs) {
      const from = this.#seen.get(node.id) ?? 0n;
      for (const { index, term } of entries) {
        if (index <= from || index > node.committed) continue;
        const known = this.#committed.get(index);
        if (known === undefined) this.#committed.set(index, { term, seenIn: node.term });
        if (known === undefined || known.term === term) continue;
        const what = `entry ${index} is committed with both term ${known.term} and term ${term}`;
        violations.push({ property: "stateMachine", what });
      }
      this.#seen.set(node.id, node.committed);
    }
    for (const { node, entries } of logs) {
      if (!node.isLeader) continue;
      const missing = this.#missing(node.term, node.firstIndex, entries);
      if (missing === undefined) continue;
      violations.push({ property: "completeness", what: `node ${node.id} leads without entry ${missing}` });
    }
    for (const [at, one] of logs.entries()) {
      for (const other of logs.slice(at + 1)) {
        const index = firstMismatch(one.entries, other.entries);
        if (index === undefined) continue;
        const what = `nodes ${one.node.id} and ${other.node.id} differ at entry ${index}, but agree on a later one`;
        violations.push({ property: "matching", what });
      }
    }
    return violations;
  }

  /** Finds an entry that was committed before the leader's term but is missing from its log. */
  #missing(leaderTerm: Term, first: LogIndex, entries: readonly Entry[]): LogIndex | undefined {
    const terms = new Map(entries.map(({ index, term }) => [index, term]));
    for (const [index, { term, seenIn }] of this.#committed) {
      if (index >= first && seenIn < leaderTerm && terms.get(index) !== term) return index;
    }
    return undefined;
  }
}

function firstMismatch(one: readonly Entry[], other: readonly Entry[]): LogIndex | undefined {
  const terms = new Map(other.map(({ index, term }) => [index, term]));
  const shared = one.filter(({ index }) => terms.has(index));
  const lastAgreed = shared.findLastIndex(({ index, term }) => terms.get(index) === term);
  return shared.slice(0, Math.max(lastAgreed, 0)).find(({ index, term }) => terms.get(index) !== term)?.index;
}
