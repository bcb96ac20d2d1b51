// The snapshots and the contents of the awkward machine. They assert how the node writes, reads and releases them.

import type { SnapshotSink } from "../../../../src/raft/runtime/ports/snapshot-store.js";
import type {
  ContentRecord,
  StateContents,
  StateMachineSnapshot,
} from "../../../../src/raft/runtime/ports/state-machine.js";
import { encodeRows } from "./judge.js";
import type { MachineState } from "./machine-state.js";
import type { Run } from "./run.js";

export const PINNED_VIEW = "a pinned view of the state";

export function pinSnapshot(run: Run, { current }: MachineState): StateMachineSnapshot {
  const pin = run.hold(PINNED_VIEW);
  let phase: "pinned" | "writing" | "written" = "pinned";
  return {
    appliedIndex: current.index,
    write: async (sink) => {
      run.called("machine", `write ${current.index}`);
      run.require(
        phase === "pinned" && pin.isHeld(),
        "a snapshot is written at most once, before its release",
      );
      phase = "writing";
      try {
        await writeChunks(run, encodeRows(current.rows), sink);
      } finally {
        phase = "written";
      }
    },
    release: () => {
      run.require(phase !== "writing", "a snapshot is not released while it is written");
      pin.release();
    },
  };
}

/** Either waits for each chunk and reuses its memory, or waits for none. */
async function writeChunks(run: Run, body: Buffer, sink: SnapshotSink): Promise<void> {
  const waits = run.random.chance(0.5);
  const memory = Buffer.alloc(Math.ceil(body.length / run.random.int(1, 5)));
  for (let offset = 0; offset < body.length; offset += memory.length) {
    await run.step("write");
    if (waits) await sink(memory.subarray(0, body.copy(memory, 0, offset)));
    else void sink(body.subarray(offset, offset + memory.length));
  }
}

/** The records are pinned or not, and available at once or later. */
export function listContents(run: Run, state: MachineState): StateContents {
  const listed = state.current;
  const pin = run.random.chance(0.5) ? run.hold(PINNED_VIEW) : undefined;
  function* records(): Generator<ContentRecord> {
    for (const row of listed.rows) {
      run.require(!run.closed.includes("machine"), "no record is read after close");
      if (pin !== undefined) run.require(pin.isHeld(), "no record is read after the release");
      else
        run.require(
          state.current === listed && state.inFlight.size === 0,
          "apply and restore wait for unpinned records",
        );
      yield [row, ""];
    }
  }
  return {
    records: run.random.chance(0.5) ? records() : run.step("contents").then(records),
    ...(pin && { release: pin.release }),
  };
}
