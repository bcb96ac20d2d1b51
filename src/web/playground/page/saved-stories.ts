// Saves the last story when the page is left, so that it can be opened again in the same tab.

import { readStory, writeShort } from "../story/lines.js";
import type { Playground, StoryPosition } from "./controller.js";

const KEY = "playground";

export function persistStories(playground: Playground): void {
  const known = read();
  if (known !== undefined) playground.addRecent(known);
  const write = () => {
    const story = playground.unsaved ?? playground.recent[0];
    if (story === undefined) return;
    const { title = "", at, steps } = story;
    try {
      sessionStorage.setItem(KEY, JSON.stringify([title, at, writeShort(steps)]));
    } catch {
      // The storage is full or disabled.
    }
  };
  addEventListener("pagehide", write);
  // Phones may close a background page without firing another event.
  document.addEventListener("visibilitychange", write);
}

function read(): StoryPosition | undefined {
  try {
    const kept: unknown = JSON.parse(sessionStorage.getItem(KEY) ?? "");
    if (!Array.isArray(kept)) return undefined;
    const [title, at, text]: readonly unknown[] = kept;
    if (typeof title !== "string" || typeof at !== "number" || typeof text !== "string") return undefined;
    return { title: title === "" ? undefined : title, at, steps: readStory(text, "the saved session") };
  } catch {
    return undefined;
  }
}
