// The library of stories. The build embeds them from test/raft/scenarios.

/** The text of each story, by name. */
declare const STORIES: Readonly<Record<string, string>>;

export interface Story {
  readonly title: string;
  /** A summary of what the story teaches. */
  readonly about: string;
  readonly text: string;
}

export function storyOf(name: string): Story | undefined {
  const text = Object.hasOwn(STORIES, name) ? STORIES[name] : undefined;
  if (text === undefined) return undefined;
  return { title: titleOf(name), about: aboutOf(text), text };
}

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

function titleOf(name: string): string {
  return TITLES[name] ?? `${name.charAt(0).toUpperCase()}${name.slice(1).replaceAll("-", " ")}`;
}

/** Returns the comment at the beginning of a story. */
function aboutOf(text: string): string {
  const [comment = ""] = /^(#.*\n)*/.exec(text) ?? [];
  return comment.replaceAll(/^# ?/gm, "").replaceAll("\n", " ").trim();
}
