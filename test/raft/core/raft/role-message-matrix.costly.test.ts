// The outcome of every message type in every role, with a lower, equal and higher term. The lease and pre-vote change a few
// cells, which the last tests cover.

import { describe, expect, test } from "vitest";
import { type Message, MessageType, newMessage, newNormalEntry } from "../../../../src/raft/core/index.js";
import { ack } from "../../../support/peer-messages.js";
import { stateImage } from "../../../support/state-image.js";
import { bytes, snapshotOf, TestNode } from "../../../support/test-node.js";

const VOTERS = [1n, 2n, 3n, 5n, 6n];
const LEARNERS = [4n];

/** The columns of the table. A learner is a follower with a leader, and has no vote. */
const ROLES = ["follower", "leaderless", "preCandidate", "candidate", "leader", "learner"] as const;
type Role = (typeof ROLES)[number];

/**
 * The outcomes: `handled` changes state, but neither role nor term. `responds` sends a response and keeps role and term.
 * `forwarded` passes the message to the leader with its original sender. `stepsDown` makes the node a follower in the message's
 * term. `campaigns` requests votes. `ignored` and `dropped` change nothing, and `dropped` returns a reason.
 */
type Outcome = "handled" | "responds" | "forwarded" | "stepsDown" | "campaigns" | "ignored" | "dropped";
/** In the order of {@link ROLES}. */
type Fates = readonly [Outcome, Outcome, Outcome, Outcome, Outcome, Outcome];

const TERMS = ["none", "lower", "equal", "higher"] as const;
type Terms = (typeof TERMS)[number];
type Fields = NonNullable<Parameters<typeof newMessage>[2]>;

/** `fields` makes the message meaningful to a node in `term`. Local messages and requests have no term. */
type Row = { readonly fields?: (term: bigint) => Fields } & (
  | { readonly none: Fates }
  | { readonly lower: Fates; readonly equal: Fates; readonly higher: Fates }
);

function all(fate: Outcome): Fates {
  return [fate, fate, fate, fate, fate, fate];
}

const context = { entries: [newNormalEntry(0n, 0n, bytes("who?"))] };

const TABLE: Record<MessageType, Row> = {
  [MessageType.MsgHup]: {
    none: ["campaigns", "campaigns", "campaigns", "campaigns", "ignored", "dropped"],
  },
  [MessageType.MsgBeat]: {
    none: ["ignored", "ignored", "ignored", "ignored", "handled", "ignored"],
  },
  [MessageType.MsgCheckQuorum]: {
    none: ["ignored", "ignored", "ignored", "ignored", "handled", "ignored"],
  },
  [MessageType.MsgUnreachable]: {
    none: ["ignored", "ignored", "ignored", "ignored", "handled", "ignored"],
  },
  [MessageType.MsgSnapStatus]: {
    fields: () => ({ from: 3n }),
    none: ["ignored", "ignored", "ignored", "ignored", "handled", "ignored"],
  },
  [MessageType.MsgPropose]: {
    fields: () => context,
    none: ["forwarded", "dropped", "dropped", "dropped", "handled", "forwarded"],
  },
  [MessageType.MsgReadIndex]: {
    fields: () => context,
    none: ["forwarded", "dropped", "dropped", "dropped", "handled", "forwarded"],
  },
  [MessageType.MsgReadIndexResp]: {
    fields: () => ({ ...context, index: 3n }),
    lower: all("ignored"),
    equal: ["handled", "handled", "ignored", "ignored", "ignored", "handled"],
    higher: all("stepsDown"),
  },
  [MessageType.MsgAppend]: {
    fields: (term) => ({ index: 3n, logTerm: 5n, commit: 3n, entries: [newNormalEntry(term, 4n)] }),
    lower: all("responds"),
    equal: ["handled", "handled", "stepsDown", "stepsDown", "dropped", "handled"],
    higher: all("stepsDown"),
  },
  [MessageType.MsgAppendResponse]: {
    fields: () => ({ from: 5n, index: 4n }),
    lower: all("ignored"),
    equal: ["ignored", "ignored", "ignored", "ignored", "handled", "ignored"],
    higher: all("stepsDown"),
  },
  [MessageType.MsgSnapshot]: {
    fields: () => ({ snapshot: snapshotOf(9n, 5n, VOTERS, LEARNERS) }),
    lower: all("ignored"),
    equal: ["handled", "handled", "stepsDown", "stepsDown", "dropped", "handled"],
    higher: all("stepsDown"),
  },
  [MessageType.MsgHeartbeat]: {
    fields: () => ({ commit: 3n }),
    lower: all("responds"),
    equal: ["handled", "handled", "stepsDown", "stepsDown", "dropped", "handled"],
    higher: all("stepsDown"),
  },
  [MessageType.MsgHeartbeatResponse]: {
    fields: () => ({ from: 5n }),
    lower: all("ignored"),
    equal: ["ignored", "ignored", "ignored", "ignored", "handled", "ignored"],
    higher: all("stepsDown"),
  },
  [MessageType.MsgRequestVote]: {
    fields: () => ({ index: 9n, logTerm: 5n }),
    lower: all("ignored"),
    equal: all("responds"),
    higher: all("stepsDown"),
  },
  [MessageType.MsgRequestVoteResponse]: {
    lower: all("ignored"),
    equal: ["ignored", "ignored", "ignored", "handled", "ignored", "ignored"],
    higher: all("stepsDown"),
  },
  [MessageType.MsgRequestPreVote]: {
    fields: () => ({ index: 9n, logTerm: 5n }),
    lower: all("responds"),
    equal: all("responds"),
    higher: all("responds"),
  },
  // This row is for a grant. A test below covers a rejection.
  [MessageType.MsgRequestPreVoteResponse]: {
    lower: all("ignored"),
    equal: ["ignored", "ignored", "handled", "ignored", "ignored", "ignored"],
    higher: ["ignored", "ignored", "handled", "ignored", "ignored", "ignored"],
  },
  [MessageType.MsgTransferLeader]: {
    lower: all("ignored"),
    equal: ["forwarded", "dropped", "dropped", "dropped", "handled", "forwarded"],
    higher: all("stepsDown"),
  },
  [MessageType.MsgTimeoutNow]: {
    lower: all("ignored"),
    equal: ["campaigns", "campaigns", "ignored", "ignored", "ignored", "dropped"],
    higher: ["campaigns", "campaigns", "campaigns", "campaigns", "campaigns", "stepsDown"],
  },
};

/** Node 1 (or learner 4) in the given role, in a group of five voters with three entries of term 5. */
function nodeAs(role: Role, config: { checkQuorum?: boolean } = {}): TestNode {
  const membership = { voters: VOTERS, learners: LEARNERS, logTerms: [5n, 5n, 5n], commit: 2n };
  const node = new TestNode(role === "learner" ? 4n : 1n, {
    ...membership,
    term: 5n,
    config: { preVote: true, ...config },
  });
  switch (role) {
    case "leaderless":
      break;
    case "follower":
    case "learner":
      node.step(newMessage(MessageType.MsgHeartbeat, node.id, { from: 2n, term: 5n }));
      break;
    case "preCandidate":
      node.act((raw) => raw.campaign());
      break;
    case "candidate":
      node.forceCandidate();
      break;
    case "leader":
      node.forceLeader();
      node.settle();
      node.step(ack(node, 2, 4n));
      // Three of five nodes are active, and one waits for a snapshot.
      node.step(ack(node, 3, 3n));
      node.progress(3).becomeSnapshot(4n);
  }
  node.tick();
  node.takeMessages();
  expect(node.role).toBe(role === "leaderless" || role === "learner" ? "follower" : role);
  return node;
}

function messageFor(node: TestNode, msgType: MessageType, terms: Terms): Message {
  const term = { none: 0n, lower: node.raft.term - 1n, equal: node.raft.term, higher: node.raft.term + 1n }[
    terms
  ];
  return newMessage(msgType, node.id, { from: 2n, term, ...TABLE[msgType].fields?.(term) });
}

function expectFate(node: TestNode, message: Message, fate: Outcome): void {
  // Taking an image dominates the run time, so it is skipped where possible.
  const imageOf = () => (["handled", "ignored", "dropped"].includes(fate) ? stateImage(node.node) : "");
  const before = { image: imageOf(), role: node.role, term: node.raft.term };
  const { accepted } = node.step(message);
  const changed = imageOf() !== before.image;
  const stays = node.role === before.role && node.raft.term === before.term;
  const sent = node.takeMessages();
  const fates: Record<Outcome, () => void> = {
    handled: () =>
      expect({ accepted, changed, stays }).toEqual({ accepted: true, changed: true, stays: true }),
    ignored: () => expect({ accepted, changed }).toEqual({ accepted: true, changed: false }),
    dropped: () => expect({ accepted, changed }).toEqual({ accepted: false, changed: false }),
    responds: () => {
      expect({ accepted, stays }).toEqual({ accepted: true, stays: true });
      expect(sent).toMatchObject([{ to: message.from }]);
    },
    forwarded: () => {
      expect({ accepted, stays }).toEqual({ accepted: true, stays: true });
      expect(sent).toMatchObject([{ msgType: message.msgType, to: 2n, from: message.from }]);
    },
    stepsDown: () => {
      expect({ role: node.role, term: node.raft.term }).toEqual({ role: "follower", term: message.term });
      expect(stays).toBe(false);
    },
    campaigns: () => {
      expect(node.role).toMatch(/andidate$/);
      expect(sent.map(({ msgType }) => MessageType[msgType])).toContainEqual(
        expect.stringMatching(/^MsgRequest(Pre)?Vote$/),
      );
    },
  };
  fates[fate]();
}

function fatesFor(row: Row, terms: Terms): Fates | undefined {
  if ("none" in row) return terms === "none" ? row.none : undefined;
  return terms === "none" ? undefined : row[terms];
}

const cells = Object.values(MessageType)
  .filter((msgType) => typeof msgType === "number")
  .flatMap((msgType) =>
    TERMS.flatMap((terms) => {
      const fates = fatesFor(TABLE[msgType], terms);
      return fates === undefined ? [] : [{ msgType, name: MessageType[msgType], terms, fates }];
    }),
  );

describe.each(ROLES.map((role, column) => ({ role, column })))("a $role", ({ role, column }) => {
  test.each(cells)("treats $name (term: $terms) as the table specifies", ({ msgType, terms, fates }) => {
    const fate = fates[column];
    if (fate === undefined) throw new Error("the table lacks this case");
    const node = nodeAs(role);
    expectFate(node, messageFor(node, msgType, terms), fate);
  });

  test("steps down on a pre-vote rejection with a higher term", () => {
    const node = nodeAs(role);
    const refusal = messageFor(node, MessageType.MsgRequestPreVoteResponse, "higher");
    refusal.reject = true;
    expectFate(node, refusal, "stepsDown");
  });

  test.each([MessageType.MsgAppend, MessageType.MsgHeartbeat])(
    "ignores a deposed leader without pre-vote and check-quorum (%i)",
    (msgType) => {
      const node = nodeAs(role);
      node.raft.settings.preVote = false;
      expectFate(node, messageFor(node, msgType, "lower"), "ignored");
    },
  );

  test.each([MessageType.MsgRequestVote, MessageType.MsgRequestPreVote])(
    "ignores vote requests under check-quorum only while it knows a leader (%i)",
    (msgType) => {
      const node = nodeAs(role, { checkQuorum: true });
      const knowsLeader = ["follower", "leader", "learner"].includes(role);
      const request = messageFor(node, msgType, "higher");
      const otherwise = msgType === MessageType.MsgRequestVote ? "stepsDown" : "responds";
      expectFate(node, request, knowsLeader ? "ignored" : otherwise);
    },
  );
});
