// After any sequence of user actions, the page still works, no safety property is violated, and the story can be replayed.

import { expect, test } from "vitest";
import { CommandRefused, Session } from "../../../../src/web/playground/session/session.js";
import { randomIntOf } from "../../../../src/web/playground/story/arguments.js";
import { skippedLines, writeTranscript } from "../../../../src/web/playground/story/lines.js";
import { selectorOf } from "../../../../src/web/playground/story/wire.js";

const STEPS = 150;

/** Returns a random command that the page offers, or one close to it. */
function anything(session: Session, draw: (min: number, max: number) => number): string {
  const { nodes, flights } = session.view;
  const pick = <T>(from: readonly T[]): T | undefined => from[draw(0, from.length)];
  const id = pick(nodes)?.id;
  const leader = nodes.find(({ role }) => role === "leader")?.id ?? id;
  const flight = pick(flights);
  const applied = nodes.find((node) => node.id === id)?.applied;
  const others = [
    "run",
    "run ticks=7",
    "run ticks=20",
    "heal",
    "stabilize quiet",
    `propose ${leader} w${session.at}`,
    `read ${id} r${session.at}`,
    `campaign ${id}`,
    `tick ${id}`,
    `crash ${id}`,
    `restart ${id}`,
    `disk ${id} slow`,
    `disk ${id} instant`,
    `sync ${id}`,
    `isolate ${id}`,
    `partition ${id} ${leader}`,
    `transfer ${leader} to=${id}`,
    `request-snapshot ${id}`,
    `change ${leader} l${id}`,
    `change ${leader} v${id}`,
    `change ${leader} r${id}`,
    `change ${leader}`,
    `node ${nodes.length + 1}`,
    `compact ${id} up-to=${applied}`,
  ];
  if (flight === undefined || draw(0, 3) > 0) return pick(others) ?? "run";
  return `${pick(["deliver", "deliver", "drop", "duplicate", "hold", "release"])} ${selectorOf(flights, flight)}`;
}

test.each([1, 34, 84])("random actions are safe and replayable (seed %i)", (seed) => {
  const draw = randomIntOf(seed);
  const session = new Session();
  session.do(`cluster 1 2 3 seed=${seed} max-election-tick=30`);
  session.do("automatic");
  const refusals = new Set<string>();
  for (let step = 0; step < STEPS; step += 1) {
    const command = anything(session, draw);
    try {
      session.do(command);
    } catch (error) {
      if (!(error instanceof CommandRefused)) throw error;
      refusals.add(`${error.message}  (${command})`);
    }
  }
  expect([...refusals].filter((why) => !/is down|already exists/.test(why))).toEqual([]);
  expect(session.steps.flatMap(({ violations }) => violations)).toEqual([]);
  expect(skippedLines(writeTranscript(session.steps), "saved")).toEqual([]);
  expect(Session.of(session.steps).steps).toEqual(session.steps);
});
