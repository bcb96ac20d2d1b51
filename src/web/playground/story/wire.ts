// Holds the messages in flight. They move only when a command moves them.

import { type Message, MessageType } from "../../../raft/core/index.js";

export interface Flight {
  /** Counts up from 1 in the order of sending. */
  readonly number: number;
  readonly message: Message;
  readonly sentAtTick: number;
  /** If true, the message is delivered only by a command that selects it explicitly. */
  readonly isHeld: boolean;
}

/** Far more than a viewer can follow. Stories arrive in links from unknown authors, and must not exhaust the browser's memory. */
const MAX_FLIGHTS = 100_000;

export class Wire {
  #flights: readonly Flight[] = [];
  #sent = 0;

  /** In the order of sending. */
  get flights(): readonly Flight[] {
    return this.#flights;
  }

  /** @throws if too many messages are in flight */
  send(messages: readonly Message[], sentAtTick: number): void {
    if (this.#flights.length + messages.length > MAX_FLIGHTS) {
      throw new Error(`at most ${MAX_FLIGHTS} messages can be in flight`);
    }
    const flights = messages.map((message) => {
      this.#sent += 1;
      return { number: this.#sent, message, sentAtTick, isHeld: false };
    });
    this.#flights = [...this.#flights, ...flights];
  }

  /** Removes the selected messages and returns them. */
  take(isChosen: (flight: Flight) => boolean): readonly Flight[] {
    const taken = new Set(this.#flights.filter(isChosen));
    if (taken.size > 0) this.#flights = this.#flights.filter((flight) => !taken.has(flight));
    return [...taken];
  }

  hold(isChosen: (flight: Flight) => boolean, isHeld: boolean): void {
    this.#flights = this.#flights.map((flight) => (isChosen(flight) ? { ...flight, isHeld } : flight));
  }
}

/** Returns the command arguments that select exactly this message, as in `deliver 2 from=1 type=MsgAppend nth=2`. */
export function selectorOf(flights: readonly Flight[], { number, message }: Flight): string {
  const { from, to, msgType } = message;
  const alike = flights.filter(
    ({ message: other }) => other.from === from && other.to === to && other.msgType === msgType,
  );
  const nth = alike.findIndex((flight) => flight.number === number) + 1;
  return `${to} from=${from} type=${MessageType[msgType]}${alike.length > 1 ? ` nth=${nth}` : ""}`;
}
