// The process that holds all leases of one product in the comparison with etcd.

import { setTimeout as sleep } from "node:timers/promises";
import { ownSettings, serveCalls } from "../bench-process.js";
import { inParallel } from "../service/load.js";
import { PATIENT } from "../service/processes.js";
import { type Client, type ClientSettings, connect } from "./clients.js";
import { TTL_MS } from "./node.js";

export type Sizes = { readonly clients: number; readonly leases: number };

export type HolderCalls = {
  /** Deals out new leases to new clients. */
  hold: { args: Sizes; response: unknown };
  count: { args: object; response: number };
  /** Closes all clients, and responds with the milliseconds beyond the TTL until their rows are gone. */
  die: { args: object; response: number };
};

const CALLERS = 32;
const POLL_MS = 25;

export async function runLeaseHolders(): Promise<void> {
  const settings = ownSettings<ClientSettings>();
  const observer = await connect(settings, 0);
  const all: Promise<Client>[] = [];
  serveCalls<HolderCalls>({
    hold: ({ clients, leases }) =>
      inParallel(CALLERS, Array(leases).keys(), async (number) => {
        if (number < clients) all.push(connect(settings, number));
        const client = await all[number % clients];
        await client?.hold(`worker-${number}`);
      }),
    count: () => observer.count(),
    async die() {
      const dueMs = performance.now() + TTL_MS;
      for (const client of await Promise.all(all.splice(0))) client.close();
      while ((await observer.count()) > 0) {
        if (performance.now() > dueMs + PATIENT.deadlineMs)
          throw new Error(`${settings.kind} still has rows ${PATIENT.deadlineMs} ms after their TTL`);
        await sleep(POLL_MS);
      }
      return performance.now() - dueMs;
    },
  });
}
