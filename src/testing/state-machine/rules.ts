// The rules of a state machine that hold without a crash. Each one names the cause of a failure on the assumption that those before
// it hold.

import assert from "node:assert/strict";
import { isDeepStrictEqual } from "node:util";
import { messageOf } from "../../util/thrown.js";
import { type Bench, chunksOf, indexAfter, type State } from "./bench.js";
import { settlesWithin } from "./real-time.js";

export type Rule = (bench: Bench) => Promise<void>;

const COMPARE = "If equal states can give different snapshots, pass `compare`";
/** A machine may pin its state by letting other calls wait for `release`, so a snapshot waits only this long for them. */
const BLOCKED_MS = 1_000;

export const RULES: Readonly<Record<string, Rule>> = {
  async "the same commands give the same results and state, in any batches"(bench) {
    const { results, states } = await history(bench);
    const [blank, half, whole] = [0, bench.half, bench.all].map((count) => states[count]?.view);
    const changes = !isDeepStrictEqual(blank, half) && !isDeepStrictEqual(half, whole);
    assert(
      changes,
      "each half of the commands must change what a snapshot, or else `compare`, shows of the state",
    );
    const again = await history(bench);
    assert(
      isDeepStrictEqual(again.results, results),
      "apply is not deterministic: the same commands gave other results",
    );
    const isSame = again.states.every(({ view }, count) => isDeepStrictEqual(view, states[count]?.view));
    assert(isSame, `apply is not deterministic: the same commands gave another state. ${COMPARE}`);
    for (const maxResultBytes of [undefined, 1]) {
      const machine = await bench.after(0);
      const batched = await bench.apply(machine, 0, bench.all, maxResultBytes);
      assert(isDeepStrictEqual(batched, results), "one batch gives other results than single commands");
      assert(
        await bench.has(machine, states.at(-1)),
        `one batch gives another state than single commands. ${COMPARE}`,
      );
    }
  },

  async "the state and its index survive close"(bench) {
    let machine = await bench.after(bench.all);
    if (machine.inMemory === true) return;
    for (const index of [indexAfter(bench.all), indexAfter(bench.all + 1)]) {
      if (index > machine.appliedIndex) await bench.advance(machine, index);
      const state = await bench.stateOf(machine);
      machine = await bench.reopen(machine);
      assert(
        machine.appliedIndex > 0n,
        "the machine is at index 0 after close: store its index, or set inMemory if it has no files",
      );
      assert(machine.appliedIndex === index, "apply must store its second argument, also without commands");
      assert(
        await bench.has(machine, state),
        `the index has survived close, but the state has not. ${COMPARE}`,
      );
    }
  },

  async "restore rebuilds the state from a snapshot, in any chunks"(bench) {
    const source = await bench.after(bench.half);
    const state = await bench.stateOf(source);
    const restored = await bench.open();
    await bench.restore(restored, state, chunksOf(state.body, 1));
    const loses = "a part of the state is missing from the snapshot, or restore drops it";
    assert(await bench.has(restored, state), `${loses}. ${COMPARE}`);
    const expected = await bench.apply(source, bench.half, bench.all);
    assert(
      isDeepStrictEqual(await bench.apply(restored, bench.half, bench.all), expected),
      `later results differ: ${loses}`,
    );

    const advice =
      "restore fails if the body has several chunks: read them all, and frame the records, because a chunk can end anywhere";
    await expectRestored(bench, state, chunksOf(state.body), advice);
    if ((restored.reuseRestoreBuffer ?? restored.restoreKeepsNoChunks) !== true) return;
    await expectRestored(
      bench,
      state,
      overwritten(chunksOf(state.body)),
      "restore keeps a chunk, although reuseRestoreBuffer is set",
    );
  },

  async "restore replaces the old state, and stores its index"(bench) {
    const state = await otherState(bench, indexAfter(bench.all + 1));
    const machine = await bench.after(bench.all);
    await bench.restore(machine, state);
    assert(await bench.has(machine, state), "restore keeps a part of the old state: delete all of it");
    if (machine.inMemory === true) return;
    const reopened = await bench.reopen(machine);
    assert(reopened.appliedIndex === state.index, "restore has not stored its index");
    assert(await bench.has(reopened, state), "restore has stored its index, but not the state");
  },

  async "a snapshot keeps its state while apply and restore run"(bench) {
    const later = await bench.stateOf(await bench.after(bench.all));
    for (const call of ["apply", "restore"]) {
      const machine = await bench.after(bench.half);
      const state = await bench.stateOf(machine);
      const snapshot = await machine.snapshot();
      const changing =
        call === "apply" ? bench.apply(machine, bench.half, bench.all) : bench.restore(machine, later);
      await settlesWithin(BLOCKED_MS, changing);
      const advice = `snapshot() must pin the state before it returns, so that ${call} can run until release()`;
      const [body] = await Promise.all([bench.bodyOf(snapshot), changing]).catch(blame(advice));
      assert(snapshot.appliedIndex === state.index, `${advice}: its appliedIndex has changed`);
      await expectRestored(bench, { ...state, body }, chunksOf(body), advice);
    }
  },
};

/** Applies the commands one by one, and returns their results, the state before them and that after each. */
export async function history(bench: Bench): Promise<{ results: Buffer[]; states: State[] }> {
  const machine = await bench.after(0);
  const results: Buffer[] = [];
  const states = [await bench.stateOf(machine)];
  for (let count = 0; count < bench.all; count += 1) {
    results.push(...(await bench.apply(machine, count, count + 1)));
    states.push(await bench.stateOf(machine));
  }
  return { results, states };
}

/** Returns a state at `index` that lacks half of the commands, as if later ones had undone them. */
export async function otherState(bench: Bench, index: bigint): Promise<State> {
  const machine = await bench.after(bench.half);
  await bench.advance(machine, index);
  return bench.stateOf(machine);
}

/** Returns a handler that explains an exception of the machine. A failed assertion has its own explanation. */
export function blame(advice: string): (cause: unknown) => never {
  return (cause) => {
    throw cause instanceof assert.AssertionError
      ? cause
      : new Error(`${advice} (${messageOf(cause)})`, { cause });
  };
}

async function expectRestored(
  bench: Bench,
  state: State,
  chunks: AsyncGenerator<Buffer>,
  advice: string,
): Promise<void> {
  const machine = await bench.open();
  await bench.restore(machine, state, chunks).catch(blame(advice));
  assert(await bench.has(machine, state).catch(blame(advice)), advice);
}

async function* overwritten(chunks: AsyncIterable<Buffer>): AsyncGenerator<Buffer> {
  for await (const chunk of chunks) {
    yield chunk;
    chunk.fill(0);
  }
}
