// Combines every feature of the core with every other feature and every event. See pairs.ts.

import { describe, expect, test } from "vitest";
import { FEATURES } from "./features.js";
import { meetings, playMeeting } from "./pairs.js";
import { Play } from "./play.js";

test.each(Object.entries(FEATURES))("can set up %s", (name, { begin, isActive }) => {
  for (let seed = 0; seed < 5; seed += 1) {
    const play = new Play(seed);
    begin(play);
    expect(isActive(play), `${name}, seed ${seed}\n${play.describe()}`).toBe(true);
    play.heal();
  }
});

describe.each(Object.keys(FEATURES))("a group with %s", (feature) => {
  test("stays safe when combined with other features and events", () => {
    const played = meetings(1 / 12).filter(({ one }) => one === feature);
    for (const meeting of played) playMeeting(meeting);
    expect(new Set([feature, ...played.map(({ other }) => other)])).toEqual(new Set(Object.keys(FEATURES)));
  });
});
