// The leases of a node in a test cluster. The test's own calls advance the simulated time, and periodic renewals follow it.

import type { LeaseSource } from "../../database/protocol/leases/lease-source.js";
import { leaseTable } from "../../database/protocol/leases/lease-table.js";
import type { LeaseTable } from "../../database/protocol/leases/lease-types.js";
import { RaftNodeError } from "../../raft/runtime/errors.js";
import type { NodeProcess } from "./node-process.js";

/** @param nextNames the leases of the next release, which a test may also call on a node that lacks them */
export function testLeases(
  sources: Iterable<LeaseSource>,
  nextNames: Iterable<string>,
  process: NodeProcess,
): Record<string, LeaseTable<unknown>> {
  return Object.fromEntries([
    ...Array.from(nextNames, (name) => [name, unavailable(name)]),
    ...Array.from(sources, (source) => [source.table, advancingTime(source, process)]),
  ]);
}

function unavailable(name: string): LeaseTable<unknown> {
  const problem = `this node runs the earlier release, which does not define the leases of ${name}`;
  const refuse = (): Promise<never> => Promise.reject(new RaftNodeError("proposalDropped", problem));
  return { hold: refuse, renew: refuse, whileHeld: refuse };
}

function advancingTime(source: LeaseSource, process: NodeProcess): LeaseTable<unknown> {
  const { hold, renew } = leaseTable({
    ...source,
    release: (...args) => process.call(() => source.release(...args)),
  });
  // `whileHeld` advances no time. The timers of a crashed node never fire, so the crash must end its release.
  const { whileHeld } = leaseTable({
    ...source,
    release: (lease, options) => source.release(lease, { ...options, signal: source.stopped }),
  });
  return {
    hold: (...args) => process.call(() => hold(...args)),
    renew: (...args) => process.call(() => renew(...args)),
    whileHeld,
  };
}
