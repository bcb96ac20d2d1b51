// Opens a new cluster, a story by name, or a story from a link.

import { messageOf } from "../../../util/thrown.js";
import { unpack } from "../session/link.js";
import { readShort, readStory } from "../story/lines.js";
import type { Playground } from "./controller.js";

/** Long timeouts, so that most elections have one candidate. */
const OPTIONS = "heartbeat-tick=2 max-election-tick=30";
/** With this seed, the first election succeeds on the first attempt. */
const FIRST_SEED = 1;
const SEEDS = 10_000;
/** The text of each story, by name. */
declare const STORIES: Readonly<Record<string, string>>;

/** Titles for the stories whose names would not make sense to a beginner. */
const TITLES: Readonly<Record<string, string>> = {
  "prevote-spares-the-leader": "Pre-vote spares the leader",
  "no-prevote-disturbs": "Without pre-vote",
  "asynchronous-appends-aba": "A late response from a disk",
  "probe-and-replicate": "Where logs agree",
  "joint-auto-leave": "Two changes at once",
  "joint-explicit": "Two changes, step by step",
  "joint-survives-leader-change": "A new leader in the middle of a change",
};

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
    playground.open(readShort(await unpack(packed), "the link"), "From a link", at);
    history.replaceState(null, "", `#play=${packed}&at=${at}`);
  } catch (error) {
    playground.refuse(messageOf(error));
  }
}

interface Story {
  readonly title: string;
  /** A summary of what the story teaches. */
  readonly about: string;
  readonly text: string;
}

/** The library of stories. The build embeds them from test/raft/scenarios. */
export function storyOf(name: string): Story | undefined {
  const text = Object.hasOwn(STORIES, name) ? STORIES[name] : undefined;
  if (text === undefined) return undefined;
  return { title: titleOf(name), about: aboutOf(text), text };
}

function titleOf(name: string): string {
  return TITLES[name] ?? `${name.charAt(0).toUpperCase()}${name.slice(1).replaceAll("-", " ")}`;
}

/** Returns the comment at the beginning of a story. */
function aboutOf(text: string): string {
  const [comment = ""] = /^(#.*\n)*/.exec(text) ?? [];
  return comment.replaceAll(/^# ?/gm, "").replaceAll("\n", " ").trim();
}
