// Runs one seed of the simulated database. `npm run simulate -- --theme databases` searches further.

import { expect, test } from "vitest";
import { simulateDatabase } from "./simulation.js";

test("the commands of a database are serializable under faults", async () => {
  const { violation, lines } = await simulateDatabase(1);
  expect(violation, lines.join("\n")).toBeUndefined();
});
