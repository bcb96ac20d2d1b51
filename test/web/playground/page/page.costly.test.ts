// Tests the playground's buttons, shortcuts and error messages without a browser.

import { resolveObjectURL } from "node:buffer";
import { h } from "preact";
import { expect, test, vi } from "vitest";
import { App } from "../../../../src/web/playground/page/app.js";
import { Playground } from "../../../../src/web/playground/page/controller.js";
import { openUrl } from "../../../../src/web/playground/page/open-story.js";
import { pack } from "../../../../src/web/playground/session/link.js";
import { readStory, writeShort } from "../../../../src/web/playground/story/lines.js";
import { type ConsolePage, openPage } from "../../console/support/console-page.js";
import { all, fire, setVisibility } from "../../console/support/dom.js";

const LED = "cluster 1 2 3\nautomatic\ncampaign 1\nstabilize\n";
const STORIES = {
  "first-steps": `# It begins.\n${LED}`,
  election: "# Who leads?\ncluster 1 2 3\ncampaign 1\n",
};

type Resized = (entries: readonly { readonly contentRect: { readonly width: number } }[]) => void;

/** A ResizeObserver that always reports a desktop width. */
class Observer {
  static count = 0;

  constructor(private readonly notify: Resized) {}

  observe(): void {
    Observer.count += 1;
    this.notify([{ contentRect: { width: 800 } }]);
  }

  disconnect(): void {
    Observer.count -= 1;
  }
}

interface PlaygroundPage {
  readonly page: ConsolePage;
  readonly playground: Playground;
  /** The last command of the story. */
  last(): string | undefined;
  /** Presses a key while no element has the focus. */
  key(key: string): void;
}

/** Opens the playground with animations turned off. */
async function openPlayground(story = LED): Promise<PlaygroundPage> {
  const page = await openPage(() => {});
  vi.stubGlobal("ResizeObserver", Observer);
  vi.stubGlobal("matchMedia", () => ({ matches: true }));
  Object.defineProperty(window, "isSecureContext", { value: true });
  vi.stubGlobal("STORIES", STORIES);
  const playground = new Playground();
  playground.open(readStory(story, "s"), undefined);
  page.show(h(App, { playground }));
  await page.wait(20);
  return {
    page,
    playground,
    last: () => playground.steps.at(-1)?.command,
    key: (key) => void document.dispatchEvent(new window.KeyboardEvent("keydown", { cancelable: true, key })),
  };
}

test("copies a link, or selects it if the clipboard is blocked", async () => {
  const { page, playground } = await openPlayground();
  const copied: string[] = [];
  let isAllowed = false;
  const writeText = async (text: string) => {
    if (!isAllowed) throw new Error("denied");
    copied.push(text);
  };
  vi.stubGlobal("navigator", { clipboard: { writeText } });
  playground.run();
  await page.press("Share");
  expect(playground.isRunning).toBe(false);
  // The page started packing the same story a moment earlier, so its link is ready afterwards.
  const packed = await pack(LED);
  await page.press("Copy");
  await page.says("The browser blocked the clipboard. The link is selected: copy it yourself.");
  isAllowed = true;
  await page.press("Copy");
  await page.says("Copied");
  await page.hides("The browser blocked the clipboard.");
  expect(copied).toEqual([`http://node/#play=${packed}&at=4`]);
});

test("a story too long for a link is saved as a file, whose URL lasts a minute", async () => {
  const { page, playground } = await openPlayground();
  playground.open([{ command: "cluster 1", comment: "x".repeat(1_000_000) }], undefined);
  await page.press("Share");
  await page.says("This is too long for a link.");
  const made = vi.spyOn(document, "createElement");
  await page.press("Save as a test");
  const [link] = made.mock.results.map(({ value }) => value).filter(({ localName }) => localName === "a");
  expect(link?.getAttribute("download")).toBe("story.txt");
  const saved = () => resolveObjectURL(link?.getAttribute("href") ?? "");
  await vi.advanceTimersByTimeAsync(59_000);
  expect(await saved()?.text()).toMatch(/^# x+\ncluster 1\n----\nok\n/);
  await vi.advanceTimersByTimeAsync(1_000);
  expect(saved()).toBeUndefined();
});

test("an open dialog disables the shortcuts", async () => {
  const { page, playground, key } = await openPlayground();
  await page.press("Stories");
  await page.says("Begin here");
  await page.wait(20);
  key(" ");
  expect(playground.isRunning).toBe(false);
  await page.press("Close");
  await page.hides("Begin here");
  await page.wait(20);
  key(" ");
  expect(playground.isRunning).toBe(true);
  key(" ");
  expect(playground.isRunning).toBe(false);
});

test("message shortcuts show an error without a selection, until the next action", async () => {
  const { page, playground, key } = await openPlayground();
  const why = "Error: no message is selected.";
  for (const proceed of [() => key("2"), () => key("ArrowLeft"), () => playground.run()]) {
    for (const verb of ["d", "l", "h"]) key(verb);
    await page.says(why);
    proceed();
    await page.hides(why);
  }
  playground.pause();
});

test("a value is written as it was typed, also in a link, or is refused", async () => {
  const { page, playground } = await openPlayground();
  const write = async (value: string) => {
    await page.enter("Value to write", value);
    await page.press("Write");
  };
  const kept = ["x=1", "x=", "a==b,c", "🚀", '"7" #8'];
  for (const value of kept) await write(value);
  for (const value of ["f(x)", "=1", "a # b", "a  b", "a\\"]) {
    await write(value);
    await page.says("Error: a value cannot contain");
  }
  location.hash = `#play=${await pack(writeShort(playground.steps))}&at=99`;
  await openUrl(playground);
  expect(playground.leader?.entries.slice(1).map(({ text }) => text)).toEqual(kept);
});

test("selects a message, and acts on it with buttons and shortcuts", async () => {
  const { page, playground, last, key } = await openPlayground();
  const message = "From node 1 to node 2: New entries";
  await page.enter("Value to write", " नमस्ते जग ");
  await page.press("Write");
  expect(last()).toBe("propose 1 नमस्ते जग");
  await page.press(message);
  await page.says("Node 1 to node 2: “New entries”");
  await page.press(message);
  await page.hides("Node 1 to node 2: “New entries”");

  await page.press(message);
  const name = "2 from=1 type=MsgAppend";
  for (const [press, verb] of [
    ["Hold", "hold"],
    ["Release", "release"],
    ["h", "hold"],
    ["h", "release"],
    ["Duplicate", "duplicate"],
  ]) {
    if (press === "h") key("h");
    else await page.press(press ?? "");
    expect(last()).toBe(`${verb} ${name}`);
  }
  await page.press("Drop");
  expect(last()).toBe(`drop ${name} nth=1`);
  await page.press(message);
  key("d");
  expect(last()).toBe(`deliver ${name}`);
  key("3");
  expect(playground.choice).toEqual({ kind: "node", id: 3n });
  key("Escape");
  expect(playground.choice).toBeUndefined();
  key("4");
  expect(playground.choice).toBeUndefined();
});

test("each node action runs one command, and depends on the node's state", async () => {
  const { page, playground, last, key } = await openPlayground();
  for (const things of [
    { "Cut its power": "crash 2", "Restart it": "restart 2" },
    { "Isolate it": "isolate 2", "Heal the network": "heal" },
    { "Make its disk slow": "disk 2 slow", "Make its disk fast": "disk 2 instant" },
    { "Make it leader": "transfer 1 to=2" },
    { "Read from it": "read 2 r4", "Stand for election": "campaign 2" },
    { "Compact its log": "compact 2 up-to=2" },
    { "Make it a learner": "change 1 l2" },
    { "Remove it": "change 1 r2" },
  ]) {
    playground.open(readStory(LED, "s"), undefined);
    key("2");
    await page.wait(20);
    for (const [words, command] of Object.entries(things)) {
      await page.press(words);
      expect(last()).toBe(command);
    }
  }
  playground.do("stabilize");
  await page.press("Close");
  await page.press("Add a node");
  playground.do("stabilize");
  key("4");
  await page.press("Make it a voter");
  expect(last()).toBe("change 1 v4");
});

test("runs, pauses and steps through time, and cleans up on unmount", async () => {
  const { page, playground, last } = await openPlayground();
  const places: number[] = [];
  for (const name of ["One step back", "One step forward", "One step forward"]) {
    await page.press(name);
    places.push(playground.at);
  }
  expect([places, last()]).toEqual([[3, 4, 5], "run"]);
  await page.enter("Speed", "4");
  await page.press("Run");
  await page.until(() => playground.at === 8 || undefined);
  await page.press("Pause");
  // A hidden tab would otherwise run for hours.
  await page.press("Run");
  fire(document, "visibilitychange");
  expect(playground.isRunning).toBe(true);
  setVisibility("hidden");
  fire(document, "visibilitychange");
  expect(playground.isRunning).toBe(false);
  await page.enter("Step", "2");
  expect([playground.speed, playground.at, playground.isRunning]).toEqual([4, 2, false]);
  page.show(null);
  await page.wait(20);
  expect(Observer.count).toBe(0);
});

test("partitions, heals, adds nodes, and reopens the user's own cluster", async () => {
  const { page, playground, last } = await openPlayground();
  await page.press("Split the network");
  await page.says("Nodes on one side");
  all("fieldset").at(-1)?.querySelectorAll("input")[2]?.click();
  await page.wait(20);
  await page.press("Split");
  expect(last()).toBe("partition 1 3");
  await page.press("Heal the network");
  expect(last()).toBe("heal");
  await page.press("Add a node");
  expect(last()).toBe("change 1 l4");

  await page.press("Stories");
  await page.press("Election");
  await page.says("Who leads?");
  expect([playground.at, playground.steps.length, location.hash]).toEqual([1, 2, "#story=election"]);
  await page.press("Back to your own cluster, step 8 of 8");
  expect([last(), location.hash]).toEqual(["change 1 l4", ""]);
  await page.press("Stories");
  await page.press("7", "dialog");
  expect([playground.view.nodes.length, location.hash]).toEqual([7, ""]);
});

test("an unreadable or invalid file is reported, and the current story stays", async () => {
  const { page, playground } = await openPlayground();
  const choose = async (text: () => Promise<string>) => {
    await page.press("Stories");
    const field = await page.until(() => all("input").find((input) => input.getAttribute("type") === "file"));
    Object.defineProperty(field, "files", { value: [{ name: "lesson.txt", text }], configurable: true });
    fire(field, "change");
  };
  await choose(() => Promise.reject(new Error("gone")));
  await page.says("Error: lesson.txt cannot be read.");
  await choose(async () => "cluster 1\ndance\n");
  await page.says('Error: lesson.txt:2: there is no command "dance".');
  expect(playground.steps).toHaveLength(4);
  await choose(async () => "# A lesson.\ncluster 1\nrun\n");
  await page.says("A lesson.");
  expect([playground.title, playground.at]).toEqual(["lesson.txt", 1]);
});

test("the URL opens a story, a link or a new cluster, and reports an invalid one", async () => {
  const { playground } = await openPlayground();
  const open = async (hash: string) => {
    location.hash = hash;
    await openUrl(playground);
    return [playground.title, playground.steps.length, playground.problem];
  };
  expect(await open("#story=first-steps")).toEqual(["First steps", 4, undefined]);
  expect(await open("#story=second")).toEqual(["First steps", 4, "there is no story second"]);
  expect(await open("#story=constructor")).toEqual(["First steps", 4, "there is no story constructor"]);
  expect(await open(`#play=${await pack("cluster 1\nrun\n")}`)).toEqual(["From a link", 2, undefined]);
  expect(await open("#play=x")).toEqual([
    "From a link",
    2,
    expect.stringContaining("contains no complete story"),
  ]);
  // This happens when a user navigates back to the start page.
  expect(await open("")).toEqual([undefined, 2, undefined]);
  expect(playground.view.nodes).toHaveLength(5);
});
