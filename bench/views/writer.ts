// The process that moves partitions, and knows where each one must be.

import { setTimeout as sleep } from "node:timers/promises";
import { ownSettings, serveCalls } from "../bench-process.js";
import { inParallel } from "../service/load.js";
import { randomBelow } from "../service/model.js";
import { PATIENT } from "../service/processes.js";
import { type ClientSettings, connector, nowMicros } from "./clients.js";
import { type Move, PER_TOPIC } from "./node.js";

export type WriterCalls = {
  /** Deals out the first `count` partitions to the brokers in turn, with one write for each topic. */
  deal: { args: { count: number }; response: unknown };
  /** Moves distinct partitions, which a view cannot merge. Without `intervalMs`, it goes as fast as it can. */
  move: { args: { count: number; intervalMs?: number | undefined }; response: unknown };
  /** Writes rows that nobody follows. */
  putOffsets: { args: { count: number }; response: unknown };
  /** Responds when the cluster has acknowledged a write. */
  probe: { args: object; response: unknown };
  lastMoves: { args: object; response: readonly Move[] };
};

const CALLERS = 48;
const TOPIC_CALLERS = 8;
const OFFSETS = 1_000;
const PROBE_INTERVAL_MS = 50;
/** A prime above the number of partitions visits each of them once, in a scattered order. */
const STRIDE = 1_000_007_923;

export async function runViewsWriter(): Promise<void> {
  const settings = ownSettings<ClientSettings>();
  const { partitions, brokers } = settings;
  const client = (await connector(settings))(0);
  const lastMoves: Move[] = [];
  const ownerOf = (partition: number): number | undefined => lastMoves[partition]?.[2];
  const planned = (partition: number, to: number): Move => {
    const move = [partition, ownerOf(partition) ?? to, to, nowMicros()] as const;
    lastMoves[partition] = move;
    return move;
  };
  let current = 0;
  const moveNext = (): Promise<unknown> => {
    current = (current + STRIDE) % partitions;
    const to = ((ownerOf(current) ?? 0) + 1 + randomBelow(brokers - 1)) % brokers;
    return client.move([planned(current, to)]);
  };
  const putOffset = (): Promise<unknown> => client.putOffset(randomBelow(OFFSETS), nowMicros());
  serveCalls<WriterCalls>({
    deal: ({ count }) =>
      inParallel(TOPIC_CALLERS, Array(Math.ceil(count / PER_TOPIC)).keys(), (topic) => {
        const first = topic * PER_TOPIC;
        const length = Math.min(PER_TOPIC, count - first);
        return client.move(Array.from({ length }, (_, at) => planned(first + at, (first + at) % brokers)));
      }),
    move: ({ count, intervalMs }) =>
      intervalMs === undefined
        ? inParallel(CALLERS, Array(count).keys(), moveNext)
        : inParallel(count, Array(count).keys(), (at) => sleep(at * intervalMs).then(moveNext)),
    putOffsets: ({ count }) => inParallel(CALLERS, Array(count).keys(), putOffset),
    probe: () => untilOneSucceeds(putOffset),
    lastMoves: async () => lastMoves,
  });
}

/** The attempts overlap, because etcd holds a write for seconds if it has forwarded that to a dead leader. */
async function untilOneSucceeds(write: () => Promise<unknown>): Promise<void> {
  const attempts: Promise<unknown>[] = [];
  while (attempts.length * PROBE_INTERVAL_MS < PATIENT.deadlineMs) {
    attempts.push(write().then(() => true));
    if (await Promise.any([...attempts, sleep(PROBE_INTERVAL_MS, false)])) return;
  }
  throw new Error(`the cluster has accepted no write for ${PATIENT.deadlineMs} ms`);
}
