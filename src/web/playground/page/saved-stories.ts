// Saves the recent sessions when the page is left, so that they can be opened again in the same tab.

import { readShort, writeShort } from "../story/lines.js";
import { MAX_RECENT, type Playground, type StoryPosition } from "./controller.js";

/** Most recent first. Each session has its own key, so that one that is unreadable or does not fit costs no newer one. */
const KEYS = Array.from({ length: MAX_RECENT }, (_, age) => `playground${age || ""}`);

export function persistStories(playground: Playground): void {
  for (const story of KEYS.flatMap((key) => read(key) ?? []).toReversed()) playground.addRecent(story);
  const save = () => {
    const { unsaved, recent } = playground;
    write(unsaved === undefined ? recent : [unsaved, ...recent]);
  };
  addEventListener("pagehide", save);
  // Phones may close a background page without firing another event.
  document.addEventListener("visibilitychange", save);
}

function write(stories: readonly StoryPosition[]): void {
  try {
    for (const key of KEYS) sessionStorage.removeItem(key);
    for (const [age, key] of KEYS.entries()) {
      const story = stories[age];
      if (story === undefined) return;
      sessionStorage.setItem(key, JSON.stringify([story.title ?? "", story.at, writeShort(story.steps)]));
    }
  } catch {
    // The storage is full or disabled.
  }
}

function read(key: string): StoryPosition | undefined {
  try {
    const saved: unknown = JSON.parse(sessionStorage.getItem(key) ?? "");
    if (!Array.isArray(saved)) return undefined;
    const [title, at, text]: readonly unknown[] = saved;
    if (typeof title !== "string" || typeof at !== "number" || typeof text !== "string") return undefined;
    return { title: title === "" ? undefined : title, at, steps: readShort(text, "the saved session") };
  } catch {
    return undefined;
  }
}
