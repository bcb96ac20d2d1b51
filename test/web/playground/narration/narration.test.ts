// The page's narration of a step matches what the core did.

import { expect, test } from "vitest";
import { sentenceOf } from "../../../../src/web/playground/narration/remark.js";
import { Session } from "../../../../src/web/playground/session/session.js";
import { led, narrationOf } from "../support/narration.js";

const DEPOSED = [...led("check-quorum=off"), "isolate 1", "campaign 2", "stabilize", "heal", "tick 1"];
const WITH_LEARNER = [...led(), "node 4", "change 1 l4", "stabilize"];

test.each<[string, readonly string[], readonly string[]]>([
  [
    "messages from a deposed leader are rejected",
    [...DEPOSED, "deliver 3 from=1"],
    ["Node 3 rejects a message from node 1, the leader of term 2: it is in term 3 already."],
  ],
  [
    "a deposed leader learns of the later term from any response",
    [...DEPOSED, "deliver 3 from=1", "deliver 1 from=3"],
    ["Node 1 enters term 3, because node 3 is already in that term."],
  ],
  [
    "a candidate that missed a term has not lost an election",
    [
      "cluster 1 2 3",
      "automatic",
      "isolate 3",
      "campaign 1",
      "stabilize",
      "heal",
      "campaign 3",
      "deliver 1 from=3",
      "deliver 3 from=1",
    ],
    ["Node 3 enters term 2, because node 1 is already in that term."],
  ],
  [
    "a read is refused without a leader",
    ["cluster 1 2 3", "automatic", "read 3 r"],
    ["A client asks node 3 for a read, “r”, that must not be stale.", "Node 3 refuses: it knows no leader."],
  ],
  [
    "a leader ignores a pre-vote request because it leads",
    [...led(), "campaign 2", "deliver 1 from=2"],
    ["Node 1 ignores “Would you vote for me?” from node 2: it is the leader."],
  ],
  [
    "a restarted node ignores a pre-vote request because of a possible lease",
    [...led("reads=lease"), "restart 3", "campaign 2", "deliver 3 from=2"],
    [
      "Node 3 ignores “Would you vote for me?” from node 2: it has only just started, and a leader may still hold a lease that it granted.",
    ],
  ],
  [
    "a forced campaign is explained without pre-vote too",
    ["cluster 1 2 3 pre-vote=off", "automatic", "campaign 1"],
    ["Node 1 stands for election in term 2: it was told to. It votes for itself."],
  ],
  [
    "a duplicate vote request is refused because the candidate's log is behind",
    [
      "cluster 1 2 3 pre-vote=off",
      "automatic",
      "campaign 1",
      "duplicate 3",
      "hold 3 nth=2",
      "stabilize",
      "release 3",
      "deliver 3 type=MsgRequestVote",
    ],
    [
      "Node 3 does not vote for node 1: the log of node 1 ends with entry 1 of term 1, its own with entry 2 of term 2.",
    ],
  ],
  [
    "only a voter can be made leader",
    [...WITH_LEARNER, "transfer 1 to=4"],
    [
      "Node 1 is asked to let node 4 lead.",
      "Node 1 does not transfer leadership to node 4: only a voter can lead.",
    ],
  ],
])("%s", (_, commands, expected) => {
  expect(narrationOf(commands)).toEqual(expected);
});

test.each([
  ["{a|b}", "{a|b}"],
  ["{{Node}{node}|}", "{{Node}{node}|}"],
  ['"$1"', '"$1"'],
  ["\u202eab", "\\u{202e}ab"],
  ["👍".repeat(20), "👍".repeat(20)],
  ["👍".repeat(21), `${"👍".repeat(20)}…`],
])("quotes client text literally: %j", (text, shown) => {
  const [write, read] = [`propose 1 ${text}`, `read 1 ${text}`].map((command) => [...led(), command]);
  for (const commands of [write, [...(write ?? []), "deliver 2"], read, [...(read ?? []), "stabilize"]])
    expect(narrationOf(commands ?? []).join("\n")).toContain(`“${shown}”`);
});

test.each([
  ["hold", "nothing to hold", "A message is delayed.", "2 messages are delayed."],
  ["release", "nothing to release", "A message is released.", "2 messages are released."],
  ["duplicate", "nothing to duplicate", "A message is duplicated.", "2 messages are duplicated."],
  ["drop", "nothing to drop", "“New entries” from node 1 to node 2 is lost.", "“New entries” from node 1 to"],
  ["deliver", "nothing to deliver", "Node 2 gets entry 3 “a”", "Nodes 2 and 3 get entry 3 “a”"],
])("%s describes one, several or no messages", (verb, output, one, several) => {
  const session = new Session();
  for (const command of [...led(), verb]) session.do(command);
  const step = session.steps.at(-1);
  expect([step?.output, ...(step?.remarks ?? []).map(sentenceOf)]).toEqual([
    output,
    "There is no such message in flight.",
  ]);
  expect(narrationOf([...led(), "propose 1 a", `${verb} 2`]).join("\n")).toContain(one);
  expect(narrationOf([...led(), "propose 1 a", verb]).join("\n")).toContain(several);
});

test("explains that an uncommitted entry is overwritten by the new leader's", () => {
  const story = [
    ...led("check-quorum=off"),
    "isolate 1",
    "propose 1 lost",
    "campaign 2",
    "stabilize",
    "heal",
  ];
  expect(narrationOf([...story, "tick 2", "stabilize"])).toContain(
    "Node 1 gets entry 3 (empty) from node 2, replacing entry 3 “lost”, which was never committed.",
  );
});
