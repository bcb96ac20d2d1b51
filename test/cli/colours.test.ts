// Colours are used only on terminals that support and allow them.

import { expect, test } from "vitest";
import { type ColourScreen, paintFor } from "../../src/cli/colours.js";

test("each colour has its own code and is reset after the text", () => {
  const paint = paintFor({ isTTY: true, hasColors: () => true });
  const painted = (["red", "green", "yellow", "dim", "bold"] as const).map((colour) => paint(colour, "x"));
  expect(painted).toEqual([31, 32, 33, 2, 1].map((code) => `\u001b[${code}mx\u001b[0m`));
});

test.each<[string, ColourScreen]>([
  ["a file", {}],
  ["a pipe, regardless of TERM,", { isTTY: false, hasColors: () => true }],
  ["a terminal with NO_COLOR", { isTTY: true, hasColors: () => false }],
  ["a terminal without hasColors()", { isTTY: true }],
])("%s gets plain text", (_, screen) => {
  expect(paintFor(screen)("red", "x")).toBe("x");
});
