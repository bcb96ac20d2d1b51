// Runs a typed machine without Raft: each write is applied at once, and tests decide what happens to its response.

import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { onTestFinished } from "vitest";
import type { MachineTypes } from "../../src/machine/definition.js";
import { createReplica, type Machine, openMachine, type ReplicaPort } from "../../src/machine/index.js";
import { SILENT } from "../../src/node/options.js";
import type { Clock, Logger, StateMachine } from "../../src/node/ports.js";

export function temporaryFolder(): string {
  const dir = mkdtempSync(join(tmpdir(), "raft-node-machine-"));
  onTestFinished(() => rmSync(dir, { recursive: true, force: true }));
  return dir;
}

/** Time jumps to each timer as soon as it is set. */
function jumpingClock(): Clock {
  let nowMs = 0;
  return {
    nowMs: () => nowMs,
    after: (delayMs, run) => {
      nowMs += delayMs;
      queueMicrotask(run);
      return () => {};
    },
    every: () => () => {},
    soon: queueMicrotask,
  };
}

export async function applyEntry(stateMachine: StateMachine, data: Uint8Array) {
  const index = stateMachine.appliedIndex + 1n;
  const [result = new Uint8Array()] = await stateMachine.apply([{ index, term: 1n, data }], index);
  return { result, index };
}

let sessions = 0;

export async function standalone<Types extends MachineTypes>(
  machine: Machine<Types>,
  { dir, logger = SILENT }: { dir?: string | undefined; logger?: Logger } = {},
) {
  const stateMachine = await openMachine(machine, { dir, logger });
  onTestFinished(() => stateMachine.close());
  const log: Uint8Array[] = [];
  const never = new Promise<never>(() => {});
  const world = {
    timeMs: 1_000,
    apply: (data: Uint8Array) => {
      log.push(data);
      return applyEntry(stateMachine, data);
    },
    write: (data: Uint8Array): ReturnType<ReplicaPort["write"]> => world.apply(data),
  };
  /** Returns the API of another node, which has its own session. */
  const connect = () => {
    sessions += 1;
    let bits = sessions;
    return createReplica(stateMachine, {
      node: {
        isLeader: true,
        term: 1n,
        commit: stateMachine.appliedIndex,
        failure: undefined,
        fatal: never,
        stopped: never,
        readIndex: async () => stateMachine.appliedIndex,
        on: () => () => {},
      },
      clock: jumpingClock(),
      logger,
      defaultDeadlineMs: 5_000,
      maxDeadlineMs: 60_000,
      wallClockMs: () => world.timeMs,
      random: () => {
        const byte = bits % 256;
        bits >>= 8;
        return byte / 256;
      },
      write: (data) => world.write(data),
      read: async (reader) => reader(),
    });
  };
  return { ...connect(), connect, stateMachine, world, log };
}

export async function snapshotOf(stateMachine: StateMachine): Promise<Buffer> {
  const snapshot = await stateMachine.snapshot();
  const chunks: Uint8Array[] = [];
  await snapshot.write(async (chunk) => void chunks.push(chunk));
  snapshot.release();
  return Buffer.concat(chunks);
}

/** Yields the bytes through one reused buffer, as the runtime does. */
export async function* inChunks(bytes: Buffer, size = 7): AsyncGenerator<Uint8Array> {
  const buffer = Buffer.alloc(size);
  for (let at = 0; at < bytes.length; at += size)
    yield buffer.subarray(0, bytes.copy(buffer, 0, at, at + size));
}

export async function copyState(from: StateMachine, to: StateMachine): Promise<void> {
  await to.restore(from.appliedIndex, inChunks(await snapshotOf(from)));
}
