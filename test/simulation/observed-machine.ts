// The state machine of a node, which tells the invariants what it was given, and what it made of that.

import { maxOf } from "../../src/core/types.js";
import type { StateMachine } from "../../src/node/ports.js";
import type { KvStateMachine } from "../../src/placement/kv/kv-state-machine.js";
import type { Observation, Run } from "./observation.js";
import { digestAt, digestOf } from "./state-digest.js";

export interface MachineObserver {
  readonly observe: (observation: Observation) => void;
  readonly note: (what: string) => void;
}

export function observedMachine(
  run: Run,
  machine: KvStateMachine,
  { observe, note }: MachineObserver,
): StateMachine {
  const stateIs = (): void => {
    const { appliedIndex, revision: head, history, compactedRevision } = machine;
    observe({ type: "stateIs", run, appliedIndex, digest: digestOf(machine) });
    const oldest = maxOf(history.floor, compactedRevision);
    const earlier = oldest + (((appliedIndex + run.id) * 7_919n) % (head - oldest + 1n));
    for (const revision of [head, earlier])
      observe({ type: "revisionIs", run, revision, digest: digestAt(machine, revision) });
  };
  return {
    get appliedIndex() {
      return machine.appliedIndex;
    },
    get durableIndex() {
      return machine.durableIndex;
    },
    apply: async (commands, appliedIndex) => {
      const answers = await machine.apply(commands, appliedIndex);
      for (const [at, { index, term, data }] of commands.entries()) {
        observe({ type: "applied", run, index, term, data, answer: answers[at] ?? new Uint8Array(0) });
      }
      stateIs();
      return answers;
    },
    snapshot: () => machine.snapshot(),
    restore: async (appliedIndex, body) => {
      await machine.restore(appliedIndex, body);
      note(`restored ${appliedIndex}`);
      stateIs();
    },
    spaceChanged: (state) => machine.spaceChanged(state),
    close: () => machine.close(),
  };
}
