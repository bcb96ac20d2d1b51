// A local cluster's display is redrawn in place on a terminal, and prints one line per change elsewhere. The test screen applies
// terminal control sequences to a string.

import { describe, expect, test } from "vitest";
import { ClusterDisplay, type NodeView } from "../../../src/cli/cluster/cluster-view.js";

function leader(id: number, term = 2n, commit = 5n): NodeView {
  return { kind: "running", id, role: "leader", term, commit, applied: commit };
}

function follower(id: number, commit = 5n): NodeView {
  return { kind: "running", id, role: "follower", term: 2n, commit, applied: commit - 1n };
}

const killed: NodeView = { kind: "stopped", id: 3, how: "was killed by SIGKILL" };

const ESCAPE = String.fromCharCode(27);
const CONTROL = new RegExp(`(\n|${ESCAPE}\\[\\d+A${ESCAPE}\\[0J)`);
const UP = new RegExp(`^${ESCAPE}\\[(\\d+)A`);

class TestScreen {
  readonly written: string[] = [];
  constructor(
    readonly isTTY: boolean,
    readonly columns = 80,
  ) {}

  write(text: string): void {
    this.written.push(text);
  }

  /** The lines visible after all writes so far. */
  get lines(): string[] {
    const lines = [""];
    for (const part of this.written.join("").split(CONTROL)) {
      const [, up] = UP.exec(part) ?? [];
      if (up !== undefined) lines.splice(lines.length - 1 - Number(up), Number(up) + 1, "");
      else if (part === "\n") lines.push("");
      else lines.push((lines.pop() ?? "") + part);
    }
    return lines.slice(0, -1);
  }
}

describe("terminal output", () => {
  test("redraws one line per node with its role, term, commit and applied index", () => {
    const screen = new TestScreen(true);
    const display = new ClusterDisplay(screen);
    display.show([{ kind: "silent", id: 1 }, { kind: "silent", id: 2 }, killed], 0);
    display.show([leader(1), follower(2), killed], 500);
    expect(screen.lines).toEqual([
      "node  role                 term      commit     applied",
      "1     leader                  2           5           5",
      "2     follower                2           5           4",
      "3     was killed by SIGKILL",
    ]);
  });

  test("permanent text is printed above the nodes' lines", () => {
    const screen = new TestScreen(true);
    const display = new ClusterDisplay(screen);
    display.show([leader(1)], 0);
    display.print("one", "two");
    expect(screen.lines, "the nodes' lines are redrawn at once").toHaveLength(4);
    display.show([leader(1, 3n)], 500);
    expect(screen.lines.slice(0, 2)).toEqual(["one", "two"]);
    expect(screen.lines).toHaveLength(4);
  });

  test("lines never wrap, so that the next redraw starts in the right row", () => {
    const screen = new TestScreen(true, 20);
    new ClusterDisplay(screen).show([leader(1), follower(2), killed], 0);
    expect(Math.max(...screen.lines.map((line) => line.length))).toBe(19);
  });

  test("does not redraw for a change in the truncated part of a line", () => {
    const screen = new TestScreen(true, 20);
    const display = new ClusterDisplay(screen);
    for (const term of [2n, 3n]) display.show([leader(1, term)], 0);
    expect(screen.written).toHaveLength(1);
  });

  test("the last lines remain after finish()", () => {
    const screen = new TestScreen(true);
    const display = new ClusterDisplay(screen);
    display.show([leader(1)], 0);
    display.finish();
    display.print("stopped");
    expect(screen.lines).toEqual([expect.stringMatching(/^node/), expect.stringMatching(/^1/), "stopped"]);
  });
});

describe("piped output", () => {
  test("a line is written when a role or a term changes, without control sequences", () => {
    const screen = new TestScreen(false);
    const display = new ClusterDisplay(screen);
    display.show([follower(1), follower(2), { kind: "silent", id: 3 }], 0);
    display.show([leader(1), follower(2), killed], 500);
    expect(screen.written).toEqual([
      "node 1 follower term 2 commit 5 applied 4 | node 2 follower term 2 commit 5 applied 4 | node 3 not responding\n",
      "node 1 leader term 2 commit 5 applied 5 | node 2 follower term 2 commit 5 applied 4 | node 3 was killed by SIGKILL\n",
    ]);
  });

  test.each<[string, NodeView, NodeView]>([
    ["the role", follower(3), leader(3)],
    ["the term", leader(3), leader(3, 3n)],
    ["the reason for not responding", { kind: "silent", id: 3 }, killed],
  ])("writes a line when only %s changes on one node", (_, before, after) => {
    const screen = new TestScreen(false);
    const display = new ClusterDisplay(screen);
    for (const node of [before, after]) display.show([follower(1), node], 0);
    expect(screen.written).toHaveLength(2);
  });

  test("an idle cluster is not printed again, and permanent text is written unchanged", () => {
    const screen = new TestScreen(false);
    const display = new ClusterDisplay(screen);
    display.show([leader(1)], 0);
    display.print("one", "two");
    display.show([leader(1)], 60_000);
    expect(screen.written).toEqual(["node 1 leader term 2 commit 5 applied 5\n", "one\ntwo\n"]);
  });

  test("every line restarts the progress interval", () => {
    const screen = new TestScreen(false);
    const display = new ClusterDisplay(screen);
    display.show([follower(1)], 0);
    display.show([leader(1)], 9_000);
    display.show([leader(1, 2n, 6n)], 18_999);
    expect(screen.written).toHaveLength(2);
  });

  test("progress alone is written periodically, not at every poll", () => {
    const screen = new TestScreen(false);
    const display = new ClusterDisplay(screen);
    for (let at = 0; at < 20_000; at += 500) display.show([leader(1, 2n, BigInt(at))], at);
    expect(screen.written).toEqual([
      "node 1 leader term 2 commit 0 applied 0\n",
      "node 1 leader term 2 commit 10000 applied 10000\n",
    ]);
  });
});
