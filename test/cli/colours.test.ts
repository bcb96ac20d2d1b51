// Colours are for terminals that have them and want them.

import { expect, test } from "vitest";
import { type ColourScreen, paintFor } from "../../src/cli/colours.js";

test("each colour has its code, and ends with its text", () => {
  const paint = paintFor({ isTTY: true, hasColors: () => true });
  const painted = (["red", "green", "yellow", "dim", "bold"] as const).map((colour) => paint(colour, "x"));
  expect(painted).toEqual([31, 32, 33, 2, 1].map((code) => `\u001b[${code}mx\u001b[0m`));
});

test.each<[string, ColourScreen]>([
  ["a file", {}],
  ["a pipe, whatever TERM says", { isTTY: false, hasColors: () => true }],
  ["a terminal with NO_COLOR", { isTTY: true, hasColors: () => false }],
  ["a terminal that does not say what it has", { isTTY: true }],
])("%s gets the text as it is", (_, screen) => {
  expect(paintFor(screen)("red", "x")).toBe("x");
});
