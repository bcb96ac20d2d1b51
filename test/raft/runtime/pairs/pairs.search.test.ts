// Runs every pair of runtime features together with an event. The guarantees to callers must hold, and the group must recover.

import { describe, expect, test } from "vitest";
import { EVENTS } from "./events.js";
import { FEATURES } from "./features.js";
import { Play } from "./play.js";

test.each(Object.entries(FEATURES))("sets up %s", async (name, { begin, isInProgress }) => {
  const play = await Play.begin(1);
  await begin(play);
  expect(isInProgress(play), `${name}\n${play.describe()}`).toBe(true);
  expect(await play.check(), name).toEqual([]);
  await play.group.stop();
});

const features = Object.entries(FEATURES);
const events = Object.entries(EVENTS);

// A feature in progress can keep an event from reaching its critical moment.
test.each(events)("no safety property is violated when only %s", async (_, happen) => {
  for (const seed of [0, 1, 2]) {
    const play = await Play.begin(seed);
    await happen(play);
    await play.useAll();
    expect(await play.check(), `seed ${seed}`).toEqual([]);
    await play.group.stop();
  }
});

describe.each(features)("pairs with %s", (one, first) => {
  test("no other feature and no event violates a safety property", async () => {
    const row = features.findIndex(([name]) => name === one);
    for (const [column, [other, second]] of features.entries()) {
      // Each row and each column starts with a different event.
      const seed = row * 5 + column;
      const [event, happen] = events[seed % events.length] ?? ["nothing", async () => {}];
      const play = await Play.begin(seed);
      await first.begin(play);
      if (second !== first) await second.begin(play);
      await happen(play);
      await play.useAll();
      await play.release(seed % 2 === 1);
      await play.useAll();
      await play.unblock();
      await play.useAll();
      const because = `"${one}", "${other}", then "${event}" (seed ${seed}), outcomes ${JSON.stringify([...play.callers.outcomes])}`;
      expect(await play.check(), because).toEqual([]);
      await play.group.stop();
    }
  });
});
