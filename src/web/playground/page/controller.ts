// The state and actions of the page: the session, playback and the selection. Components only render this state.

import type { NodeId } from "../../../raft/core/index.js";
import { messageOf } from "../../../util/thrown.js";
import { type FinishedFlight, finishedBy } from "../session/finished-flights.js";
import { Session, type Step } from "../session/session.js";
import type { NodeView, WorldView } from "../session/view.js";
import { type Line, readStory, skippedLines } from "../story/lines.js";
import { type Flight, selectorOf } from "../story/wire.js";

/** The length of a tick at normal speed. */
const TICK_MS = 500;
/** How long playback stays on a step, so that the user can read it. */
const READING_MS = 1_800;
export const SPEEDS = [0.25, 0.5, 1, 2, 4] as const;
const MAX_NODES = 7;

export type Choice =
  { readonly kind: "node"; readonly id: NodeId } | { readonly kind: "message"; readonly number: number };

export const MAX_RECENT = 10;

/** It is stored as a comment of the user's first command, so that it is also in links, files and saved sessions. */
const DEPARTURE = "From here on, this is your own run, and the story no longer describes it.";

/** A story and a position in it. */
export interface StoryPosition {
  /** Undefined if the user created the cluster. */
  readonly title: string | undefined;
  readonly steps: readonly Line[];
  readonly at: number;
}

/** A story that was replaced by another one, and can be opened again. */
export interface RecentStory extends StoryPosition {
  readonly number: number;
}

export class Playground {
  #session = new Session();
  /** True if the user ran a command, so the story is not saved anywhere else. */
  #isEdited = false;
  #recentCount = 0;
  #view: WorldView | undefined;
  #timer: ReturnType<typeof setTimeout> | undefined;
  #listeners = new Set<() => void>();
  /** The title of the current story. Undefined if the user created the cluster. */
  title: string | undefined;
  /** The lines of the story's file that are neither commands nor output, each with its location. */
  skipped: readonly string[] = [];
  /** Most recent first. */
  recent: readonly RecentStory[] = [];
  choice: Choice | undefined;
  speed = 1;
  /** Why the last action failed. */
  problem: string | undefined;
  /** The time of the next automatic step, on the animation clock. Messages arrive at that time. */
  nextStepAtMs: number | undefined;
  /** The messages that the last step delivered or lost, unless playback has already animated their flight. */
  finished: readonly FinishedFlight[] = [];

  /** Calls the listener after every change, until the returned function is called. */
  onChange(listener: () => void): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  #changed(): void {
    this.#view = undefined;
    for (const listener of this.#listeners) listener();
  }

  get view(): WorldView {
    this.#view ??= this.#session.view;
    return this.#view;
  }

  get steps(): readonly Step[] {
    return this.#session.steps;
  }

  get at(): number {
    return this.#session.at;
  }

  /** The last comment, which stays on display until the next one. */
  get caption(): string | undefined {
    return this.steps.slice(0, this.at).findLast(({ comment }) => comment !== "")?.comment;
  }

  get isRunning(): boolean {
    return this.#timer !== undefined;
  }

  get isAtEnd(): boolean {
    return this.at === this.steps.length;
  }

  /** The leader. If there are several, the one with the latest term. */
  get leader(): NodeView | undefined {
    return this.view.nodes
      .filter(({ role }) => role === "leader")
      .sort((a, b) => Number(b.term - a.term))
      .at(0);
  }

  /** The current story if it was edited, because closing the page would lose it. */
  get unsaved(): StoryPosition | undefined {
    return this.#isEdited ? this.#present() : undefined;
  }

  #present(): StoryPosition {
    return { title: this.title, steps: [...this.steps], at: this.at };
  }

  /** Adds a story to the list of recent ones. */
  addRecent(story: StoryPosition): void {
    this.#recentCount += 1;
    this.recent = [{ ...story, number: this.#recentCount }, ...this.recent].slice(0, MAX_RECENT);
    this.#changed();
  }

  /** Reopens a recent story. The current story takes its place in the list if it was edited. */
  reopen(story: RecentStory): void {
    this.pause();
    const session = Session.of(story.steps);
    // It leaves the list first, so that the current story does not displace another one.
    this.recent = this.recent.filter((one) => one !== story);
    this.#show(session, story.title, story.at);
    this.#isEdited = true;
    this.#changed();
  }

  /** @throws CommandRefused if the story cannot be played */
  open(lines: readonly Line[], title: string | undefined, at = lines.length): void {
    this.pause();
    this.#show(Session.of(lines), title, at);
    this.#changed();
  }

  /** Opens a file at its first step. @throws if it is not a story, or cannot be played */
  openFile(text: string, name: string): void {
    this.open(readStory(text, name), name, 1);
    this.skipped = skippedLines(text, name);
    this.#changed();
  }

  #show(session: Session, title: string | undefined, at: number): void {
    session.goTo(at);
    const { unsaved } = this;
    this.#session = session;
    this.#isEdited = false;
    if (unsaved !== undefined) this.addRecent(unsaved);
    this.title = title;
    this.choice = undefined;
    this.problem = undefined;
    this.skipped = [];
    this.finished = [];
  }

  /** Shows why an action was refused. */
  refuse(problem: string): void {
    this.problem = problem;
    this.#changed();
  }

  attempt(work: () => void): void {
    try {
      work();
    } catch (error) {
      this.refuse(messageOf(error));
    }
  }

  /**
   * Runs the user's commands. The story branches at the current step, its previous version moves to the recent list, its
   * caption ends, and the nodes switch to automatic mode.
   */
  do(...commands: readonly string[]): void {
    this.problem = undefined;
    const { at, caption } = this;
    const comment = caption === undefined || caption === DEPARTURE ? "" : DEPARTURE;
    const before = this.isAtEnd ? undefined : this.#present();
    const all = this.view.isAutomatic ? commands : ["automatic", ...commands];
    this.attempt(() => {
      const lines = all.map((command, index) => ({ command, comment: index === 0 ? comment : "" }));
      this.#step(() => this.#session.doAll(lines), at + all.length - commands.length);
    });
    if (this.problem !== undefined) this.pause();
    if (this.at > at) {
      this.#isEdited = true;
      if (before !== undefined) this.addRecent(before);
    }
    this.#changed();
  }

  /** The id for a new node. Undefined if the drawing cannot hold any more nodes. */
  get freeId(): NodeId | undefined {
    const ids = new Set(this.view.nodes.map(({ id }) => id));
    return Array.from({ length: MAX_NODES }, (_, at) => BigInt(at + 1)).find((id) => !ids.has(id));
  }

  /** Adds an empty node as a learner. It has the settings of the others, but its own election timeouts. */
  addNode(): void {
    const { leader, freeId } = this;
    if (leader === undefined || freeId === undefined) return;
    const clusterCommand = this.steps.find(({ command }) => command.startsWith("cluster "))?.command ?? "";
    const settings = clusterCommand
      .split(" ")
      .filter((word) => word.includes("=") && !/^(seed|learners)=/.test(word));
    this.do([`node ${freeId} seed=${freeId}`, ...settings].join(" "), `change ${leader.id} l${freeId}`);
  }

  goTo(at: number): void {
    this.pause();
    this.problem = undefined;
    this.#step(() => this.#session.goTo(at));
    this.#changed();
  }

  /** Runs `work`. If it advances exactly one step, records which messages that step delivered or lost. */
  #step(work: () => void, at = this.at): void {
    const { flights } = this.view;
    this.finished = [];
    work();
    this.#view = undefined;
    const command = this.steps[at]?.command;
    const haveFlown = command === "run" && this.nextStepAtMs !== undefined;
    if (this.at === at + 1 && command !== undefined && !haveFlown)
      this.finished = finishedBy(command, flights, this.view);
  }

  /** Advances to the next step. At the end of the story, delivers the next message, or runs one tick if there is none. */
  next(): void {
    if (!this.isAtEnd) {
      this.goTo(this.at + 1);
      return;
    }
    this.pause();
    const flight = this.view.flights.find(({ isHeld }) => !isHeld);
    this.do(flight === undefined ? "run" : this.commandFor("deliver", flight));
  }

  run(): void {
    if (this.isRunning) return;
    this.problem = undefined;
    this.#wait();
    this.#changed();
  }

  pause(): void {
    if (!this.isRunning) return;
    clearTimeout(this.#timer);
    this.#timer = undefined;
    this.nextStepAtMs = undefined;
    this.#changed();
  }

  setSpeed(speed: number): void {
    this.speed = speed;
    if (this.isRunning) this.#wait();
    this.#changed();
  }

  choose(choice: Choice | undefined): void {
    this.choice = choice;
    this.problem = undefined;
    this.#changed();
  }

  #wait(): void {
    const next = this.steps[this.at];
    const isTick = next === undefined || next.command === "run";
    const waitMs = (isTick ? TICK_MS : READING_MS) / this.speed;
    this.nextStepAtMs = isTick ? performance.now() + waitMs : undefined;
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => this.#stepByItself(), waitMs);
  }

  #stepByItself(): void {
    if (this.isAtEnd) {
      this.do("run");
      if (this.problem === undefined) this.#wait();
      return;
    }
    this.#step(() => this.#session.goTo(this.at + 1));
    // Playback stops at the end of the story.
    if (this.isAtEnd) this.pause();
    else this.#wait();
    this.#changed();
  }

  /** Builds a command that applies to exactly this message. */
  commandFor(verb: "deliver" | "drop" | "duplicate" | "hold" | "release", flight: Flight): string {
    const { flights, isAutomatic } = this.view;
    const selector = selectorOf(flights, flight);
    // When the nodes switch to automatic mode, they may first send more messages of the same kind.
    return `${verb} ${selector}${isAutomatic || selector.includes(" nth=") ? "" : " nth=1"}`;
  }
}
