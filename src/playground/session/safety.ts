// What Raft promises of the whole group (figure 3 of the paper), checked after every command. What a single node must keep to is
// checked inside of the stage.

import type { LogIndex, NodeId, Term } from "../../core/index.js";
import { entriesOf } from "../story/entries.js";
import type { Stage } from "../story/stage.js";

export const SAFETY_PROPERTIES = {
  election: "At most one leader in a term",
  matching: "Logs that agree on an entry agree on all before it",
  completeness: "A leader has everything that is committed",
  stateMachine: "No two nodes apply different entries at one place",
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

/** What counts of a node that runs. */
export interface SeenNode {
  readonly id: NodeId;
  readonly term: Term;
  readonly isLeader: boolean;
  readonly committed: LogIndex;
  /** The last one tells whether the log is another one than it was. */
  readonly last: Entry;
  /** What comes before is compacted. */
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

/** Remembers what was seen in earlier steps of the same story. */
export class Safety {
  readonly #leaders = new Map<Term, NodeId>();
  /** The term of each entry that some node takes for committed, and the node's own term when it first did. */
  readonly #committed = new Map<LogIndex, { readonly term: Term; readonly seenIn: Term }>();
  readonly #seen = new Map<NodeId, LogIndex>();

  #looked = "";

  /** @returns what is broken, and was not a step ago. */
  check(running: readonly SeenNode[]): readonly Violation[] {
    // Most steps change nothing that matters here, and stories are long.
    const look = running
      .map(({ id, isLeader, term, committed, last }) => [
        id,
        isLeader,
        term,
        committed,
        last.index,
        last.term,
      ])
      .join(";");
    if (look === this.#looked) return [];
    this.#looked = look;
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
        const what = `entry ${index} is committed as one of term ${known.term} and as one of term ${term}`;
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
        const what = `nodes ${one.node.id} and ${other.node.id} differ at entry ${index}, and agree behind it`;
        violations.push({ property: "matching", what });
      }
    }
    return violations;
  }

  /** An entry that was committed before this leader's term, and is not in its log. */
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
