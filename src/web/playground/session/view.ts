// The state after a step, as plain data. The page renders it and knows nothing about the nodes themselves.

import {
  type Entry,
  EntryType,
  type LogIndex,
  type NodeId,
  type StateRole,
  type Term,
} from "../../../raft/core/index.js";
import { entriesOf } from "../story/entries.js";
import type { Machine } from "../story/machine.js";
import { renderPayload } from "../story/render.js";
import type { Stage } from "../story/stage.js";
import type { Flight } from "../story/wire.js";

export interface EntryView {
  readonly index: LogIndex;
  readonly term: Term;
  readonly kind: "command" | "empty" | "membership";
  readonly text: string;
}

export interface NodeView {
  readonly id: NodeId;
  readonly isUp: boolean;
  readonly isDiskSlow: boolean;
  /** The number of Readys that are stored but not yet synced to disk. */
  readonly unsyncedCount: number;
  readonly role: StateRole | "learner" | "outsider" | "down";
  readonly term: Term;
  /** 0 if the node has not voted. */
  readonly vote: NodeId;
  readonly leader: NodeId;
  /** The number of votes or pre-votes that a candidate has received, and the number of voters. */
  readonly votes: number;
  readonly voters: number;
  readonly commit: LogIndex;
  readonly applied: LogIndex;
  readonly persisted: LogIndex;
  /** Earlier entries are compacted. */
  readonly firstIndex: LogIndex;
  readonly entries: readonly EntryView[];
  /** The elapsed fraction of the election timeout, from 0 to 1. Undefined if the node is not waiting to campaign. */
  readonly electionProgress: number | undefined;
}

export interface WorldView {
  readonly nodes: readonly NodeView[];
  readonly flights: readonly Flight[];
  /** Returns true if a partition separates the two nodes. */
  readonly isCut: (from: NodeId, to: NodeId) => boolean;
  readonly isAutomatic: boolean;
}

export function viewOf(stage: Stage): WorldView {
  const cuts = stage.cuts;
  return {
    nodes: stage.machines.map(viewOfNode),
    flights: stage.flights,
    isCut: (from, to) => cuts.some((side) => side.has(from) !== side.has(to)),
    isAutomatic: stage.isAutomatic,
  };
}

function viewOfNode(machine: Machine): NodeView {
  const { id, isUp, isDiskSlow, unsyncedCount } = machine;
  if (!isUp) return viewOfDisk(machine);
  const { node } = machine;
  const { raft } = node;
  const { log, role, tracker } = raft;
  const isMember = tracker.get(id) !== undefined;
  const isWaiting = role.kind !== "leader" && raft.promotable;
  return {
    id,
    isUp,
    isDiskSlow,
    unsyncedCount,
    role: isMember ? (raft.promotable ? role.kind : "learner") : "outsider",
    term: raft.term,
    vote: raft.vote,
    leader: node.status().softState.leaderId,
    votes: tracker.tallyVotes().granted,
    voters: [...tracker.conf.voters.ids()].length,
    commit: log.committed,
    applied: log.applied,
    persisted: log.persisted,
    firstIndex: log.firstIndex(),
    entries: entriesOf(raft).map(viewOfEntry),
    electionProgress: isWaiting
      ? Math.min(raft.electionElapsed / raft.randomizedElectionTimeout, 1)
      : undefined,
  };
}

/** Returns the state that a crashed machine will restart with. */
function viewOfDisk({ id, disk: { storage, applied } }: Machine): NodeView {
  const { hardState } = storage.initialState();
  const firstIndex = storage.firstIndex();
  const lastIndex = storage.lastIndex();
  const entries = storage.entries(firstIndex, lastIndex + 1n, Number.POSITIVE_INFINITY, {
    canAsync: false,
    purpose: "other",
  });
  return {
    id,
    isUp: false,
    isDiskSlow: false,
    unsyncedCount: 0,
    role: "down",
    term: hardState.term,
    vote: hardState.vote,
    leader: 0n,
    votes: 0,
    voters: 0,
    commit: hardState.commit,
    applied,
    persisted: lastIndex,
    firstIndex,
    entries: entries.map(viewOfEntry),
    electionProgress: undefined,
  };
}

function viewOfEntry(entry: Entry): EntryView {
  const { index, term, entryType, data } = entry;
  const text = renderPayload(entry).replaceAll(/^["(]|[")]$/g, "");
  if (entryType !== EntryType.EntryNormal) return { index, term, kind: "membership", text };
  return { index, term, kind: data.length === 0 ? "empty" : "command", text: data.length === 0 ? "" : text };
}
