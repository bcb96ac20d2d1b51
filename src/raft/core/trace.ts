// A node's decisions as structured data, which transcripts, logs and tests can render as they like.

import type { ConfState, MessageType } from "../../gen/eraftpb_pb.js";
import type { DropReason, LogIndex, NodeId, Term } from "./types.js";

/** The reason why a message was ignored. */
export type IgnoreReason =
  | "staleTerm"
  | "leaderLease"
  | "notForThisRole"
  | "unknownPeer"
  | "otherPhase"
  | "alreadyThere"
  | "malformed"
  | "notAVoter";

/** A decision that a node reports to its `Trace` callback. */
export type TraceEvent =
  | { readonly type: "becameFollower"; readonly term: Term; readonly leader: NodeId }
  | { readonly type: "becamePreCandidate"; readonly term: Term }
  | { readonly type: "becameCandidate"; readonly term: Term }
  | { readonly type: "becameLeader"; readonly term: Term; readonly lastIndex: LogIndex }
  | { readonly type: "campaignRefused"; readonly reason: DropReason }
  | { readonly type: "voteGranted"; readonly to: NodeId; readonly term: Term; readonly preVote: boolean }
  | { readonly type: "voteRefused"; readonly to: NodeId; readonly term: Term; readonly preVote: boolean }
  | {
      readonly type: "messageIgnored";
      readonly msgType: MessageType;
      readonly from: NodeId;
      readonly reason: IgnoreReason;
    }
  /** Two nodes lead the same term, which is impossible unless a peer violated the protocol. The message was ignored. */
  | { readonly type: "secondLeader"; readonly from: NodeId; readonly term: Term }
  | { readonly type: "quorumLost"; readonly term: Term }
  | { readonly type: "committed"; readonly index: LogIndex }
  | { readonly type: "proposalDropped"; readonly reason: DropReason }
  | { readonly type: "confChangeRefused"; readonly index: LogIndex; readonly because: string }
  | { readonly type: "confChanged"; readonly confState: ConfState }
  | { readonly type: "snapshotSent"; readonly to: NodeId; readonly index: LogIndex; readonly term: Term }
  | { readonly type: "snapshotRestored"; readonly index: LogIndex; readonly term: Term }
  | {
      readonly type: "snapshotIgnored";
      readonly index: LogIndex;
      readonly because:
        | "behindCommit"
        | "alreadyInLog"
        | "notAMember"
        | "notAFollower"
        | "malformedMembership";
    }
  | { readonly type: "transferStarted"; readonly to: NodeId }
  | { readonly type: "transferAborted"; readonly to: NodeId };

/** A callback that receives each decision of a node. It must not call back into the node. */
export type Trace = (event: TraceEvent) => void;
