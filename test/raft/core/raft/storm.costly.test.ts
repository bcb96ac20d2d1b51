// A few random storms over whole clusters of RawNodes; storm.search.test.ts has more.

import { test } from "vitest";
import { expectRecovery } from "./storms.js";

const SEEDS = Number(process.env["STORM_SEEDS"] ?? 20);

test(`${SEEDS} storms break no invariant, and the group recovers from each`, () => expectRecovery(1, SEEDS));
