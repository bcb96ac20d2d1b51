// Opens a new cluster, a story by name, or a story from a link.

import { messageOf } from "../../../util/thrown.js";
import { unpack } from "../session/link.js";
import { readStory } from "../story/lines.js";
import type { Playground } from "./controller.js";
import { storyOf } from "./library.js";

/** Long timeouts, so that most elections have one candidate. */
const OPTIONS = "heartbeat-tick=2 max-election-tick=30";
/** With this seed, the first election succeeds on the first attempt. */
const FIRST_SEED = 1;
const SEEDS = 10_000;

export function openNew(
  playground: Playground,
  size: number,
  seed = Math.floor(Math.random() * SEEDS),
): void {
  const ids = Array.from({ length: size }, (_, at) => at + 1);
  const lines = [`cluster ${ids.join(" ")} seed=${seed} ${OPTIONS}`, "automatic"];
  playground.open(
    lines.map((command) => ({ command, comment: "" })),
    undefined,
  );
  clearUrl();
}

/** Clears the URL fragment. Call it when the current story has no URL, so that the previous story's URL does not remain. */
export function clearUrl(): void {
  history.replaceState(null, "", location.pathname + location.search);
}

/** Opens a story at its first step, ready to be played. */
export function openStory(playground: Playground, name: string): void {
  const story = storyOf(name);
  if (story === undefined) {
    playground.refuse(`there is no story ${name}`);
    return;
  }
  playground.open(readStory(story.text, name), story.title, 1);
  history.replaceState(null, "", `#story=${name}`);
}

/**
 * Opens `#story=NAME` or `#play=PACKED&at=STEP`. An empty fragment, as after going back, opens a new cluster. If the story cannot be
 * opened, the current one stays.
 */
export async function openUrl(playground: Playground): Promise<void> {
  const { hash } = location;
  const fields = new URLSearchParams(hash.slice(1));
  const [story, packed] = [fields.get("story"), fields.get("play")];
  if (playground.steps.length === 0 || hash === "") openNew(playground, 5, FIRST_SEED);
  if (story !== null) openStory(playground, story);
  else if (packed !== null) await openPacked(playground, packed, fields.get("at") ?? "");
}

async function openPacked(playground: Playground, packed: string, step: string): Promise<void> {
  const at = /^\d+$/.test(step) ? Number(step) : 1;
  try {
    playground.open(readStory(await unpack(packed), "the link"), "From a link", at);
    history.replaceState(null, "", `#play=${packed}&at=${at}`);
  } catch (error) {
    playground.refuse(messageOf(error));
  }
}
