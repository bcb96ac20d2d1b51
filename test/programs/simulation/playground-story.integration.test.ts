import { expect, test } from "vitest";
import { MAX_STEPS } from "../../../src/web/playground/session/session.js";
import { howToOpen } from "./playground-story.js";

test("prints the command that opens a story, or the step limit if it is too long", () => {
  const path = "/tmp/seed.txt";
  expect(howToOpen({ steps: MAX_STEPS, likeness: 0.999 }, path)).toBe(
    `playground: npm run playground -- --story ${path} (${MAX_STEPS} steps; in 99 % of them a node has the same role and term as in the simulation)`,
  );
  expect(howToOpen({ steps: MAX_STEPS + 1, likeness: 1 }, path)).toContain(`at most ${MAX_STEPS}`);
});
