// Keyboard shortcuts work as docs/library/testing.md#the-playground describes, unless the focused element uses the key itself.

import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { keysOf } from "../../../../src/web/playground/page/app.js";
import { Playground } from "../../../../src/web/playground/page/controller.js";
import { readStory } from "../../../../src/web/playground/story/lines.js";

/** An element inside one that matches `selector`. */
class Element extends EventTarget {
  constructor(private readonly selector: string) {
    super();
  }

  closest(selectors: string): this | null {
    return selectors.split(", ").includes(this.selector) ? this : null;
  }
}

class Input extends Element {
  constructor(readonly type: string) {
    super("input");
  }
}

beforeEach(() => {
  vi.stubGlobal("HTMLElement", Element);
  vi.stubGlobal("HTMLInputElement", Input);
});
afterEach(() => {
  vi.unstubAllGlobals();
});

/** Returns whether the page handles the key. */
function takes(
  key: string,
  target: EventTarget | null,
  held: "ctrlKey" | "metaKey" | "altKey" | "" = "",
): boolean {
  const playground = new Playground();
  playground.open(readStory("cluster 1 2 3\nrun ticks=5", "s"), undefined, 3);
  const preventDefault = vi.fn();
  const none = { ctrlKey: false, metaKey: false, altKey: false };
  keysOf(playground)({ ...none, ...(held === "" ? {} : { [held]: true }), key, target, preventDefault });
  const { at, isRunning, choice } = playground;
  playground.pause();
  const hasActed = at !== 3 || isRunning || choice !== undefined;
  expect(preventDefault).toHaveBeenCalledTimes(hasActed ? 1 : 0);
  return hasActed;
}

const KEYS = [" ", "ArrowLeft", "ArrowRight", "2"];

test.each<[string, EventTarget | null, readonly string[]]>([
  ["nothing", null, KEYS],
  ["the page", new Element("main"), KEYS],
  ["a button", new Element("button"), ["ArrowLeft", "ArrowRight", "2"]],
  ["a link", new Element("a"), ["ArrowLeft", "ArrowRight", "2"]],
  ["a summary element", new Element("summary"), ["ArrowLeft", "ArrowRight", "2"]],
  ["a scrollable area", new Element(".scroller"), [" ", "2"]],
  ["a slider", new Input("range"), [" ", "2"]],
  ["a text field", new Input("text"), []],
  ["a select element", new Element("select"), []],
  ["a dialog", new Element("dialog"), []],
])("shortcuts that apply when the focus is on %s", (_, target, taken) => {
  expect(KEYS.filter((key) => takes(key, target))).toEqual(taken);
});

test("ignores modified and unbound keys", () => {
  for (const held of ["ctrlKey", "metaKey", "altKey"] as const) {
    expect(KEYS.filter((key) => takes(key, null, held))).toEqual([]);
  }
  expect(["9", "x", "constructor"].filter((key) => takes(key, null))).toEqual([]);
});
