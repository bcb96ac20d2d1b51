// Saves the recent sessions when the page is left, so that they can be opened again in the same tab.

import { readStory, writeShort } from "../story/lines.js";
import { MAX_RECENT, type Playground, type StoryPosition } from "./controller.js";

const KEY = "playground";

export function persistStories(playground: Playground): void {
  for (const story of readSaved().toReversed()) playground.addRecent(story);
  const write = () => {
    const { unsaved, recent } = playground;
    const stories = unsaved === undefined ? recent : [unsaved, ...recent].slice(0, MAX_RECENT);
    const saved = stories.map(({ title = "", at, steps }) => [title, at, writeShort(steps)]);
    try {
      sessionStorage.setItem(KEY, JSON.stringify(saved));
    } catch {
      // The storage is full or disabled.
    }
  };
  addEventListener("pagehide", write);
  // Phones may close a background page without firing another event.
  document.addEventListener("visibilitychange", write);
}

/** Returns the most recent session first. */
function readSaved(): readonly StoryPosition[] {
  try {
    const saved: unknown = JSON.parse(sessionStorage.getItem(KEY) ?? "");
    return Array.isArray(saved) ? saved.flatMap((story: unknown) => positionOf(story) ?? []) : [];
  } catch {
    return [];
  }
}

function positionOf(saved: unknown): StoryPosition | undefined {
  if (!Array.isArray(saved)) return undefined;
  const [title, at, text]: readonly unknown[] = saved;
  if (typeof title !== "string" || typeof at !== "number" || typeof text !== "string") return undefined;
  return { title: title === "" ? undefined : title, at, steps: readStory(text, "the saved session") };
}
