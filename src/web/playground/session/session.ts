// A session is a list of commands and the current position in it. Going back replays the story from the beginning, which is
// deterministic.

import { messageOf } from "../../../util/thrown.js";
import { Narrator } from "../narration/narrator.js";
import type { Remark } from "../narration/remark.js";
import { parseCommand } from "../story/cases.js";
import type { Line } from "../story/lines.js";
import { Stage } from "../story/stage.js";
import { runVerb } from "../story/verbs.js";
import { nodesOf, Safety, type Violation } from "./safety.js";
import { viewOf, type WorldView } from "./view.js";

/** More steps than a reader needs, but few enough that going back stays fast. */
export const MAX_STEPS = 20_000;

export interface Step extends Line {
  readonly remarks: readonly Remark[];
  /** The command's output in a transcript. */
  readonly output: string;
  readonly violations: readonly Violation[];
}

/** Thrown if a command cannot be played. The message gives the reason. */
export class CommandRefused extends Error {
  override readonly name = "CommandRefused";
}

export class Session {
  readonly #steps: Step[] = [];
  #at = 0;
  #narrator = new Narrator();
  #stage = new Stage(this.#narrator);
  #safety = new Safety();

  /** @throws CommandRefused if the story cannot be played */
  static of(lines: readonly Line[]): Session {
    if (lines.length > MAX_STEPS) throw new CommandRefused(`a story has at most ${MAX_STEPS} steps`);
    const session = new Session();
    for (const { command, comment, place } of lines) {
      try {
        session.do(command, comment);
      } catch (error) {
        if (!(error instanceof CommandRefused) || place === undefined) throw error;
        throw new CommandRefused(`${place}: ${error.message}`);
      }
    }
    return session;
  }

  /** All steps, including those after the current one. */
  get steps(): readonly Step[] {
    return this.#steps;
  }

  /** The number of steps that have been played. */
  get at(): number {
    return this.#at;
  }

  get view(): WorldView {
    return viewOf(this.#stage);
  }

  /** Runs a command at the current position, and discards the steps that followed it. */
  do(command: string, comment = ""): void {
    this.doAll([{ command, comment }]);
  }

  /** Runs all commands or none. If one fails, no steps are discarded. */
  doAll(lines: readonly Line[]): void {
    if (this.#at + lines.length > MAX_STEPS)
      throw new CommandRefused(`a story has at most ${MAX_STEPS} steps: start a new one`);
    const steps = lines.map((line) => this.#play(line));
    this.#steps.splice(this.#at, this.#steps.length, ...steps);
    this.#at += steps.length;
  }

  #play({ command, comment }: Line): Step {
    let output: string;
    try {
      const current = parseCommand(command);
      this.#narrator.begin(current, this.#stage);
      output = runVerb(this.#stage, current);
    } catch (error) {
      // The command may have been partly applied.
      this.#replay(this.#at);
      throw new CommandRefused(messageOf(error));
    }
    const violations = this.#safety.check(nodesOf(this.#stage));
    return { command, comment, remarks: this.#narrator.take(), output, violations };
  }

  /** Moves to the state after `at` steps. */
  goTo(at: number): void {
    const target = Math.max(0, Math.min(at, this.#steps.length));
    if (target < this.#at) this.#replay(target);
    for (const step of this.#steps.slice(this.#at, target)) this.#play(step);
    this.#at = target;
  }

  #replay(target: number): void {
    this.#narrator = new Narrator();
    this.#stage = new Stage(this.#narrator);
    this.#safety = new Safety();
    for (const step of this.#steps.slice(0, target)) this.#play(step);
    this.#at = target;
  }
}
