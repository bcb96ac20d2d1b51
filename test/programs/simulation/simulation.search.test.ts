// Tests that invariants hold under simulated faults, that runs are deterministic, and that violations are detected.

import { readFileSync, rmSync } from "node:fs";
import { expect, test, vi } from "vitest";
import { Session } from "../../../src/web/playground/session/session.js";
import { readStory } from "../../../src/web/playground/story/lines.js";
import { builtSimulator, expectInvariantsHold } from "./built-simulator.js";
import { oncePerSeed } from "./once-per-seed.js";

/** The large seeds once found a bug. `npm run simulate` searches further. */
const SEEDS = [
  ...Array.from({ length: 20 }, (_, at) => at + 1),
  150,
  342,
  506,
  102_266,
  102_186_356,
  831_810_045,
];

const simulator = builtSimulator();
const firstRunOf = oncePerSeed((seed) => expectInvariantsHold(simulator(), seed));

test.each(SEEDS)(
  "seed %i violates no safety property, and recovers once its faults are healed",
  async (seed) => {
    await firstRunOf(seed);
  },
);

test.each([
  ["missed initial states", [1, 2]],
  ["other initial members", [1, 2]],
  ["moving replicas", [1, 2]],
  ["splitting groups", [1, 2]],
  ["restored backups", [1, 2]],
  ["fast failovers", [1]],
  ["fetched states", [1]],
  ["sleeping groups", [2]],
  ["late responses", [1]],
  ["only fullDisk", [7_210]],
])("a group violates no safety property with %s", async (theme, seeds) => {
  for (const seed of seeds) await expectInvariantsHold(simulator(), seed, theme);
});

test("the seed determines the trace", async () => {
  const first = await firstRunOf(4);
  const again = await expectInvariantsHold(simulator(), 4);
  const other = await firstRunOf(3);
  expect([again.traceHash, again.traceLines]).toEqual([first.traceHash, first.traceLines]);
  expect(other.traceHash).not.toBe(first.traceHash);
});

test("a violation is reported with the last events and a command that reproduces it", async () => {
  const log = vi.spyOn(console, "log").mockImplementation(() => {});
  const linesOf = async (args: readonly string[]): Promise<string> => {
    log.mockClear();
    expect(await simulator().main(args)).toBe(1);
    return log.mock.calls.map(([line]) => String(line)).join("\n");
  };
  try {
    const search = ["--seeds", "10", "--first", "--quiet", "--theme", "lying disks"];
    const output = await linesOf([...search, "--tail", "30"]);
    const replay =
      /^replay: npm run simulate -- --seed (\d+) --theme "lying disks"$/m.exec(output)?.[1] ?? "";
    expect(output).toMatch(/^violated: [^:]+: ./m);
    const events = output.split("\n").filter((line) => /^ +\d+\.\d{3} {2}\S+ +\S/.test(line));
    expect(events).toHaveLength(30);
    expect(events.filter((line) => line.includes("VIOLATED"))).not.toHaveLength(0);
    const again = await linesOf(["--seed", replay, "--theme", "lying disks", "--tail", "30"]);
    const withoutTimes = (lines: string): string => lines.slice(0, lines.indexOf("replay: "));
    expect(withoutTimes(again)).toBe(withoutTimes(output));

    const path = /^playground: npm run playground -- --story (\S+)/m.exec(output)?.[1] ?? "";
    const story = Session.of(readStory(readFileSync(path, "utf8"), path));
    expect(story.steps[0]?.comment).toContain(`Seed ${replay} of the simulator`);
    expect(story.steps.flatMap(({ remarks }) => remarks).map(({ words }) => words)).toContainEqual(
      expect.stringContaining("{Node} leads term 2"),
    );
    rmSync(path);
  } finally {
    log.mockRestore();
  }
});
