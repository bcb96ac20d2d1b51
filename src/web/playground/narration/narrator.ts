// Observes a stage and describes its events in plain words.

import type { LogIndex, Message, RawNode, StepOutcome, Term, TraceEvent } from "../../../raft/core/index.js";
import { Arguments } from "../story/arguments.js";
import type { DatadrivenCase } from "../story/cases.js";
import { text } from "../story/render.js";
import type { Stage, StageObserver } from "../story/stage.js";
import { explainCommand } from "./commands.js";
import { explainDecision, explainRefusal } from "./decisions.js";
import { explainArrival } from "./messages.js";
import { merged, quoted, type Remark } from "./remark.js";

/** Descriptions of commands that affect messages in a way that their arrival does not show. */
const CHOSEN: Readonly<Record<string, readonly [one: string, several: string]>> = {
  hold: ["A message is delayed.", "messages are delayed."],
  release: ["A message is released.", "messages are released."],
  duplicate: ["A message is duplicated.", "messages are duplicated."],
};

export class Narrator implements StageObserver {
  #command = "";
  /** The term of the last message's receiver, before it handled the message. */
  #termBefore: Term = 0n;
  #remarks: Remark[] = [];

  /** Starts collecting remarks for a command that is about to run on the stage. */
  begin({ command, args }: Pick<DatadrivenCase, "command" | "args">, stage: Stage): void {
    this.#command = command;
    const words = explainCommand(command, new Arguments(args), stage);
    this.#remarks = words === undefined ? [] : [{ nodes: [], words, weight: "plain" }];
  }

  decided(node: RawNode, event: TraceEvent, cause: Message | undefined): void {
    const context = { command: this.#command, cause, termBefore: this.#termBefore };
    this.#remarks.push(explainDecision(node, event, context));
  }

  arrived(message: Message, receiver: RawNode | undefined): void {
    if (receiver !== undefined) this.#termBefore = receiver.raft.term;
    this.#remarks.push(explainArrival(message, receiver));
  }

  responded({ id, raft }: RawNode, outcome: StepOutcome): void {
    if (!outcome.accepted) {
      // A refused campaign or target is already explained by the node's trace event. For a proposal, the two remarks are
      // identical and get merged.
      if (this.#command !== "campaign" && outcome.reason !== "notAVoter")
        this.#remarks.push(explainRefusal(id, outcome.reason));
      return;
    }
    if (outcome.appended === undefined) return;
    const isAlone = raft.tracker.ids().length === 1;
    const words = `{Node} appends it to its log as entry ${outcome.appended.index}${isAlone ? "" : ", and sends it to the others"}.`;
    this.#remarks.push({ nodes: [id], words, weight: "plain" });
  }

  chose(count: number): void {
    const words = explainChoice(this.#command, count);
    if (words !== undefined) this.#remarks.push({ nodes: [], words, weight: "plain" });
  }

  mayRead({ id }: RawNode, context: Uint8Array, index: LogIndex): void {
    const words = `{Node} may serve the read ${quoted(text(context))} when it has applied entry ${index}: nothing newer was committed before the request.`;
    this.#remarks.push({ nodes: [id], words, weight: "important" });
  }

  /** Returns the command's remarks. Details are included only if there is nothing else, and never for the `run` command. */
  take(): readonly Remark[] {
    const remarks = this.#remarks;
    const notable = remarks.filter(({ weight }) => weight !== "detail");
    return merged(notable.length > 0 || this.#command === "run" ? notable : remarks);
  }
}

/**
 * Commands whose effects speak for themselves have no description.
 * @param count the number of messages that the command selected
 */
function explainChoice(command: string, count: number): string | undefined {
  if (count === 0) return "There is no such message in flight.";
  const words = CHOSEN[command];
  return words && (count === 1 ? words[0] : `${count} ${words[1]}`);
}
