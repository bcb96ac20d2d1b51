// Explains a node's decisions in plain words. The reasons are derived from its state and from the message that it is handling.

import {
  type ConfState,
  type DropReason,
  type IgnoreReason,
  type Message,
  MessageType,
  type NodeId,
  type RawNode,
  type Term,
  type TraceEvent,
} from "../../../raft/core/index.js";
import { explainIgnored } from "./messages.js";
import { nodes, type Remark } from "./remark.js";

type Raft = RawNode["raft"];

const DROPPED: Readonly<Record<DropReason, string>> = {
  noLeader: "it knows no leader",
  forwardingDisabled: "it does not lead, and does not forward proposals",
  notMember: "the leader is no longer a member",
  transferInProgress: "a leadership transfer is in progress",
  uncommittedLimit: "too many entries are uncommitted",
  readLimit: "too many reads are already waiting",
  malformedConfChange: "the change cannot be read",
  jointMismatch: "a joint configuration is entered and left in turn",
  invalidMessage: "the message is invalid",
  notAVoter: "only a voter can lead",
  localMessage: "such a message is local to a node",
  unknownPeer: "its sender is not a member",
  notPromotable: "it is not a voter",
  pendingConfChange: "a membership change is not applied yet",
  requestSnapshotDropped: "it cannot request a snapshot now",
};

const UNWANTED: Readonly<Record<Extract<TraceEvent, { type: "snapshotIgnored" }>["because"], string>> = {
  behindCommit: "{it already has|they already have} those entries",
  alreadyInLog: "{it already has|they already have} those entries",
  notAMember: "{it is|they are} not in its membership",
  notAFollower: "{it has|they have} no leader",
  malformedMembership: "its membership is invalid",
};

/** Plain wording for the core's reasons to refuse a membership change. */
const UNCHANGED: Readonly<Record<string, string>> = {
  "removed all voters": "no voter would be left",
  "the joint configuration has to be left first": "another change is not complete yet",
  "there is no joint configuration to leave": "no membership change is in progress",
};

/** Reasons for which messages are routinely ignored. */
const ROUTINELY_IGNORED: ReadonlySet<IgnoreReason> = new Set<IgnoreReason>([
  "staleTerm",
  "notForThisRole",
  "unknownPeer",
  "otherPhase",
  "malformed",
]);

/** The circumstances of a decision. */
export interface DecisionContext {
  /** The story command that is running. */
  readonly command: string;
  /** The message that the node has just handled, if a message caused the decision. */
  readonly cause: Message | undefined;
  /** The node's term before it handled the message. */
  readonly termBefore: Term;
}

/** Explains why a node refused a request. */
export function explainRefusal(id: NodeId, reason: DropReason): Remark {
  return { nodes: [id], words: `{Node} refuses: ${DROPPED[reason]}.`, weight: "problem" };
}

export function explainDecision({ id, raft }: RawNode, event: TraceEvent, context: DecisionContext): Remark {
  const { command, cause } = context;
  const plain = (words: string): Remark => ({ nodes: [id], words, weight: "plain" });
  const important = (words: string): Remark => ({ nodes: [id], words, weight: "important" });
  const problem = (words: string): Remark => ({ nodes: [id], words, weight: "problem" });
  switch (event.type) {
    case "becameFollower":
      return plain(explainFollower(raft, event, context));
    case "becamePreCandidate": {
      const why =
        command === "campaign"
          ? "is told to stand for election"
          : "{has|have} heard from no leader for too long";
      return important(
        `{Node} ${why}. {It asks|They ask} first whether {it|they} would be elected: such a pre-vote does not disturb the leader.`,
      );
    }
    case "becameCandidate":
      return important(
        `{Node} {stands|stand} for election in term ${event.term}: ${whyCandidate(raft, context)}. {It votes for itself|They vote for themselves}.`,
      );
    case "becameLeader":
      return important(
        `{Node} leads term ${event.term}: a majority has voted for it. ` +
          "It begins with an empty entry; committing it also commits all entries from earlier terms.",
      );
    case "campaignRefused": {
      // A voter is refused only while its state machine still has a snapshot to install.
      const isWaiting = event.reason === "notPromotable" && raft.promotable;
      const why = isWaiting ? "it has a snapshot to install first" : DROPPED[event.reason];
      return plain(`{Node} does not stand for election: ${why}.`);
    }
    case "voteGranted": {
      const why = `the log of node ${event.to} ${compareLogs(raft, cause)} {its|their} own`;
      if (event.preVote) return plain(`{Node} would vote for node ${event.to}: ${why}.`);
      return plain(`{Node} {votes|vote} for node ${event.to} in term ${event.term}: ${why}.`);
    }
    case "voteRefused": {
      const verb = event.preVote ? "would not vote" : "{does|do} not vote";
      return plain(`{Node} ${verb} for node ${event.to}: ${whyRefused(raft, event.to, cause)}.`);
    }
    case "messageIgnored":
      return {
        nodes: [id],
        words: explainIgnored(raft, event, cause),
        weight: ROUTINELY_IGNORED.has(event.reason) ? "detail" : "plain",
      };
    case "secondLeader":
      return problem(
        `{Node} hears from a second leader of term ${event.term}, node ${event.from}. That must never happen.`,
      );
    case "quorumLost":
      return important("{Node} steps down: it has not heard from a majority for an election timeout.");
    case "committed":
      return raft.role.kind === "leader"
        ? important(`Entry ${event.index} is committed: a majority has it on disk.`)
        : plain(`{Node} {learns|learn} that everything up to entry ${event.index} is committed.`);
    case "proposalDropped":
      return explainRefusal(id, event.reason);
    case "confChangeRefused":
      return problem(`Entry ${event.index} changes nothing: ${UNCHANGED[event.because] ?? event.because}.`);
    case "confChanged":
      return plain(`{Node} {knows|know} the new members: ${describeMembers(event.confState)}`);
    case "snapshotSent": {
      const isAskedFor = (raft.tracker.get(event.to)?.pendingRequestSnapshot ?? 0n) !== 0n;
      const why = isAskedFor
        ? `node ${event.to} has asked for one`
        : `its log no longer has the entries that node ${event.to} needs`;
      return important(
        `{Node} sends node ${event.to} a snapshot of everything up to entry ${event.index}: ${why}.`,
      );
    }
    case "snapshotRestored":
      return important(
        `{Node} {replaces|replace} {its|their} log up to entry ${event.index} with the snapshot.`,
      );
    case "snapshotIgnored":
      return plain(`{Node} {does|do} not install the snapshot: ${UNWANTED[event.because]}.`);
    case "transferStarted":
      return important(
        `{Node} transfers leadership to node ${event.to}, and accepts no proposals meanwhile.`,
      );
    case "transferAborted":
      return problem(
        `{Node} cancels the transfer of leadership to node ${event.to}, and remains the leader.`,
      );
  }
}

function explainFollower(
  { id, tracker }: Raft,
  { term, leader }: Pick<Extract<TraceEvent, { type: "becameFollower" }>, "term" | "leader">,
  { command, cause, termBefore }: DecisionContext,
): string {
  if (leader !== 0n) return `{Node} {follows|follow} node ${leader} in term ${term}.`;
  if (command === "restart") {
    return "{Node} is back, with the term, vote and log that its disk kept. It waits for a leader.";
  }
  if (command === "forget-leader") return "{Node} has no leader, and may vote for another node at once.";
  if (cause === undefined) {
    return tracker.get(id) === undefined
      ? "{Node} {is|are} no longer a member, and {has|have} no leader."
      : "{Node} {waits|wait} for another leader.";
  }
  // Any message may carry a later term, including a response to a candidate.
  return term > termBefore
    ? `{Node} {enters|enter} term ${term}, because node ${cause.from} is already in that term.`
    : "{Node} {loses|lose} the election, and {waits|wait} for a leader.";
}

function whyCandidate({ tracker }: Raft, { command, cause }: DecisionContext): string {
  if (cause?.msgType === MessageType.MsgTimeoutNow) return "its leader wants it to take over";
  if (cause !== undefined) return "a majority would vote for it";
  if (tracker.isSingleton()) return "it is the only voter";
  return command === "campaign" ? "it was told to" : "the election timeout has elapsed";
}

function compareLogs({ log }: Raft, cause: Message | undefined): string {
  if (cause !== undefined && cause.logTerm > log.lastTerm()) return "ends in a later term than";
  return cause?.index === log.lastIndex() ? "is as long as" : "is longer than";
}

/** Explains a refused vote. Checks the conditions in the same order as the core. */
function whyRefused(
  { id, term, log, vote, role }: Raft,
  candidate: NodeId,
  cause: Message | undefined,
): string {
  // A pre-vote for a later term does not depend on the vote in this term, and the node that already has the vote may ask again.
  const isFree = vote === candidate || (cause !== undefined && cause.term > term);
  if (!isFree) {
    if (vote === id) return "{it votes for itself|they vote for themselves}";
    if (vote !== 0n) return `{it has|they have} voted for node ${vote}`;
    if (role.kind === "follower" && role.leader !== 0n) return `{it follows|they follow} node ${role.leader}`;
  }
  if (cause !== undefined && !log.isUpToDate(cause.index, cause.logTerm)) {
    return (
      `the log of node ${candidate} ends with entry ${cause.index} of term ${cause.logTerm}, ` +
      `{its|their} own with entry ${log.lastIndex()} of term ${log.lastTerm()}`
    );
  }
  return "{its|their} own priority is higher";
}

function describeMembers({ voters, votersOutgoing, learners }: ConfState): string {
  const own = `${nodes(voters)} ${voters.length === 1 ? "votes" : "vote"}`;
  const watching =
    learners.length === 0 ? "" : `, ${nodes(learners)} only ${learners.length === 1 ? "follows" : "follow"}`;
  const joint =
    votersOutgoing.length === 0
      ? ""
      : ` Until the change is complete, a majority of ${nodes(votersOutgoing)} must agree, too.`;
  return `${own}${watching}.${joint}`;
}
