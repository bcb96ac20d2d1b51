// Checks every sentence of the playground's narration in a situation that produces it.

import { describe, expect, test } from "vitest";
import { led, narrationOf } from "../support/narration.js";

type Narration = readonly [commands: readonly string[], ...expected: string[]];

/** Options under which a node grants its vote at once, even if it has just heard from a leader. */
const FREE = "pre-vote=off check-quorum=off";
const START = ["cluster 1 2 3", "automatic"];
const WITHOUT_PRE_VOTE = ["cluster 1 2 3 4 pre-vote=off", "automatic", "campaign 1", "campaign 2"];
/** Node 3 has missed an entry. */
const BEHIND = [...led(FREE), "isolate 3", "propose 1 a", "stabilize", "heal"];
const JOINT = [...led(), "node 4", "change 1 v4 r3 transition=explicit", "stabilize"];

function narrates(...cases: readonly Narration[]): void {
  test.each(cases.map(([commands, ...expected]) => [commands.at(-1), commands, expected] as const))(
    "%s",
    (_, commands, expected) => {
      expect(narrationOf(commands)).toEqual(expected);
    },
  );
}

describe("actions on nodes", () => {
  narrates(
    [["cluster 1 2 3"], "A cluster of nodes 1, 2 and 3. There is no leader yet."],
    [[...START, "node 4"], "Node 4 has started with an empty log. It waits to be added."],
    [START, "From now on, nodes store, send and apply automatically."],
    [[...led(), "crash 3"], "Node 3 loses power. Writes that its disk had not confirmed are lost."],
    [
      [...led(), "restart 3"],
      "Node 3 is back, with the term, vote and log that its disk kept. It waits for a leader.",
    ],
    [[...led(), "isolate 1"], "Node 1 is cut off from all others."],
    [
      [...led(), "partition 1 2"],
      "The network is partitioned: nodes 1 and 2 on one side, the rest on the other.",
    ],
    [[...led(), "partition 1 2 3"], "All nodes are on one side, so this cuts no link."],
    [
      ["cluster 1 2 3 4 5", "partition 1 2", "partition 1 2 3"],
      "The earlier partition remains, so the network has 3 parts: nodes 1 and 2; node 3; nodes 4 and 5.",
    ],
    [[...led(), "crash 2", "crash 2"], "Node 2 is already without power."],
    [[...led(), "process-ready 2"], "Node 2 has nothing to do."],
    [[...led(), "forget-leader 1"], "Node 1 is the leader itself, so it has none to forget."],
    [[...START, "forget-leader 2"], "Node 2 has no leader to forget."],
    [
      [...led("reads=lease"), "forget-leader 2"],
      "Node 2 is told that its leader is gone, but ignores that, because the leader may still hold a lease.",
    ],
    [[...led(), "heal"], "The network is healed."],
    [
      [...led(), "compact 1 up-to=2"],
      "Node 1 compacts its log up to entry 2: its state machine has applied those entries.",
    ],
    [
      [...led(), "disk 2 slow"],
      "The disk of node 2 does not respond. Until it does, the node acknowledges nothing new.",
    ],
    [[...led(), "disk 2 instant"], "The disk of node 2 responds again."],
    [[...led(), "sync 2"], "The disk of node 2 has written everything."],
    [[...led(), "sync 2 up-to=1"], "The disk of node 2 has written some of the pending writes."],
    [
      ["cluster 1 2 3", "campaign 1", "process-ready 1"],
      "Node 1 persists its state, sends its messages, and applies committed entries.",
    ],
    [
      ["cluster 1 2 3", "campaign 1", "store-ready 1"],
      "Node 1 starts a write. Messages that depend on it wait until the disk confirms it.",
    ],
    [[...led(), "unreachable 1 peer=2"], "Node 1 could not reach node 2."],
    [
      [...led(), "forget-leader 3"],
      "Node 3 is told that its leader is gone.",
      "Node 3 has no leader, and may vote for another node at once.",
    ],
  );
});

describe("inspection commands", () => {
  narrates(
    [[...led(), "log"], "These are the logs."],
    [[...led(), "status"], "This is the state of every node."],
    [[...led(), "progress 1"], "This is what node 1 knows about the other nodes' logs."],
    [[...led(), "log 1"], "This is the log of node 1."],
    [[...led(), "log 1 2"], "These are the logs of nodes 1 and 2."],
    [[...led(), "status 1"], "This is the state of node 1."],
    [[...led(), "progress 2"], "Node 2 does not lead, so it knows nothing about the other nodes' logs."],
    [[...led(), "membership 1"], "These are the members that node 1 knows."],
  );
});

describe("elections", () => {
  narrates(
    [
      [...START, "campaign 1"],
      "Node 1 is told to stand for election. It asks first whether it would be elected: such a pre-vote does not disturb the leader.",
    ],
    [
      [...START, "tick times=10"],
      "Nodes 1, 2 and 3 have heard from no leader for too long. They ask first whether they would be elected: such a pre-vote does not disturb the leader.",
    ],
    [
      ["cluster 1 2 3 pre-vote=off", "tick 1 times=10"],
      "Node 1 stands for election in term 2: the election timeout has elapsed. It votes for itself.",
    ],
    [
      led(),
      "Nodes 2 and 3 would vote for node 1: the log of node 1 is as long as their own.",
      "Node 1 stands for election in term 2: a majority would vote for it. It votes for itself.",
      "Nodes 2 and 3 enter term 2, because node 1 is already in that term.",
      "Nodes 2 and 3 vote for node 1 in term 2: the log of node 1 is as long as their own.",
      "Node 1 leads term 2: a majority has voted for it. It begins with an empty entry; committing it also commits all entries from earlier terms.",
      "Nodes 2 and 3 get entry 2 (empty) from node 1.",
      "Entry 2 is committed: a majority has it on disk.",
      "Nodes 2 and 3 learn that everything up to entry 2 is committed.",
    ],
    [
      ["cluster 1 pre-vote=off", "campaign 1"],
      "Node 1 stands for election in term 2: it is the only voter. It votes for itself.",
    ],
    [
      [...BEHIND, "campaign 2", "deliver 3 type=MsgRequestVote"],
      "Node 3 enters term 3, because node 2 is already in that term.",
      "Node 3 votes for node 2 in term 3: the log of node 2 is longer than its own.",
    ],
    [
      [
        ...led(FREE),
        "isolate 1",
        "propose 1 a",
        "propose 1 b",
        "campaign 2",
        "stabilize",
        "crash 2",
        "heal",
        "campaign 3",
        "deliver 1 type=MsgRequestVote",
      ],
      "Node 1 enters term 4, because node 3 is already in that term.",
      "Node 1 votes for node 3 in term 4: the log of node 3 ends in a later term than its own.",
    ],
    [
      [...BEHIND, "campaign 3", "deliver 1 2"],
      "Nodes 1 and 2 enter term 3, because node 3 is already in that term.",
      "Nodes 1 and 2 do not vote for node 3: the log of node 3 ends with entry 2 of term 2, their own with entry 3 of term 2.",
    ],
    [
      [...BEHIND, "campaign 3", "deliver 1 2", "deliver 3"],
      "Node 3 loses the election, and waits for a leader.",
    ],
    [[...WITHOUT_PRE_VOTE, "deliver 2"], "Node 2 does not vote for node 1: it votes for itself."],
    [
      [...WITHOUT_PRE_VOTE, "campaign 3", "deliver 2 3 from=1"],
      "Nodes 2 and 3 do not vote for node 1: they vote for themselves.",
    ],
    [
      [...WITHOUT_PRE_VOTE, "deliver 3 4 from=1", "deliver 3 4 from=2"],
      "Nodes 3 and 4 do not vote for node 2: they have voted for node 1.",
    ],
    [
      [
        `cluster 1 2 3 4 5 ${FREE}`,
        "automatic",
        "campaign 1",
        "campaign 2",
        "deliver 4 5 from=1",
        "deliver 1",
        "deliver 3 from=1 type=MsgAppend",
        "deliver 3 from=2",
      ],
      "Node 3 does not vote for node 2: it follows node 1.",
    ],
    [
      [
        "cluster 1 2 priority=5 check-quorum=off",
        "automatic",
        "campaign 1",
        "stabilize",
        "node 3 priority=1",
        "change 1 v3",
        "stabilize",
        "isolate 1",
        "campaign 3",
        "deliver 2",
      ],
      "Node 2 would not vote for node 3: its own priority is higher.",
    ],
    [
      [...led(), "restart 1", "campaign 1", "deliver 2 3"],
      "Nodes 2 and 3 ignore “Would you vote for me?” from node 1: they have heard from their leader recently, and will not help to replace it.",
    ],
    [
      [...led(), "isolate 1", "tick 1 times=20"],
      "Node 1 steps down: it has not heard from a majority for an election timeout.",
      "Node 1 waits for another leader.",
    ],
    [[...led(), "node 4", "campaign 4"], "Node 4 does not stand for election: it is not a voter."],
  );
});

describe("leadership transfers", () => {
  narrates(
    [
      [...led(), "transfer 1 to=2"],
      "Node 1 is asked to let node 2 lead.",
      "Node 1 transfers leadership to node 2, and accepts no proposals meanwhile.",
    ],
    [
      [...led(), "transfer 1 to=2", "deliver 2"],
      "Node 2 stands for election in term 3: its leader wants it to take over. It votes for itself.",
    ],
    [
      [...led(), "transfer 1 to=1"],
      "Node 1 is asked to let node 1 lead.",
      "Node 1 does not transfer leadership to node 1: that node already leads, or is about to.",
    ],
    [
      [...led(), "isolate 3", "transfer 1 to=3", "tick 1 times=10"],
      "Node 1 cancels the transfer of leadership to node 3, and remains the leader.",
    ],
  );
});

describe("client requests", () => {
  narrates(
    [
      [...led(), "propose 1 a"],
      "A client asks node 1 to write “a”.",
      "Node 1 appends it to its log as entry 3, and sends it to the others.",
    ],
    [
      ["cluster 1", "campaign 1", "process-ready 1", "propose 1 a"],
      "A client asks node 1 to write “a”.",
      "Node 1 appends it to its log as entry 3.",
    ],
    [
      [...led("forwarding=off"), "propose 2 a"],
      "A client asks node 2 to write “a”.",
      "Node 2 refuses: it does not lead, and does not forward proposals.",
    ],
    [
      [...led(), "transfer 1 to=3", "propose 1 a"],
      "A client asks node 1 to write “a”.",
      "Node 1 refuses: a leadership transfer is in progress.",
    ],
    [
      [...led("max-size-per-msg=0 max-uncommitted=1"), "propose 1 a", "propose 1 b"],
      "A client asks node 1 to write “b”.",
      "Node 1 refuses: too many entries are uncommitted.",
    ],
    [
      [...led(), "read 1 r", "stabilize"],
      "Node 1 may serve the read “r” when it has applied entry 2: nothing newer was committed before the request.",
    ],
  );
});

describe("logs and snapshots", () => {
  narrates(
    [
      [...BEHIND, "propose 1 b", "tick 1", "stabilize 1 3"],
      "Node 3 gets entry 4 “b” from node 1.",
      "Node 3 cannot add the entries: its log does not match at the preceding entry. Node 1 retries with earlier entries.",
      "Node 3 gets entries 3 “a”, 4 “b” from node 1.",
      "Node 3 learns that everything up to entry 3 is committed.",
      "Entry 4 is committed: a majority has it on disk.",
      "Node 3 learns that everything up to entry 4 is committed.",
    ],
    [
      [...led("check-quorum=off"), "isolate 1", "campaign 2", "stabilize", "heal", "tick 1", "deliver 2 3"],
      "Nodes 2 and 3 reject a message from node 1, the leader of term 2: they are in term 3 already.",
    ],
    [
      [...led(), "request-snapshot 3", "stabilize"],
      "Node 3 asks node 1 for a snapshot.",
      "Node 1 sends node 3 a snapshot of everything up to entry 2: node 3 has asked for one.",
      "Node 3 replaces its log up to entry 2 with the snapshot.",
    ],
    [
      [...START, "request-snapshot 2"],
      "Node 2 is told to ask its leader for a snapshot.",
      "Node 2 refuses: it cannot request a snapshot now.",
    ],
    [
      [
        ...led(),
        "request-snapshot 3",
        "deliver 1",
        "duplicate 3",
        "deliver 3 nth=1",
        "deliver 3 type=MsgSnapshot",
      ],
      "Node 3 does not install the snapshot: it already has those entries.",
    ],
  );
});

describe("membership changes", () => {
  narrates(
    [
      [...led(), "change 1 v4 l5 r3"],
      "Node 1 is asked to make node 4 a voter, make node 5 a learner and remove node 3.",
      "Node 1 appends it to its log as entry 3, and sends it to the others.",
    ],
    [
      JOINT,
      "Nodes 2, 3 and 4 get entry 3 (a membership change) from node 1.",
      "Entry 3 is committed: a majority has it on disk.",
      "Nodes 1, 2 and 3 know the new members: nodes 1, 2 and 4 vote. Until the change is complete, a majority of nodes 1, 2 and 3 must agree, too.",
      "Nodes 2 and 3 learn that everything up to entry 3 is committed.",
      "Node 4 follows node 1 in term 2.",
      "Node 4 cannot add the entries: its log does not match at the preceding entry. Node 1 retries with earlier entries.",
      "Node 1 sends node 4 a snapshot of everything up to entry 3: its log no longer has the entries that node 4 needs.",
      "Node 4 replaces its log up to entry 3 with the snapshot.",
    ],
    [
      [...JOINT, "change 1 l5"],
      "Node 1 is asked to make node 5 a learner.",
      "Node 1 appends it to its log as entry 4, and sends it to the others.",
      "Entry 4 changes nothing: another change is not complete yet.",
    ],
    [
      [...JOINT, "change 1"],
      "Node 1 is asked to complete the membership change.",
      "Node 1 appends it to its log as entry 4, and sends it to the others.",
    ],
    [
      [...JOINT, "change 1", "deliver 2"],
      "Node 2 gets entry 4 (the end of a membership change) from node 1.",
    ],
    [
      [...led(), "change 1"],
      "Node 1 is asked to complete the membership change.",
      "Node 1 appends it to its log as entry 3, and sends it to the others.",
      "Entry 3 changes nothing: no membership change is in progress.",
    ],
    [
      [...led(), "change 1 l4", "change 1 l5"],
      "Node 1 is asked to make node 5 a learner.",
      "Node 1 appends it to its log as entry 4, and sends it to the others.",
      "Entry 4 changes nothing: another change is not applied yet.",
    ],
    [
      ["cluster 1", "automatic", "campaign 1", "change 1 r1"],
      "Node 1 is asked to remove node 1.",
      "Node 1 appends it to its log as entry 3.",
      "Entry 3 is committed: a majority has it on disk.",
      "Entry 3 changes nothing: no voter would be left.",
    ],
    [
      [...led(), "change 1 l4", "deliver 2", "deliver 1"],
      "Entry 3 is committed: a majority has it on disk.",
      "Node 1 knows the new members: nodes 1, 2 and 3 vote, node 4 only follows.",
    ],
    [
      [...led(), "change 1 r1", "deliver 2", "deliver 1"],
      "Entry 3 is committed: a majority has it on disk.",
      "Node 1 knows the new members: nodes 2 and 3 vote.",
      "Node 1 is no longer a member, and has no leader.",
    ],
  );
});

describe("messages without effect", () => {
  narrates(
    [
      [...led(), "propose 1 a", "duplicate 2", "deliver 2 nth=1", "deliver 2 nth=1"],
      "Node 2 gets entry 3 “a” from node 1 again, and has nothing to add.",
    ],
    [[...led(), "tick 1", "deliver 2 3"], "Nodes 2 and 3 hear from their leader, node 1, and keep waiting."],
    [[...led(), "tick 1", "deliver 2", "deliver 1"], "Node 1 hears that node 2 is alive."],
    [
      ["cluster 1 2 3 4 5", "automatic", "campaign 1", "stabilize", "propose 1 a", "deliver 2", "deliver 1"],
      "Node 1 hears that node 2 has everything up to entry 3 on disk.",
    ],
    [
      [
        ...led(),
        "propose 1 a",
        "deliver 2",
        "deliver 1",
        "duplicate 2",
        "deliver 2 nth=1",
        "deliver 2 nth=1",
      ],
      "Node 2 receives the commit index from node 1.",
    ],
    [
      [...START, "campaign 1", "deliver 2 3", "deliver 1 from=2", "deliver 1 from=3"],
      "Node 3 to node 1: “I would”.",
      "Node 1 ignores “I would” from node 3: it is no longer needed.",
    ],
    [
      [
        ...led(FREE),
        "campaign 2",
        "hold 3",
        "stabilize",
        "campaign 1",
        "stabilize",
        "release 3",
        "deliver 3",
      ],
      "Node 3 gets “Vote for me” from node 2, which is from an earlier term.",
      "Node 3 ignores “Vote for me” from node 2: it is from an earlier term.",
    ],
  );
});

test.each<[string, readonly string[]]>([
  ["Would you vote for me?", [...START, "campaign 1"]],
  ["I would", [...START, "campaign 1", "deliver 2"]],
  ["I would not", [...led("check-quorum=off"), "propose 1 a", "deliver 2", "campaign 3", "deliver 2"]],
  ["Vote for me", WITHOUT_PRE_VOTE],
  ["My vote", [...WITHOUT_PRE_VOTE, "deliver 3 from=2"]],
  ["No vote", [...WITHOUT_PRE_VOTE, "deliver 2 from=1"]],
  ["New entries", [...led(), "propose 1 a"]],
  ["Commit index", [...led(), "propose 1 a", "deliver 2 3", "deliver 1"]],
  ["I have them", [...led(), "propose 1 a", "deliver 2"]],
  ["That does not fit my log", [...led(), "propose 1 a", "propose 1 b", "deliver 2 nth=2"]],
  ["Heartbeat", [...led(), "tick 1"]],
  ["I am here", [...led(), "tick 1", "deliver 2"]],
  ["Snapshot", [...led(), "request-snapshot 3", "deliver 1"]],
  ["Take over", [...led(), "transfer 1 to=2"]],
  ["Forwarded proposal", [...led(), "propose 2 a"]],
  ["Forwarded read", [...led(), "read 2 r"]],
  ["You may read", [...led(), "read 2 r", "deliver 1", "deliver 3", "deliver 1"]],
  ["Forwarded transfer", [...led(), "transfer 2 to=3"]],
])("a message is labelled: %s", (name, commands) => {
  expect(narrationOf([...commands, "drop"]).join(" ")).toContain(`“${name}”`);
});
