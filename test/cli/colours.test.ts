// Colours are used only on terminals that support and allow them.

import { expect, test } from "vitest";
import { type ColourScreen, paintFor } from "../../src/cli/colours.js";

test.each<[string, ColourScreen]>([
  ["a file", {}],
  ["a pipe, regardless of TERM,", { isTTY: false, hasColors: () => true }],
  ["a terminal with NO_COLOR", { isTTY: true, hasColors: () => false }],
  ["a terminal without hasColors()", { isTTY: true }],
])("%s gets plain text", (_, screen) => {
  expect(paintFor(screen)("red", "x")).toBe("x");
});
