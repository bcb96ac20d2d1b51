// When the waits of a node with `addresses` become warnings.

import { expect, test } from "vitest";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { WAITS } from "../../../src/server/discovery/advice.js";
import type { Wait } from "../../../src/server/discovery/ports.js";
import { WaitLog } from "../../../src/server/discovery/wait-log.js";

const ELECTION_MS = 1_000;

/** Reports one wait per election timeout, and returns the timeouts at which the log has warned. */
function warningsOf(waits: readonly (Wait | undefined)[]): number[] {
  const warned: number[] = [];
  let round = 0;
  const log = new WaitLog(
    { electionTimeoutMs: ELECTION_MS, internals: { reportWaiting: () => {} } },
    { nowMs: () => round * ELECTION_MS },
    { ...SILENT, warn: () => void warned.push(round) },
  );
  for (; round < waits.length; round += 1) log.report(waits[round]);
  return warned;
}

function repeated(count: number, ...waits: readonly (Wait | undefined)[]): (Wait | undefined)[] {
  return Array.from({ length: count }, () => waits).flat();
}

const refused = WAITS.afterRefusal("h:1", "promoted", new Error("it lags"));

test.each([
  ["never gets a state", repeated(130, WAITS.forSnapshot())],
  ["never catches up", repeated(130, WAITS.toCatchUp())],
  ["falls behind again whenever it asks for its vote", repeated(65, WAITS.toCatchUp(), refused)],
])("a learner that %s warns repeatedly", (_, waits) => {
  expect(warningsOf(waits)).toEqual([60, 120]);
});

test("a learner that catches up within 60 election timeouts does not warn", () => {
  expect(warningsOf([...repeated(59, WAITS.toCatchUp()), ...repeated(100, undefined)])).toEqual([]);
});
