// Runs two features at once, plus an event. The safety properties of storm-group.ts must hold, and the group must recover.

import { EVENTS } from "./events.js";
import { FEATURES } from "./features.js";
import { Play } from "./play.js";

export interface Meeting {
  readonly one: string;
  readonly other: string;
  readonly event: string;
  readonly seed: number;
}

const ORDERS = ["as sent", "reversed", "twice"] as const;

/** Returns every ordered pair of features, each with a rotating `share` of the events, so every event occurs. */
export function meetings(share: number): readonly Meeting[] {
  const [features, events] = [Object.keys(FEATURES), Object.keys(EVENTS)];
  const every = Math.round(1 / share);
  const pairs = features.flatMap((one) =>
    features.filter((other) => other !== one).map((other) => [one, other] as const),
  );
  return pairs.flatMap(([one, other], pair) =>
    events.flatMap((event, at) => {
      const seed = pair * events.length + at;
      return (pair + at) % every === 0 ? [{ one, other, event, seed }] : [];
    }),
  );
}

/** @throws an error with the violated property and the history that led to it. */
export function playMeeting({ one, other, event, seed }: Meeting): void {
  const play = new Play(seed);
  try {
    FEATURES[one]?.begin(play);
    FEATURES[other]?.begin(play);
    EVENTS[event]?.(play);
    play.useAll();
    play.release(ORDERS[Math.floor(seed / 5) % ORDERS.length] ?? "as sent");
    play.useAll();
    play.tick(2);
    play.hurry();
    play.useAll();
    play.heal();
  } catch (error) {
    const words = error instanceof Error ? error.message : String(error);
    throw new Error(
      `"${one}", "${other}", then "${event}" (seed ${seed}, ${JSON.stringify(play.config)}): ${words}\n${play.describe()}`,
      { cause: error },
    );
  }
}
