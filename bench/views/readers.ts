// The process that holds the copies of all brokers.

import { setTimeout as sleep } from "node:timers/promises";
import { ownSettings, serveCalls } from "../bench-process.js";
import { PATIENT } from "../service/processes.js";
import { type Client, type ClientSettings, connector, nowMicros } from "./clients.js";
import { keyOf, type Move, type Partition, rowOf } from "./node.js";

export type ReaderCalls = {
  /** Connects all readers at once, and responds when their copies are complete. */
  open: { args: object; response: unknown };
  close: { args: object; response: unknown };
  /** Waits until so many further moves have reached all readers of their new brokers, and responds with the delays in milliseconds. */
  receive: { args: { count: number }; response: number[] };
  /** Fails unless every copy has exactly the rows that these moves have written. */
  verify: { args: { lastMoves: readonly Move[] }; response: unknown };
};

interface Reader {
  readonly broker: number;
  readonly client: Client;
  readonly copy: Map<string, Partition>;
}

const POLL_MS = 5;

export async function runViewsReaders(): Promise<void> {
  const settings = ownSettings<ClientSettings>();
  const { kind, brokers, readers } = settings;
  const connect = await connector(settings);
  const all: Reader[] = [];
  const delaysMs: number[] = [];
  const open = (number: number): Promise<void> => {
    const reader: Reader = { broker: number % brokers, client: connect(number), copy: new Map() };
    const { broker, client, copy } = reader;
    const openedAt = nowMicros();
    all.push(reader);
    return client.follow(broker, (key, row) => {
      if (row === undefined) return void copy.delete(key);
      // The client of etcd may repeat a write.
      const isNew = row.stamp > openedAt && row.stamp !== copy.get(key)?.stamp;
      if (isNew) delaysMs.push((nowMicros() - row.stamp) / 1_000);
      copy.set(key, row);
    });
  };
  serveCalls<ReaderCalls>({
    open: () => Promise.all(Array.from({ length: brokers * readers }, (_, number) => open(number))),
    close: () => Promise.all(all.splice(0).map(({ client }) => client.close())),
    async receive({ count }) {
      await untilNone(`moves have not arrived from ${kind}`, () => count * readers - delaysMs.length);
      return delaysMs.splice(0);
    },
    verify({ lastMoves }) {
      const byBroker = Array.from({ length: brokers }, (): Move[] => []);
      for (const move of lastMoves) byBroker[move[2]]?.push(move);
      const isWrong = ({ broker, copy }: Reader): boolean => !matches(copy, byBroker[broker] ?? []);
      // The last deletions may still be on their way to the former brokers.
      return untilNone(`copies from ${kind} are wrong`, () => all.filter(isWrong).length);
    },
  });
}

function matches(copy: Reader["copy"], moves: readonly Move[]): boolean {
  const has = ([partition, , to, stamp]: Move): boolean => {
    const row = copy.get(keyOf(partition).join());
    return row?.broker === to && row.stamp === stamp && row.address === rowOf(to, stamp).address;
  };
  return copy.size === moves.length && moves.every(has);
}

async function untilNone(problem: string, count: () => number): Promise<void> {
  for (const endMs = performance.now() + PATIENT.deadlineMs; count() > 0; await sleep(POLL_MS))
    if (performance.now() > endMs) throw new Error(`${count()} ${problem} after ${PATIENT.deadlineMs} ms`);
}
