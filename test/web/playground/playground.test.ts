// Tests the playground's state without its page.

import { expect, onTestFinished, test, vi } from "vitest";
import { Playground } from "../../../src/web/playground/page/controller.js";
import { readStory } from "../../../src/web/playground/story/lines.js";

const STORY = readStory(
  "cluster 1 2 3 seed=1 max-election-tick=30\nautomatic\ncampaign 1\nstabilize\ncrash 1",
  "s",
);

function commandsOf({ steps }: Playground): readonly string[] {
  return steps.map(({ command }) => command);
}

/** Returns the stories that can be reopened. */
function recentOf({ recent }: Playground): readonly string[] {
  return recent.map(({ title = "played", steps, at }) => `${title} ${at}/${steps.length}`);
}

test("a manual session can be reopened after a story is opened", () => {
  const playground = new Playground();
  playground.open(STORY, undefined);
  playground.do("restart 1");
  playground.open(STORY, "a story", 1);
  expect(recentOf(playground)).toEqual(["played 6/6"]);
  const [own] = playground.recent;
  if (own !== undefined) playground.reopen(own);
  expect(commandsOf(playground).at(-1)).toBe("restart 1");
  expect(recentOf(playground)).toEqual([]);
  playground.open(STORY, "a story", 1);
  expect(recentOf(playground)).toEqual(["played 6/6"]);
});

test("reopening one of ten sessions keeps the nine others", () => {
  const playground = new Playground();
  for (let number = 1; number <= 11; number += 1) {
    playground.open(STORY, `${number}`);
    playground.do("restart 1");
  }
  playground.reopen(playground.recent[0] ?? expect.fail());
  expect(playground.recent.map(({ title }) => Number(title))).toEqual([11, 9, 8, 7, 6, 5, 4, 3, 2, 1]);
});

test("branching off a story keeps the original, unless the command is refused", () => {
  const playground = new Playground();
  playground.open(STORY, "a story", 4);
  playground.do("restart 9");
  expect(playground.problem).toBe("there is no node 9");
  expect(recentOf(playground)).toEqual([]);
  playground.do("isolate 1");
  expect(recentOf(playground)).toEqual(["a story 4/5"]);
  const [story] = playground.recent;
  if (story !== undefined) playground.reopen(story);
  expect(commandsOf(playground)).toEqual(STORY.map(({ command }) => command));
  expect(recentOf(playground)).toEqual(["a story 5/5"]);
});

test("a refused command does not branch off a story with manually driven nodes", () => {
  const playground = new Playground();
  playground.open(readStory("cluster 1 2 3\ncampaign 1\nstabilize\ncrash 1", "s"), "a story", 2);
  const seen = playground.view.nodes;
  playground.do("restart 9");
  expect([playground.problem, playground.at, recentOf(playground)]).toEqual(["there is no node 9", 2, []]);
  expect(commandsOf(playground)).toHaveLength(4);
  expect(playground.view.nodes).toEqual(seen);
  playground.do("isolate 1");
  expect(commandsOf(playground).slice(2)).toEqual(["automatic", "isolate 1"]);
  expect(recentOf(playground)).toEqual(["a story 2/4"]);
});

test("delivers only the selected message, even if its sender has a similar one", () => {
  const playground = new Playground();
  const started = "cluster 1 2 3\ncampaign 1\nstabilize\npropose 1 a\nprocess-ready 1\npropose 1 b";
  playground.open(readStory(started, "s"), undefined);
  const flight = playground.view.flights.find(({ message }) => message.to === 2n);
  if (flight !== undefined) playground.do(playground.commandFor("deliver", flight));
  expect(playground.view.nodes[1]?.entries.map(({ text }) => text)).toEqual(["", "a"]);
  expect(playground.finished.map(({ flight: { number } }) => number)).toEqual([flight?.number]);
});

test("autoplay runs until it is paused, with slower steps in a story", () => {
  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout", "performance"] });
  onTestFinished(() => void vi.useRealTimers());
  const playground = new Playground();
  const changes = vi.fn();
  const stop = playground.onChange(changes);
  playground.open(STORY, "a story", 1);
  /** Returns the step after each of these delays. */
  const placesAfter = (...times: readonly number[]) =>
    times.map((ms) => {
      vi.advanceTimersByTime(ms);
      return playground.at;
    });
  playground.run();
  playground.run();
  expect(vi.getTimerCount()).toBe(1);
  expect(placesAfter(1_799, 1, 1_800, 1_800, 1_800)).toEqual([1, 2, 3, 4, 5]);
  // Autoplay stops at the end of a story.
  expect([playground.isRunning, vi.getTimerCount()]).toEqual([false, 0]);

  playground.setSpeed(2);
  playground.run();
  expect(playground.nextStepAtMs).toBe(performance.now() + 250);
  expect(placesAfter(249, 1, 250)).toEqual([5, 6, 7]);
  // A new speed takes effect while it runs.
  playground.setSpeed(4);
  expect([vi.getTimerCount(), ...placesAfter(124, 1)]).toEqual([1, 7, 8]);
  expect(playground.finished).toEqual([]);
  playground.pause();
  expect([playground.nextStepAtMs, ...placesAfter(9_000)]).toEqual([undefined, 8]);
  for (const interrupt of [
    () => playground.do("restart 9"),
    () => playground.goTo(3),
    () => playground.next(),
    () => playground.open(STORY, "a story"),
  ]) {
    playground.run();
    interrupt();
    expect([playground.isRunning, vi.getTimerCount()]).toEqual([false, 0]);
  }
  expect(changes).toHaveBeenCalled();
  stop();
  changes.mockClear();
  playground.choose(undefined);
  expect(changes).not.toHaveBeenCalled();
});

test("a new node has the same election timeout range and its own seed", () => {
  const playground = new Playground();
  playground.open(STORY.slice(0, 4), undefined);
  playground.addNode();
  playground.addNode();
  expect(commandsOf(playground).filter((command) => command.startsWith("node"))).toEqual([
    "node 4 seed=4 max-election-tick=30",
    "node 5 seed=5 max-election-tick=30",
  ]);
});
