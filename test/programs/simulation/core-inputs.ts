// Records all inputs to the cores of a simulation, in order. Recording costs memory and time, so it is done only when a failed
// seed is rerun.

import {
  type ConfChange,
  type ConfChangeV2,
  decodeConfChange,
  type LogIndex,
  type Message,
  MessageType,
  NO_NODE,
  type NodeId,
  type Proposal,
  RawNode,
  type StateRole,
  type Term,
} from "../../../src/raft/core/index.js";

type What =
  /** Carries the last index on the node's disk. */
  | { readonly kind: "start"; readonly lastIndex: LogIndex }
  | { readonly kind: "tick"; readonly startsElection: boolean }
  | { readonly kind: "message"; readonly message: Message }
  | { readonly kind: "proposals"; readonly sizes: readonly number[] }
  | { readonly kind: "confChange"; readonly change: ConfChange | ConfChangeV2 }
  | { readonly kind: "read" | "snapshotRequest" }
  | { readonly kind: "transfer" | "unreachable"; readonly peer: NodeId }
  /** The Ready with this number and all earlier ones were handed out, or persisted. */
  | { readonly kind: "ready" | "persisted"; readonly number: number };

export type CoreInput = What & {
  /** A new instance after each restart. */
  readonly node: RawNode;
  /** The node's role after the input. */
  readonly role: StateRole;
  readonly term: Term;
};

/** The runtime steps its own membership changes as proposals without a sender. */
function stepped(message: Message): What {
  const [entry] = message.entries;
  const isOwnChange = message.msgType === MessageType.MsgPropose && message.from === NO_NODE;
  if (!isOwnChange || entry === undefined) return { kind: "message", message };
  return { kind: "confChange", change: decodeConfChange(entry.entryType, entry.data) };
}

/** Records until the returned function is called. */
export function recordCoreInputs(inputs: CoreInput[]): () => void {
  const seen = new WeakSet<RawNode>();
  const add = (node: RawNode, what: What): void => {
    inputs.push({ ...what, node, role: node.raft.role.kind, term: node.raft.term });
  };
  const recorded = <Result>(node: RawNode, give: () => Result, what: (result: Result) => What): Result => {
    if (!seen.has(node)) add(node, { kind: "start", lastIndex: node.raft.log.lastIndex() });
    seen.add(node);
    const result = give();
    add(node, what(result));
    return result;
  };

  const { prototype } = RawNode;
  const { tick, step, proposeWithoutCopy, readIndex, requestSnapshot } = prototype;
  const { campaign, transferLeader, reportUnreachable, ready, onPersistReady } = prototype;
  Object.assign(prototype, {
    tick(this: RawNode) {
      const before = this.raft.role;
      const startsElection = () => this.raft.role !== before && this.raft.role.kind !== "follower";
      return recorded(this, tick.bind(this), () => ({ kind: "tick", startsElection: startsElection() }));
    },
    campaign(this: RawNode) {
      return recorded(this, campaign.bind(this), ({ accepted }) => ({
        kind: "tick",
        startsElection: accepted,
      }));
    },
    step(this: RawNode, message: Message) {
      return recorded(this, step.bind(this, message), () => stepped(message));
    },
    proposeWithoutCopy(this: RawNode, proposals: readonly Proposal[]) {
      return recorded(this, proposeWithoutCopy.bind(this, proposals), ({ accepted }) => ({
        kind: "proposals",
        sizes: accepted ? proposals.map(({ context, data }) => context.length + data.length) : [],
      }));
    },
    readIndex(this: RawNode, context: Uint8Array) {
      return recorded(this, readIndex.bind(this, context), () => ({ kind: "read" }));
    },
    requestSnapshot(this: RawNode) {
      return recorded(this, requestSnapshot.bind(this), () => ({ kind: "snapshotRequest" }));
    },
    transferLeader(this: RawNode, peer: NodeId) {
      return recorded(this, transferLeader.bind(this, peer), () => ({ kind: "transfer", peer }));
    },
    reportUnreachable(this: RawNode, peer: NodeId) {
      recorded(this, reportUnreachable.bind(this, peer), () => ({ kind: "unreachable", peer }));
    },
    ready(this: RawNode) {
      return recorded(this, ready.bind(this), ({ number }) => ({ kind: "ready", number }));
    },
    onPersistReady(this: RawNode, number: number) {
      recorded(this, onPersistReady.bind(this, number), () => ({ kind: "persisted", number }));
    },
  });
  return () => {
    Object.assign(prototype, { tick, step, proposeWithoutCopy, readIndex, requestSnapshot });
    Object.assign(prototype, { campaign, transferLeader, reportUnreachable, ready, onPersistReady });
  };
}
