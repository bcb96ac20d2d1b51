// Wraps a node's state machine, and reports its inputs, results and state to the invariants.

import { maxOf } from "../../../src/raft/core/types.js";
import type { HookedMachine } from "../../../src/raft/runtime/ports/machine-hooks.js";
import type { Command } from "../../../src/raft/runtime/ports/state-machine.js";
import type { KvStateMachine } from "../../../src/store/kv/kv-state-machine.js";
import { tookEffect } from "./effects.js";
import type { Observation, Run } from "./observation.js";
import { digestAt, digestOf } from "./state-digest.js";

export interface MachineObserver {
  readonly observe: (observation: Observation) => void;
  readonly note: (what: string) => void;
  /** May return work to run after all earlier commands are applied, and before this one is. */
  readonly beforeCommand: (command: Command) => (() => Promise<void>) | undefined;
}

export function observedMachine(
  run: Run,
  machine: KvStateMachine,
  { observe, note, beforeCommand }: MachineObserver,
): HookedMachine {
  const stateIs = (): void => {
    const { appliedIndex, revision: head, history, compactedRevision } = machine;
    const keys = digestAt(machine, head);
    observe({ type: "stateIs", run, appliedIndex, digest: digestOf(machine, keys) });
    observe({ type: "revisionIs", run, revision: head, digest: keys });
    const oldest = maxOf(history.floor, compactedRevision);
    const earlier = oldest + (((appliedIndex + run.id) * 7_919n) % (head - oldest + 1n));
    observe({ type: "revisionIs", run, revision: earlier, digest: digestAt(machine, earlier) });
  };
  const apply = async (
    commands: readonly Command[],
    appliedIndex: bigint,
    all: Uint8Array[],
  ): Promise<void> => {
    const results = await machine.apply(commands, appliedIndex);
    all.push(...results);
    for (const [at, { index, term, data }] of commands.entries()) {
      observe({ type: "applied", run, index, term, data, result: results[at] ?? new Uint8Array(0) });
    }
    stateIs();
  };
  return {
    get appliedIndex() {
      return machine.appliedIndex;
    },
    get durableIndex() {
      return machine.durableIndex;
    },
    apply: async (commands, appliedIndex) => {
      const results: Uint8Array[] = [];
      for (const [at, command] of commands.entries()) {
        const { index } = command;
        const work = beforeCommand(command);
        if (work === undefined) continue;
        if (index - 1n > machine.appliedIndex)
          await apply(commands.slice(results.length, at), index - 1n, results);
        await work();
      }
      await apply(commands.slice(results.length), appliedIndex, results);
      return results;
    },
    contents: () => machine.contents(),
    snapshot: () => machine.snapshot(),
    restore: async (appliedIndex, body) => {
      await machine.restore(appliedIndex, body);
      note(`restored ${appliedIndex}`);
      tookEffect("restored state");
      observe({ type: "installed", run, machine });
      stateIs();
    },
    bodyAfterJump: (body, index) => machine.bodyAfterJump(body, index),
    spaceChanged: (state) => machine.spaceChanged(state),
    watchStateFailure: (listener) => machine.watchStateFailure(listener),
    close: () => machine.close(),
  };
}
