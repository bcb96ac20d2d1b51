// The rules for the files that a crash leaves. They assume that all rules without a crash hold.

import assert from "node:assert/strict";
import { rmSync } from "node:fs";
import type { StateMachine } from "../../raft/runtime/ports.js";
import { type Bench, indexAfter } from "./bench.js";
import { CrashImages, writeImage } from "./crash-images.js";
import { blame, history, otherState, type Rule } from "./rules.js";

export const CRASH_RULES: Readonly<Record<string, Rule>> = {
  async "after a crash during apply, the state matches its index"(bench) {
    const dir = bench.folder();
    const machine = await bench.after(0, dir);
    if (machine.inMemory === true) return;
    const { states } = await history(bench);
    const calls: (() => Promise<unknown>)[] = [];
    for (let count = 0; count < bench.all; count += 2)
      calls.push(() => bench.apply(machine, count, Math.min(count + 2, bench.all)));
    await crashDuring(bench, { machine, dir, calls }, async (crashed) => {
      if (crashed.appliedIndex === 0n) await bench.advance(crashed, indexAfter(0));
      const problem = `after a crash, the state does not match its index ${crashed.appliedIndex}`;
      assert(await bench.has(crashed, ...states), `${problem}: apply must store both in one transaction`);
    });
  },

  async "after a crash during restore, the state is whole or its index is lower"(bench) {
    // A follower that requests a snapshot can get one at the index that it has already.
    for (const index of [indexAfter(bench.all + 1), indexAfter(bench.all)]) {
      const dir = bench.folder();
      const filled = await bench.after(bench.all, dir);
      if (filled.inMemory === true) return;
      const [before, after] = [await bench.stateOf(filled), await otherState(bench, index)];
      const machine = await bench.reopen(filled);
      const advice = "restore must use one transaction, or store the index 0 first and the new index last";
      await crashDuring(
        bench,
        { machine, dir, calls: [() => bench.restore(machine, after)] },
        async (crashed) => {
          if (crashed.appliedIndex < index)
            await bench.restore(crashed, after).catch(blame("restore fails after a crash during restore"));
          const isWhole = await bench.has(crashed, before, after).catch(blame(advice));
          assert(isWhole, `after a crash, the state does not match its index ${index}: ${advice}`);
        },
      );
    }
  },
};

interface Run {
  readonly machine: StateMachine;
  readonly dir: string;
  readonly calls: readonly (() => Promise<unknown>)[];
}

/** Makes the calls, and passes `check` a machine on each image of the folder. */
async function crashDuring(
  bench: Bench,
  { machine, dir, calls }: Run,
  check: (crashed: StateMachine) => Promise<void>,
): Promise<void> {
  const copier = new CrashImages(dir);
  try {
    for (const call of calls) {
      const images = await copier.during(call);
      // It is read before the last image, because a flush may end in between.
      const { durableIndex } = machine;
      assert(
        durableIndex >= 0,
        "durableIndex is missing: it is the last index that the files would have after a crash",
      );
      const last = copier.now();
      for (const image of new Set(last === undefined ? images : [...images, last])) {
        const copy = bench.folder();
        writeImage(image, copy);
        const advice =
          "the machine cannot open its files after a crash. If a lock file names this process, remove it in `open`";
        const crashed = await bench.open(copy).catch(blame(advice));
        const isDurable = image !== last || crashed.appliedIndex >= durableIndex;
        assert(
          isDurable,
          `durableIndex is ahead of the disk: it was ${durableIndex}, and the files were at ${crashed.appliedIndex}`,
        );
        await check(crashed);
        await bench.close(crashed);
        rmSync(copy, { recursive: true });
      }
    }
  } finally {
    copier.close();
  }
}
