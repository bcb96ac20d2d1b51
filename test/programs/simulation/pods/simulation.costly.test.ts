// Runs some seeds of the simulated pods. `npm run simulate -- --theme pods` searches further.

import { expect, test } from "vitest";
import { simulatePods } from "./simulation.js";

test.each([1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12])(
  "pods keep one cluster under the faults of seed %i",
  async (seed) => {
    const { violation, lines } = await simulatePods(seed);
    expect(violation, lines.join("\n")).toBeUndefined();
  },
);
