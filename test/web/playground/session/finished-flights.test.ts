// Tests how the page shows messages that a step delivers or drops.

import { expect, test } from "vitest";
import { Playground } from "../../../../src/web/playground/page/controller.js";

const BEGINNING = ["cluster 1 2 3", "automatic", "campaign 1"].map((command) => ({ command, comment: "" }));

/** Returns the receiver of each finished message, and whether it arrived. */
function finishedOf({ finished }: Playground): readonly string[] {
  return finished.map(({ flight, hasArrived }) => `${flight.message.to} ${hasArrived ? "arrived" : "lost"}`);
}

test("a message that is delivered reaches its node, and one that is lost does not", () => {
  const playground = new Playground();
  playground.open(BEGINNING, undefined);
  expect(finishedOf(playground)).toEqual([]);
  playground.do("deliver 2");
  expect(finishedOf(playground)).toEqual(["2 arrived"]);
  playground.do("drop 3");
  expect(finishedOf(playground)).toEqual(["3 lost"]);
  playground.do("isolate 1");
  playground.next();
  expect(finishedOf(playground)).toEqual(["1 lost"]);
});

test("stepping back finishes no messages, and stepping forward finishes them again", () => {
  const playground = new Playground();
  playground.open([...BEGINNING, { command: "run", comment: "" }], undefined);
  playground.goTo(3);
  expect(finishedOf(playground)).toEqual([]);
  playground.next();
  expect(finishedOf(playground)).toEqual(["2 arrived", "3 arrived"]);
});
