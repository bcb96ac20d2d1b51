import { expect, test } from "vitest";
import { defineMachine } from "../../../src/database/index.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";
import { standalone } from "../support.js";

const machine = defineMachine({ initial: {}, commands: { ping: { apply: () => "pong" } } });

test("a command does not wait while its node compares the members' clocks again", async () => {
  const { connect, world } = await standalone(machine);
  const clock = new ManualClock();
  const { commands } = connect(clock);
  await commands.ping();
  world.isSurveyHanging = true;
  world.timeMs += 120_000;
  await clock.advance(120_000);
  const response = commands.ping().catch(String);
  await clock.advance(60_000);
  expect(await response).toBe("pong");
});
