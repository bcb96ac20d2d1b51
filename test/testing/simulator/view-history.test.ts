// The simulator can show any state of a run, although it keeps only the changes between them.

import { expect, test } from "vitest";
import { ViewHistory } from "../../../src/testing/simulator/recording.js";
import { viewOf } from "../../../src/testing/simulator/state-view.js";

const MIB = 1024 * 1024;
const linesOf = (view: string): string[] => view.split("\n").sort();

test("every state is rebuilt after later ones have added, changed and removed values", () => {
  const states = [
    undefined,
    { a: 1 },
    { a: 1, b: ["é", ""] },
    { a: 2, b: [""] },
    { a: 2, b: [""] },
    7,
    undefined,
  ];
  const views = states.map((state) => viewOf({ state }));
  const history = new ViewHistory();
  const numbers = views.map((view) => history.record(view) ?? 0);
  expect(numbers.map((number) => linesOf(history.rebuild(number)))).toEqual(views.map(linesOf));
});

test("only changes count against the limit of the history", () => {
  const history = new ViewHistory();
  const large = "x".repeat(4 * MIB);
  const record = (state: string, step: number): number | undefined =>
    history.record(`state\t${state}\nstep\t${step}`);
  const steps = Array.from({ length: 10 }, (_, step) => step);
  expect(steps.map((step) => record(large, step))).not.toContain(undefined);
  expect(steps.map((step) => record(step + large, step))).toContain(undefined);
});
