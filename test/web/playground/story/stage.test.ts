// Tests the story commands that act on nodes and messages.

import { describe, expect, test } from "vitest";
import { parseCommand } from "../../../../src/web/playground/story/cases.js";
import { Stage } from "../../../../src/web/playground/story/stage.js";
import { runVerb } from "../../../../src/web/playground/story/verbs.js";

class Play {
  readonly stage = new Stage();

  constructor(...commands: readonly string[]) {
    this.do("cluster 1 2 3", "automatic", "campaign 1", "stabilize", ...commands);
  }

  /** Runs the commands, and returns the output of the last one. */
  do(...commands: readonly string[]): string {
    return commands.map((command) => runVerb(this.stage, parseCommand(command))).at(-1) ?? "";
  }

  get wire(): string[] {
    return this.stage.flights.map(({ message }) => `${message.from}→${message.to}`);
  }
}

describe("messages", () => {
  test("a later message can be selected by position and overtake an earlier one", () => {
    const play = new Play("propose 1 a", "propose 1 b", "deliver 2 nth=2");
    expect(play.do("deliver 1")).toContain("rejected");
    play.do("stabilize");
    expect(play.do("log 2")).toBe('2: 2/2 (empty), 3/2 "a", 4/2 "b"');
  });

  test("a message to a member that was never started can be selected", () => {
    expect(new Play("change 1 l9", "deliver", "deliver").do("drop 9")).toContain("1→9");
  });

  test("messages can be dropped, duplicated and held", () => {
    const play = new Play("propose 1 a", "drop 3", "duplicate 2", "hold 2 nth=1");
    expect(play.wire).toEqual(["1→2", "1→2"]);
    play.do("stabilize");
    expect(play.wire).toEqual(["1→2"]);
    play.do("release 2", "run ticks=2");
    expect(play.do("log 3")).toBe('3: 2/2 (empty), 3/2 "a"');
    expect(play.stage.flights.filter(({ isHeld }) => isHeld)).toEqual([]);
  });
});

describe("crashes", () => {
  test("a crash loses only the writes that the disk had not confirmed", () => {
    const play = new Play("propose 1 kept", "stabilize", "disk 2 slow", "propose 1 lost", "deliver 2");
    expect(play.do("log 2")).toContain("lost");
    play.do("crash 2");
    expect(play.do("status 2")).toBe("2: down");
    expect(play.do("restart 2")).toBe("2 follows nobody in term 2");
    expect(play.do("log 2")).toBe('2: 2/2 (empty), 3/2 "kept"');
  });

  test("messages to a crashed node are lost", () => {
    const play = new Play("crash 3", "propose 1 a");
    expect(play.do("deliver 3")).toContain("(lost)");
    play.do("stabilize");
    expect(play.do("status")).toContain("1: leader term=2 leader=1 last=3 commit=3");
  });
});

describe("the network", () => {
  test("a partition blocks messages, and healing drops those in flight", () => {
    const play = new Play("partition 1", "propose 1 a", "stabilize", "status");
    expect(play.do("status 1")).toContain("last=3 commit=2");
    play.do("propose 1 b", "heal");
    expect(play.wire).toEqual([]);
  });

  test("nodes on the same side of a partition reach each other", () => {
    const stage = new Stage();
    const play = (command: string) => runVerb(stage, parseCommand(command));
    for (const command of ["cluster 1 2 3 4 5", "automatic", "partition 1 2", "campaign 3"]) play(command);
    play("stabilize quiet");
    expect(play("status 3 4 5").match(/leader=3/g)).toHaveLength(3);
    expect(play("status 1 2").match(/leader=0/g)).toHaveLength(2);
  });
});

test("log shows all nodes, even if one is down", () => {
  expect(new Play("crash 2").do("log")).toBe("1: 2/2 (empty)\n2: down\n3: 2/2 (empty)");
});

test("learners can be given as a list", () => {
  const stage = new Stage();
  runVerb(stage, parseCommand("cluster 1 learners=(2, 3)"));
  expect(runVerb(stage, parseCommand("membership 1"))).toBe("voters=(1) learners=(2 3)");
});

test("a membership change that leaves no voter has no effect", () => {
  const stage = new Stage();
  const play = (command: string) => runVerb(stage, parseCommand(command));
  for (const command of ["cluster 1", "automatic", "campaign 1"]) play(command);
  expect(play("change 1 r1")).toContain("1 empties the change at 3: removed all voters");
  expect(play("membership 1")).toBe("voters=(1)");
});

describe("refused commands", () => {
  test.each([
    ["dance 1", 'there is no command "dance"'],
    ["constructor", 'there is no command "constructor"'],
    ["propose 9 x", "there is no node 9"],
    ["propose x", "a node id is required"],
    ["node 1", "node 1 already exists"],
    ["run ticks=1000000", "ticks must be a number up to 1000, not 1000000"],
    ["run tick=5", "run has no option tick"],
    ["deliver type=MsgHello", "there is no message type MsgHello"],
    ["cluster 5 pre-vote=perhaps", "pre-vote must be on or off, not perhaps"],
    ["change 1 x4", "a change must look like v4, l4 or r4, not x4"],
    ["disk 1 broken", "a disk must be slow or instant"],
    ["cluster", "a node id is required"],
    ["cluster 5 reads=leese", "reads must be safe or lease, not leese"],
    ["crash 1 2", 'crash does not accept "2"'],
    ["stabilize quite", 'stabilize does not accept "quite"'],
    ["transfer 1 2", "to=… is missing"],
    ["compact 1 up-to=9", "node 1 has only applied entries up to 2"],
    ["isolate 9", "there is no node 9"],
    ["partition 2 9", "there is no node 9"],
    ["unreachable 1 peer=9", "there is no node 9"],
    ["unreachable 1 peer=1", "peer must be another node"],
    ["deliver 9", "there is no node 9"],
    ["drop 1 from=9", "there is no node 9"],
    ["hold nth=0", "nth must be at least 1"],
    ["propose hello 1", 'the node id must come before "hello"'],
    ["read r1 1", 'the node id must come before "r1"'],
    ["disk 1 slow fast", 'disk does not accept "fast"'],
    ["run ticks=1 ticks=2", "ticks is given more than once"],
    ["transfer 1 to=(2, 3)", "to takes one value, not 2"],
  ])("%s: %s", (command, why) => {
    expect(() => new Play(command)).toThrow(why);
  });

  test("refuses a command for a node that is down", () => {
    expect(() => new Play("crash 2", "campaign 2")).toThrow("node 2 is down: `restart 2` first");
  });

  test("limits the number of messages and nodes", () => {
    const doubled = Array.from({ length: 20 }, () => "duplicate");
    expect(() => new Play("propose 1 a", ...doubled)).toThrow("at most 100000 messages can be in flight");
    const ids = Array.from({ length: 101 }, (_, at) => at + 4).join(" ");
    expect(() => new Play(`cluster ${ids}`)).toThrow("a story has at most 100 nodes");
  });
});
