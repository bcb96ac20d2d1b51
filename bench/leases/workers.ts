// A process whose clients hold leases of a database during faults. Its first client can also send commands and load a view.

import { setTimeout as sleep } from "node:timers/promises";
import type { HeldLease } from "../../src/client.js";
import { ownSettings, serveCalls } from "../bench-process.js";
import { capacityOf, offer, outcomeOf, type Send } from "../overload/load.js";
import { inParallel } from "../service/load.js";
import { type ClientSettings, openDatabase } from "./clients.js";
import { TTL_MS } from "./node.js";

export type WorkerCalls = {
  /** Gets new leases on all clients. */
  hold: { args: object; response: unknown };
  /** Waits until each lease is lost or has been renewed again, and then releases them. */
  finish: { args: object; response: { leases: number; lost: number; leastRemainingMs: number } };
  capacity: { args: { commandMs: number }; response: number };
  /** Sends twice the capacity for two TTLs, and responds with the commands that succeed in a second. */
  overload: { args: { commandMs: number; capacity: number }; response: number };
  fill: { args: { rows: number }; response: unknown };
  loadView: { args: { rows: number }; response: unknown };
};

const CLIENTS = 20;
const LEASES_PER_CLIENT = 10;
const SAMPLE_MS = 50;
const CAPACITY_CALLERS = 128;
const FILL_CALLERS = 4;
const ROWS_PER_FILL = 1_000;
/** The default of a client. A shorter deadline would keep the queues short. */
const COMMAND_LIMITS = { deadlineMs: 10_000 };
const VIEW_LIMITS = { deadlineMs: 300_000, maxBytes: 2 ** 31 };

export function runLeaseWorkers(): void {
  const { endpoints } = ownSettings<ClientSettings>();
  const busy = openDatabase(endpoints);
  const clients = [busy, ...Array.from({ length: CLIENTS - 1 }, () => openDatabase(endpoints))];
  const held: HeldLease[] = [];
  let leastRemainingMs = TTL_MS;
  setInterval(() => {
    leastRemainingMs = Math.min(leastRemainingMs, ...held.map(({ remainingMs }) => remainingMs));
  }, SAMPLE_MS);
  const work = (commandMs: number): Send => {
    return () => outcomeOf(busy.commands.work(commandMs, COMMAND_LIMITS));
  };
  serveCalls<WorkerCalls>({
    async hold() {
      await inParallel(CLIENTS, clients.entries(), async ([client, db]) => {
        for (let number = 0; number < LEASES_PER_CLIENT; number += 1) {
          const name = `worker-${client}-${number}`;
          held.push(await db.leases.workers.hold(name, await db.commands.join(name)));
        }
      });
      leastRemainingMs = TTL_MS;
    },
    async finish() {
      await Promise.all(held.map(untilRenewedOrLost));
      const all = held.splice(0);
      const lost = all.filter(({ signal }) => signal.aborted).length;
      await Promise.all(all.map((lease) => lease.release()));
      return { leases: all.length, lost, leastRemainingMs: lost > 0 ? 0 : leastRemainingMs };
    },
    capacity: ({ commandMs }) => capacityOf(work(commandMs), CAPACITY_CALLERS),
    async overload({ commandMs, capacity }) {
      const { ok } = await offer(work(commandMs), 2 * capacity, TTL_MS, TTL_MS);
      return (1_000 * ok) / TTL_MS;
    },
    fill: ({ rows }) =>
      inParallel(FILL_CALLERS, Array(Math.ceil(rows / ROWS_PER_FILL)).keys(), (at) =>
        busy.commands.fill({ from: at * ROWS_PER_FILL, to: Math.min((at + 1) * ROWS_PER_FILL, rows) }),
      ),
    async loadView({ rows }) {
      for await (const step of await busy.views.all(undefined, VIEW_LIMITS)) {
        if (step.rows.length === rows) return;
        throw new Error(`the view has ${step.rows.length} of ${rows} rows`);
      }
    },
  });
}

async function untilRenewedOrLost(lease: HeldLease): Promise<void> {
  let previousMs = TTL_MS;
  while (!lease.signal.aborted && lease.remainingMs <= previousMs) {
    previousMs = lease.remainingMs;
    await sleep(SAMPLE_MS);
  }
}
