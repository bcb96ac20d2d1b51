// Random storms over whole clusters of RawNodes. STORM_FIRST and STORM_SEEDS choose others.

import { test } from "vitest";
import { expectRecovery } from "./storms.js";

const SEEDS = Number(process.env["STORM_SEEDS"] ?? 100);
const FIRST = Number(process.env["STORM_FIRST"] ?? 1);

test(`${SEEDS} storms break no invariant, and the group recovers from each`, () =>
  expectRecovery(FIRST, SEEDS));

test("a group recovers while a removed node still leads an earlier term", () =>
  expectRecovery(1_033_840_106, 1));
