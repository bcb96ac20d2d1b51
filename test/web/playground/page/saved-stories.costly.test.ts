// A played story survives a reload of its tab.

import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { Playground } from "../../../../src/web/playground/page/controller.js";
import { persistStories } from "../../../../src/web/playground/page/saved-stories.js";
import { readStory } from "../../../../src/web/playground/story/lines.js";
import { installWindow } from "../../console/support/dom.js";

const STORY = readStory("cluster 1 2 3\nautomatic\nrun ticks=3\ncrash 1", "s");

beforeEach(installWindow);
afterEach(() => {
  vi.unstubAllGlobals();
});

/** Simulates loading the page, and returns the ways to leave it. */
function load() {
  const [window, document] = [new EventTarget(), new EventTarget()];
  vi.stubGlobal("addEventListener", window.addEventListener.bind(window));
  vi.stubGlobal("document", document);
  const playground = new Playground();
  persistStories(playground);
  return {
    playground,
    recent: playground.recent.map(({ title, at, steps }) => [title, at, steps.length]),
    leave: () => window.dispatchEvent(new Event("pagehide")),
    hide: () => document.dispatchEvent(new Event("visibilitychange")),
  };
}

test.each(["leave", "hide"] as const)("a story can be reopened after a reload: %s", (end) => {
  const first = load();
  expect(first.recent).toEqual([]);
  first.playground.open(STORY, "a story", 2);
  first[end]();
  expect(load().recent).toEqual([]);
  first.playground.do("run");
  first.playground.goTo(2);
  first[end]();
  const second = load();
  const edited = ["a story", 2, 3];
  const original = ["a story", 2, 6];
  expect(second.recent).toEqual([edited, original]);
  // A story that is only opened does not join the saved ones.
  second.playground.open(STORY, undefined);
  second[end]();
  expect(load().recent).toEqual([edited, original]);
  second.playground.do("run");
  second[end]();
  expect(load().recent).toEqual([[undefined, 7, 7], edited, original]);
});

test("a session that was saved by version 0.14.0 can be reopened", () => {
  sessionStorage.setItem("playground", '["a story",2,"cluster 1\\nautomatic\\nrun ticks=1\\n"]');
  expect(load().recent).toEqual([["a story", 2, 3]]);
});

test("an unreadable session costs no other", () => {
  const { playground, leave } = load();
  playground.addRecent({ title: "older", steps: STORY, at: 1 });
  playground.addRecent({ title: "unreadable", steps: [{ command: "run (", comment: "" }], at: 1 });
  playground.addRecent({ title: "newer", steps: STORY, at: 1 });
  leave();
  expect(load().recent.map(([title]) => title)).toEqual(["newer", "older"]);
});

test("tolerates invalid or unavailable session storage", () => {
  for (const text of ["", "{", "7", "[]", '["t","1","run"]', '["t",1,7]', '["t",1,""]', '["t",1,"run ("]']) {
    sessionStorage.setItem("playground", text);
    expect(load().recent).toEqual([]);
  }
  const refuse = () => {
    throw new Error("storage is full");
  };
  vi.stubGlobal("sessionStorage", { getItem: refuse, setItem: refuse, removeItem: refuse });
  const page = load();
  page.playground.open(STORY, undefined);
  page.playground.do("run");
  expect(page.leave()).toBe(true);
});
