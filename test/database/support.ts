// Runs a typed machine without Raft: each write is applied at once, and tests decide what happens to its response.

import { onTestFinished } from "vitest";
import type { MachineTypes } from "../../src/database/definition.js";
import { formatWith, NEWEST_COMMAND_FORMAT } from "../../src/database/formats.js";
import { createReplica, type Machine, openMachine, type ReplicaPort } from "../../src/database/index.js";
import { decodeEntry } from "../../src/database/ledger/entry-format.js";
import { SILENT } from "../../src/raft/runtime/options.js";
import type { StateMachine } from "../../src/raft/runtime/ports/state-machine.js";
import type { Clock } from "../../src/util/clock.js";
import type { Logger } from "../../src/util/logger.js";
import type { WorkClock } from "../../src/util/work.js";

/** Time jumps to each timer as soon as nothing else is left to do. */
function jumpingClock(): Clock {
  let nowMs = 0;
  return {
    nowMs: () => nowMs,
    after: (delayMs, run) => {
      const timer = setImmediate(() => {
        nowMs += delayMs;
        run();
      });
      return () => clearImmediate(timer);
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

const isSetup = (data: Uint8Array): boolean => decodeEntry(data)?.kind === "setup";

/** It leaves room for the largest result. */
const MAX_ENTRY_BYTES = 32 * 1024 ** 2;

/** What the upkeep of a database needs of a node. Without a known leader, it sends nothing. */
const IDLE_UPKEEP = {
  id: 1n,
  leaderId: undefined,
  membership: undefined,
  compact: undefined,
  status: undefined,
  takeSnapshot: undefined,
};

let sessions = 0;

export async function standalone<Types extends MachineTypes>(
  machine: Machine<Types>,
  {
    dir,
    logger = SILENT,
    format = machine.isOnlyDatabase ? formatWith("database") : NEWEST_COMMAND_FORMAT,
    clock,
  }: { dir?: string | undefined; logger?: Logger; format?: number; clock?: WorkClock } = {},
) {
  const stateMachine = await openMachine(machine, { dir, logger, clock });
  onTestFinished(() => stateMachine.close());
  /** The proposals that have become entries. */
  const log: Uint8Array[] = [];
  /** Unlike `log`, it contains the setup entries too, and what a database has made of each proposal. */
  const entries: Uint8Array[] = [];
  const never = new Promise<never>(() => {});
  /** Setup entries take no index here, so that tests count only their own commands. */
  const setUp = async (data: Uint8Array, target: StateMachine = stateMachine) => {
    if (target === stateMachine) entries.push(data);
    const index = target.appliedIndex;
    await target.apply([{ index, term: 1n, data }], index);
    return { result: new Uint8Array(), index };
  };
  /** Applies this node's entries to another state machine. */
  const replayInto = async (target: StateMachine, from = 0) => {
    for (const data of entries.slice(from))
      await (isSetup(data) ? setUp(data, target) : applyEntry(target, data));
  };
  if (stateMachine.ledger.isBlank) await setUp(stateMachine.setupEntry(format, true));
  const world = {
    timeMs: 1_000,
    format,
    /** The clocks of the other members. By default, there is one that agrees with `timeMs`. */
    clocks: undefined as readonly (number | undefined)[] | undefined,
    /** If it is set, the other members respond to no survey. */
    isSurveyHanging: false,
    /** Stands for the round trip of a linearizable read. */
    confirmRead: async (): Promise<void> => {},
    apply: async (data: Uint8Array): ReturnType<typeof applyEntry> => {
      const position = { index: stateMachine.appliedIndex + 1n, term: 1n, maxBytes: MAX_ENTRY_BYTES };
      const entry = stateMachine.evaluate?.(data, position) ?? data;
      if (entry instanceof Promise) return entry.then(() => world.apply(data));
      log.push(data);
      entries.push(entry);
      return applyEntry(stateMachine, entry);
    },
    write: (data: Uint8Array): ReturnType<ReplicaPort["write"]> => world.apply(data),
  };
  /** Returns the API of another node, which has its own session. */
  const connect = (replicaClock = jumpingClock()) => {
    sessions += 1;
    let bits = sessions;
    return createReplica(stateMachine, {
      node: {
        ...IDLE_UPKEEP,
        isLeader: true,
        term: 1n,
        commit: stateMachine.appliedIndex,
        failure: undefined,
        fatal: never,
        stopped: never,
        readIndex: async () => stateMachine.appliedIndex,
        on: () => () => {},
      },
      clock: replicaClock,
      logger,
      defaultDeadlineMs: 5_000,
      maxDeadlineMs: 60_000,
      wallClockMs: () => world.timeMs,
      random: () => {
        const byte = bits % 256;
        bits >>= 8;
        return byte / 256;
      },
      surveyMembers: async () => {
        if (world.isSurveyHanging) await never;
        return (world.clocks ?? [world.timeMs]).map((wallClockMs) =>
          wallClockMs === undefined ? undefined : { wallClockMs, format: world.format },
        );
      },
      write: (data) => (isSetup(data) ? setUp(data) : world.write(data)),
      read: (reader) => world.confirmRead().then(reader),
    });
  };
  return { ...connect(), connect, stateMachine, world, log, entries, replayInto };
}

export async function snapshotOf(stateMachine: StateMachine): Promise<Buffer> {
  const snapshot = await stateMachine.snapshot();
  const chunks: Uint8Array[] = [];
  await snapshot.write(async (chunk) => void chunks.push(chunk));
  snapshot.release();
  return Buffer.concat(chunks);
}

/** Yields the bytes through one reused buffer, as the runtime does. By default, there are about eight chunks. */
export async function* inChunks(
  bytes: Buffer,
  size = Math.max(7, bytes.length >> 3),
): AsyncGenerator<Uint8Array> {
  const buffer = Buffer.alloc(size);
  for (let at = 0; at < bytes.length; at += size)
    yield buffer.subarray(0, bytes.copy(buffer, 0, at, at + size));
}

export async function copyState(from: StateMachine, to: StateMachine): Promise<void> {
  await to.restore(from.appliedIndex, inChunks(await snapshotOf(from)));
}
