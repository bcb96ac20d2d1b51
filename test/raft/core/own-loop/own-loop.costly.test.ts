// Bare RawNodes under every order of steps that the manual allows, and then with one mistake.

import { AssertionError } from "node:assert";
import { expect, test } from "vitest";
import { InvariantViolation, MessageInvalid, StorageError } from "../../../../src/raft/core/index.js";
import { CrashingDisk, PlainDisk } from "./disks.js";
import { MISTAKES } from "./mistakes.js";
import { IDS, Model, seeds } from "./model.js";

function play(model: Model, events: (model: Model) => void): void {
  try {
    events(model);
  } catch (cause) {
    throw new Error(`OWN_LOOP_FIRST=${model.seed} OWN_LOOP_SEEDS=1 repeats this: ${cause}`, { cause });
  }
}

test.each([
  { what: "report the applied index to their storage, and crash", Disk: CrashingDisk },
  { what: "only keep their storage's snapshot up to date", Disk: PlainDisk },
])("correct loops that $what have equal replicas and no error", ({ Disk }) => {
  const seen: string[] = [];
  for (const seed of seeds(60)) {
    play(
      new Model(
        seed,
        IDS.map(() => new Disk()),
      ),
      (model) => {
        model.run(4_000);
        model.heal();
        seen.push(...model.seen);
      },
    );
  }
  expect(seen).toContain("overtaken changes");
});

function isRefusal(error: unknown): boolean {
  if (error instanceof TypeError) return error.message.includes(" must be ");
  return [InvariantViolation, MessageInvalid, StorageError].some((type) => error instanceof type);
}

/** The seeds up to this one run by default. None of them needs `isKnownLimit`. */
const MISTAKE_SEEDS = 12;

/** The mistakes that the core cannot always see, as docs/reference/core.md#refusals-and-errors lists them. */
function isKnownLimit(error: unknown, { seed, seen, loops }: Model): boolean {
  if (seed <= MISTAKE_SEEDS || !(error instanceof AssertionError)) return false;
  const hasGap = loops.some(({ disk, saved }) => disk.storage.firstIndex() > saved + 1n);
  return seen.has("overlap") || (hasGap && error.message.includes("the nodes stay at"));
}

test.each(Object.entries(MISTAKES))("a loop that %s gets an error or equal replicas", (_, mistake) => {
  let made = 0;
  for (const seed of seeds(MISTAKE_SEEDS)) {
    play(
      new Model(
        seed,
        IDS.map(() => new CrashingDisk()),
      ),
      (model) => {
        model.run(300);
        try {
          let tries = 3_000;
          for (; tries > 0 && !mistake(model.random.pick(model.loops), model); tries -= 1) model.run(1);
          model.run(600);
          model.heal();
          if (tries > 0) made += 1;
        } catch (error) {
          if (!isRefusal(error) && !isKnownLimit(error, model)) throw error;
          made += 1;
        }
      },
    );
  }
  expect(made).toBeGreaterThan(0);
});
